package overview

import (
	"maps"
	"slices"

	"github.com/quorate/quorate/api"
)

// assignments lists the stores whose home, the node that leads them when they wake, was set by a transfer or
// by the balancer. Any other store's home follows from its record. A value is immutable.
//
// Assignments are kept in memory, like leaderships and alerts: the watcher changes them, and every other node
// has a copy.
type assignments struct {
	Version uint64              `json:"version"`
	Spreads uint64              `json:"spreads"`          // counts the changes that moved sleeping stores
	Stores  map[string][]uint64 `json:"stores,omitempty"` // by node name: the IDs of records, ascending
}

// of returns the name of the node to which the store is assigned, or "".
func (a *assignments) of(id uint64) string {
	for node, ids := range a.Stores {
		if includes(ids, id) {
			return node
		}
	}
	return ""
}

// with returns the next version. changes maps the IDs of records to nodes; "" ends an assignment.
func (a *assignments) with(changes map[uint64]string) *assignments {
	next := &assignments{Version: a.Version + 1, Spreads: a.Spreads, Stores: make(map[string][]uint64)}
	for node, ids := range a.Stores {
		next.Stores[node] = slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool {
			_, changed := changes[id]
			return changed
		})
	}
	for id, node := range changes {
		next.Stores[node] = append(next.Stores[node], id)
	}
	maps.DeleteFunc(next.Stores, func(node string, ids []uint64) bool { return node == "" || len(ids) == 0 })
	for _, ids := range next.Stores {
		slices.Sort(ids)
	}
	return next
}

// firstInLine returns the name of the node that is to lead a store when it wakes, whether or not the store
// has a majority. It picks the first fit node, trying the store's preferred leaders, then assigned, then
// turns. If none is fit, it picks the first that has a usable replica.
func (c *roll) firstInLine(r *api.StoreRecord, assigned string, turns []string) (node string) {
	for _, line := range [...][]string{r.Options.Leaders.List(), {assigned}, turns} {
		for _, name := range line {
			switch d := c.usable(r, nodeOf(name)); {
			case d == nil:
			case d.fit:
				return nodeOf(name)
			case node == "":
				node = nodeOf(name)
			}
		}
	}
	return node
}

// usable returns the node's disk if it is up, and has a voting replica that is not known to be unsound.
func (c *roll) usable(r *api.StoreRecord, node string) *disk {
	for i := range c.disks {
		if d := &c.disks[i]; d.up && nodeOf(d.id) == node && slices.Contains(r.Members, d.id) {
			if has, _ := d.replicaOf(r); has == sound || has == outdated {
				return d
			}
		}
	}
	return nil
}

// fitness returns a string that changes whenever a node becomes fit to lead, becomes unfit, or goes down.
func (c *roll) fitness() (text string) {
	for _, d := range c.disks {
		if d.fit {
			text += d.id + " fit\n"
		} else if d.up {
			text += d.id + " up\n"
		}
	}
	return text
}

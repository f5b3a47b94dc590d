package natsbus

import (
	"cmp"
	"slices"

	"github.com/quorate/quorate/stores/replica"
)

// shortage is how far a disk is below its reserve.
type shortage int

const (
	noShortage shortage = iota
	diskShort           // the node may refuse large entries and copies of a state
	diskSpent           // the node refuses writes that grow a store, if other nodes can commit them
)

func shortageOf(d replica.Disk) shortage {
	switch {
	case d.Spent():
		return diskSpent
	case d.Short():
		return diskShort
	}
	return noShortage
}

// candidate is another node that may be asked about a store.
type candidate struct {
	serverID  string
	down      bool
	elsewhere bool // it has no replica of the store
	shortage  shortage
}

// candidates returns the other nodes: first those that are up and have the store, with the fullest
// disks last.
func (n *node) candidates(store string) (all []candidate) {
	directory, has := n.backend.Load().Directory, n.storeNodes(store)
	members, _ := directory.Nodes()
	for _, m := range members {
		if m.ServerID == n.cfg.ServerID {
			continue
		}
		c := candidate{serverID: m.ServerID, down: !m.Up, elsewhere: !slices.Contains(has, m.ServerID)}
		if short, _ := directory.Disk(m.ServerID); short != nil {
			c.shortage = shortageOf(replica.Disk{Free: short.Free, Reserve: short.Reserve})
		}
		all = append(all, c)
	}
	slices.SortStableFunc(all, func(x, y candidate) int {
		return cmp.Or(x.rank()-y.rank(), int(x.shortage-y.shortage))
	})
	return all
}

func (c candidate) rank() (n int) {
	if c.down {
		n += 2
	}
	if c.elsewhere {
		n++
	}
	return n
}

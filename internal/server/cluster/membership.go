package cluster

import (
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/raftnode"
)

// Decide changes the roster as an operator asks, or returns the reason for refusing. The leader of the config
// store calls it with the newest roster. What it knows of other nodes comes from the hellos that this node
// has received.
func (d *Directory) Decide(r *configsvc.Roster, verb, name string, q api.MemberRequest) *api.Error {
	if err := api.CheckNodeName(name); err != nil {
		return err
	}
	self, heard := d.hello(), d.heard()
	voters := len(r.Voters())
	if err := decide(r, verb, name, q.Lost, self, heard); err != nil || verb != "add" {
		return err
	}
	if q.Reader != nil && *q.Reader {
		return makeReader(r, name, self)
	} else if q.Reader != nil {
		r.Find(name).Reader = false
	}
	r.Spreads = r.Spreads || len(r.Voters()) > voters
	return nil
}

// heard returns the last hello of each other node, and whether that node is up.
func (d *Directory) heard() map[string]seen {
	d.mu.Lock()
	defer d.mu.Unlock()
	heard := make(map[string]seen, len(d.seen))
	for id, s := range d.seen {
		s.up, _, _ = d.presence(id, s)
		heard[id] = s
	}
	return heard
}

func decide(r *configsvc.Roster, verb, name string, lost bool, self Hello, heard map[string]seen) *api.Error {
	member := r.Find(name)
	switch {
	case member == nil && verb == "remove" && hadDisk(r, name):
		return nil // the node is removed already
	case member == nil && verb != "add":
		return api.ErrUnknownNode.With("%s is not a node of this cluster; its nodes are %s",
			name, strings.Join(r.Names(), ", "))
	}
	r.Raise()
	switch verb {
	case "add":
		return add(r, name, self, heard)
	case "replace":
		if heard[member.ServerID].up || member.ServerID == self.ServerID {
			if _, err := blank(name, r, self, heard); err != nil && hadDisk(r, name) {
				return nil // the disk is replaced already
			}
			return api.ErrBadRequest.With("the disk that node %s has (%s) is up; there is nothing to replace. "+
				"To discard it, stop the node, and start it with an empty --data", name, member.ServerID)
		}
		fresh, err := blank(name, r, self, heard)
		if err != nil {
			return err
		}
		old, zone := *member, heard[fresh].hello.zoneOr(member.Zone)
		r.Remove(name)
		r.Add(name, fresh)
		n := r.Find(name)
		n.Drained, n.Reader, n.Zone = old.Drained, old.Reader, zone // a drained node is still under maintenance
		r.Spreads = r.Spreads || zone != old.Zone && !old.Reader
	case "remove":
		return leave(r, member, lost, self, heard)
	case "drain":
		if !member.Drained && !slices.ContainsFunc(r.Nodes, func(n configsvc.RosterNode) bool {
			return n.Name != name && !n.Drained && !n.Leaving && !n.Reader
		}) {
			return api.ErrBadRequest.With("no other node could lead the stores of node %s; "+
				"undrain one first, or add one", name)
		}
		member.Drained = true
	case "undrain":
		if member.Leaving {
			return api.ErrBadRequest.With("node %s is being removed; to keep it: quorate cluster add %s", name, name)
		}
		member.Drained = false
	default:
		return api.ErrUnknownVerb.With("cluster.write.%s is not about a node", verb)
	}
	return nil
}

func add(r *configsvc.Roster, name string, self Hello, heard map[string]seen) *api.Error {
	if member := r.Find(name); member != nil {
		if fresh, err := blank(name, r, self, heard); err == nil {
			return api.ErrBadRequest.With("%s is a node of the cluster with the disk %s; "+
				"to let its new one in (%s) instead: quorate cluster replace %s", name, member.ServerID, fresh, name)
		}
		member.Leaving = false // the node is a member already; cancel any pending removal
		return nil
	}
	if len(r.Nodes) >= api.MaxNodes {
		return api.ErrBadRequest.With("the cluster has %d nodes, which is the limit; "+
			"docs/operations/sizing.md says when to run a second cluster", len(r.Nodes))
	}
	fresh, err := blank(name, r, self, heard)
	if err != nil {
		return err
	}
	r.Add(name, fresh)
	r.Find(name).Zone = heard[fresh].hello.Zone
	return nil
}

// hadDisk reports whether a disk of the node's name has left the cluster.
func hadDisk(r *configsvc.Roster, name string) bool {
	return slices.ContainsFunc(r.Gone, func(id string) bool { return raftnode.ServerName(id) == name })
}

// blank returns the server id of the one node with this name that waits to be let in.
func blank(name string, r *configsvc.Roster, self Hello, heard map[string]seen) (string, *api.Error) {
	var found []Hello
	var refusal error
	for _, s := range heard {
		switch {
		case s.hello.Name != name || s.hello.State == Formed:
		case s.up:
			found = append(found, s.hello)
		case s.refusal != nil && !s.left:
			refusal = s.refusal
		}
	}
	switch {
	case len(found) == 0 && refusal != nil:
		return "", api.ErrBadRequest.With("%v", refusal)
	case len(found) == 0:
		return "", api.ErrUnknownNode.With("no new node %s is connected; "+
			"start it with an empty --data, --name %s and --join of a node of this cluster", name, name)
	case len(found) > 1:
		return "", api.ErrBadRequest.With("two new nodes are named %s (%s and %s); "+
			"stop one of them, or give it another --name", name, found[0].ServerID, found[1].ServerID)
	case otherPrefix(found[0], self):
		return "", api.ErrBadRequest.With("node %s uses --prefix %s, and this cluster %s; restart it with the same",
			name, found[0].Prefix, self.Prefix)
	case found[0].Level < r.Level:
		return "", api.ErrBadRequest.With("node %s runs %s, which is too old for this cluster; start it with %s",
			name, found[0].Version, self.Version)
	}
	return found[0].ServerID, nil
}

func leave(r *configsvc.Roster, member *configsvc.RosterNode, lost bool, self Hello, heard map[string]seen) *api.Error {
	name, up := member.Name, heard[member.ServerID].up || member.ServerID == self.ServerID
	if err := keepsAVoter(r, name, self); err != nil && len(r.Readers()) > 0 {
		return err
	}
	switch {
	case len(r.Nodes) == 1:
		return api.ErrBadRequest.With("%s is the only node", name)
	case lost && up:
		return api.ErrBadRequest.With("node %s is up, so it is not lost; "+
			"without --lost its replicas are copied to other nodes first", name)
	case lost:
		r.Remove(name)
	case member.Leaving: // removal is under way; it can finish while the node is down if the others have its data
	case !up:
		return api.ErrBadRequest.With("node %s is down; start it, so that its replicas are available while they are "+
			"copied, or, if its disk is gone forever: quorate cluster remove %s --lost", name, name)
	default:
		member.Leaving = true
	}
	return nil
}

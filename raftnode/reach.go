package raftnode

import (
	"slices"
	"time"
)

// Reach describes which nodes get answers from another member's Raft port. That is more reliable than one
// node's own observation, since the fault may lie with the observer.
type Reach struct {
	Known  bool      // the member is being probed, and has had time to answer
	Last   time.Time // when it was last known to be alive, from its answers to this node
	Hangs  bool      // it is alive but a disk write hangs, so others take over its leaderships
	Missed []string  // ids of the servers that get no answer from it, possibly including this one
	Heard  []string  // ids of the servers that get answers from it
}

// Reach returns what is known about a member of the groups that are open here. Config.OnReach is called when
// the result may have changed.
func (n *Node) Reach(serverID string) Reach { return n.detector.view().reach(serverID) }

// Reaches reports whether the member answers this node.
func (n *Node) Reaches(serverID string) bool { return n.detector.reachable(serverID) }

// CutOff reports whether this node reaches no majority of the servers.
func (n *Node) CutOff(servers []string) bool {
	return n.detector.missing.Load() && n.detector.view().isolated(servers)
}

// Missed returns the sorted ids of the servers that should answer this node and do not.
func (n *Node) Missed() (ids []string) {
	d := n.detector
	if !d.missing.Load() {
		return nil
	}
	for _, p := range d.view().peers {
		if p.missed {
			ids = append(ids, p.id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Replaced returns the servers that a majority of servers considers gone, so that others take over their
// leaderships, and when each last answered. A server whose disk hangs is not included, because it answers.
// Readers can be gone too, but do not count toward the majority.
func (n *Node) Replaced(servers []string, readers ...string) (gone map[string]time.Time) {
	d := n.detector
	if !d.missing.Load() {
		return nil
	}
	v := d.view()
	for _, id := range slices.Concat(servers, readers) {
		if r := v.reach(id); v.agreed(id, servers) && !r.Hangs {
			if gone == nil {
				gone = make(map[string]time.Time)
			}
			gone[id] = r.Last
		}
	}
	return gone
}

// Seen is like Leadership, but for display: it shows no leader while this node reaches no majority of the
// members, since nothing can be written. Unlike CutOff, it does not make the group give up its leader.
func (g *Group) Seen() Leadership {
	view := g.Leadership()
	if members := g.Members(); view.Leader != "" && g.node.CutOff(members) {
		view.Role, view.Leader, view.Previous = Follower, "", view.Leader
		view.Reason, view.Since = "silence", g.node.detector.view().isolatedSince(members, view.Since)
	}
	return view
}

// CutOff reports whether this node reaches no majority of the members, in which case requests cannot reach
// the group's leader, or a local leader cannot commit. Call it before waiting for the leader. Without that
// call the group is left as it is: most of a node's thousands of groups get no requests during an outage, and
// keep their leader afterwards unless the others have elected a new one.
func (g *Group) CutOff() bool {
	if !g.node.CutOff(g.Members()) {
		return false
	}
	if g.election.needed.CompareAndSwap(false, true) {
		g.node.elections.lookAt(g)
	}
	return true
}

// spared reports whether the group may keep its leader while this node reaches no majority of its members. It
// may if no caller is waiting for it and Prompt is not set.
func (g *Group) spared() bool {
	return !g.election.needed.Load() && !g.cfg.Prompt && g.election.proposed.Load() == 0
}

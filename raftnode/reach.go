package raftnode

import (
	"slices"
	"time"
)

// Reach is what is known of another member's Raft port: who gets answers there. It says more than
// one node's own experience, which may be that node's own trouble.
type Reach struct {
	Known  bool      // the member is watched, and had the time to answer
	Last   time.Time // when it lived for sure, by what it last answered here
	Hangs  bool      // it lives, and its disk does not end a write: others lead what it led
	Missed []string  // server ids of those whom it does not answer, this node's among them
	Heard  []string  // server ids of those whom it answers
}

// Reach returns what is known of a member of the groups that are open here. Config.OnReach tells
// when it may have changed.
func (n *Node) Reach(serverID string) Reach { return n.detector.view().reach(serverID) }

// Reaches reports whether the member answers this node.
func (n *Node) Reaches(serverID string) bool { return n.detector.reachable(serverID) }

// CutOff reports whether this node reaches no majority of the servers.
func (n *Node) CutOff(servers []string) bool {
	return n.detector.missing.Load() && n.detector.view().isolated(servers)
}

// Missed returns the server ids of those whom this node should hear and does not, in order.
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

// Replaced returns those of the servers that a majority of them misses, so that others lead what they
// led, and when each of them answered last. One whose disk hangs is not among them: it answers.
// Readers can be missed too, and do not count for the majority.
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

// Seen is Leadership for display: there is no leader while this node reaches no majority of
// the members, since nothing can be written. Unlike CutOff it leaves the group as it is.
func (g *Group) Seen() Leadership {
	view := g.Leadership()
	if members := g.Members(); view.Leader != "" && g.node.CutOff(members) {
		view.Role, view.Leader, view.Previous = Follower, "", view.Leader
		view.Reason, view.Since = "silence", g.node.detector.view().isolatedSince(members, view.Since)
	}
	return view
}

// CutOff reports whether this node reaches no majority of the members, so that nothing gets to the
// group's leader, or a leader here gets nothing done. Call it before you wait for the leader.
// Without that call the group is left as it is: of thousands, most are asked for nothing during an
// outage, and after it the same replica leads, unless others have elected one.
func (g *Group) CutOff() bool {
	if !g.node.CutOff(g.Members()) {
		return false
	}
	if g.election.needed.CompareAndSwap(false, true) {
		g.node.elections.lookAt(g)
	}
	return true
}

// spared reports whether the group is left as it is while this node reaches no majority of its
// members.
func (g *Group) spared() bool {
	return !g.election.needed.Load() && !g.cfg.Prompt && g.election.proposed.Load() == 0
}

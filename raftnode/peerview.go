package raftnode

import (
	"slices"
	"time"
)

// peerView is a copy of what the detector knows at one moment. Its methods are pure functions of that copy,
// so their results are consistent with each other.
type peerView struct {
	self    string
	hangs   bool          // this node's own disk hangs
	silence time.Duration // Timing.Silence, which is how long a peer's report stays valid
	peers   []peerFacts
}

type peerFacts struct {
	id      string
	reached bool          // it answers this node
	missed  bool          // it does not answer, although it has had time to
	heard   time.Time     // when the last answered probe was sent
	misses  []string      // the nodes that it considers gone, including itself if its disk hangs
	age     time.Duration // how long ago the peer reported misses
}

func (d *detector) view() peerView {
	d.mu.Lock()
	defer d.mu.Unlock()
	v := peerView{d.node.ServerID(), d.hangs, d.node.cfg.Timing.Silence, make([]peerFacts, 0, len(d.peers))}
	for id, p := range d.peers {
		v.peers = append(v.peers, peerFacts{id, !p.gone, d.missedLocked(p), p.heard, p.view, time.Since(p.viewed)})
	}
	return v
}

// of returns what is known about a peer, or the zero value if the server is not watched.
func (v peerView) of(id string) peerFacts {
	for _, p := range v.peers {
		if p.id == id {
			return p
		}
	}
	return peerFacts{}
}

// count returns the number of peers in members for which ok returns true.
func (v peerView) count(members []string, ok func(peerFacts) bool) (n int) {
	for _, p := range v.peers {
		if ok(p) && slices.Contains(members, p.id) {
			n++
		}
	}
	return n
}

func majority(members int) int { return members/2 + 1 }

// quiet reports whether neither this node nor any peer considers a node gone.
func (v peerView) quiet() bool {
	return !v.hangs && !slices.ContainsFunc(v.peers, func(p peerFacts) bool { return !p.reached || len(p.misses) > 0 })
}

// agreed reports whether a majority of the members thinks that the node is gone.
func (v peerView) agreed(id string, members []string) bool {
	n := v.count(members, func(p peerFacts) bool {
		return p.id != id && p.age < v.silence && slices.Contains(p.misses, id)
	})
	if v.of(id).missed && slices.Contains(members, v.self) {
		n++
	}
	return n >= majority(len(members))
}

// isolated reports whether so many members fail to answer that this node reaches no majority.
func (v peerView) isolated(members []string) bool {
	return len(members)-v.count(members, func(p peerFacts) bool { return p.missed }) < majority(len(members))
}

// alone reports whether there are other members, and none of them answers this node.
func (v peerView) alone(members []string) bool {
	missed := v.count(members, func(p peerFacts) bool { return p.missed })
	return missed > 0 && missed == v.count(members, func(peerFacts) bool { return true })
}

// replaceable reports whether this node reaches a majority of the members without counting itself.
func (v peerView) replaceable(members []string) bool {
	return v.count(members, func(p peerFacts) bool { return p.reached }) >= majority(len(members))
}

// inTouch reports whether the peer and enough members for a majority can reach each other. Otherwise the peer
// cannot stay leader: it would step down, or the others would agree that it is gone.
func (v peerView) inTouch(id string, members []string) bool {
	about := v.of(id)
	n := 1 + v.count(members, func(p peerFacts) bool {
		return p.id != id && p.reached && !slices.Contains(p.misses, id) && !slices.Contains(about.misses, p.id)
	})
	if slices.Contains(members, v.self) && !slices.Contains(about.misses, v.self) {
		n++
	}
	return about.reached && n >= majority(len(members))
}

// isolatedSince returns when this node last heard a majority of the members, or began if that is
// later.
func (v peerView) isolatedSince(members []string, began time.Time) time.Time {
	var heard []time.Time
	for _, id := range members {
		if p := v.of(id); p.missed {
			heard = append(heard, p.heard)
		}
	}
	slices.SortFunc(heard, time.Time.Compare)
	if spare := len(members) - majority(len(members)); len(heard) > spare && heard[spare].After(began) {
		return heard[spare]
	}
	return began
}

func (v peerView) reach(id string) Reach {
	about, fresh := v.of(id), 2*v.silence
	if !about.reached && !about.missed {
		return Reach{}
	}
	r := Reach{Known: true, Last: about.heard, Hangs: about.age < fresh && slices.Contains(about.misses, id)}
	add := func(by string, misses bool) {
		if misses {
			r.Missed = append(r.Missed, by)
		} else {
			r.Heard = append(r.Heard, by)
		}
	}
	add(v.self, about.missed)
	for _, p := range v.peers {
		if p.id != id && p.reached && p.age < fresh {
			add(p.id, slices.Contains(p.misses, id))
		}
	}
	slices.Sort(r.Missed)
	slices.Sort(r.Heard)
	return r
}

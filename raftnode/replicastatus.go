package raftnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A methodStatus request, which asks for the progress of a node's replicas, and its response:
//
//	number of groups · for each: key (text) · flags (1 byte) ·
//	term · term of the last entry · index of the last entry (numbers)
//
// In the question the values are those of the asking replica.
const (
	flagOpen      = 1 << 0
	flagLeads     = 1 << 1
	flagCampaigns = 1 << 2
	flagQueued    = 1 << 3
	flagCandidate = 1 << 4
	flagEager     = 1 << 5 // with flagOpen: Eager; without flagOpen: the replica is waking
	flagShy       = 1 << 6
)

type keyedStatus struct {
	key string
	s   replicaStatus
}

func appendStatus(b []byte, key string, s replicaStatus) []byte {
	b = appendText(b, key)
	var flags byte
	if s.open {
		flags |= flagOpen
	}
	if s.leads {
		flags |= flagLeads
	}
	if s.campaigns {
		flags |= flagCampaigns
	}
	if s.queued {
		flags |= flagQueued
	}
	if s.candidate {
		flags |= flagCandidate
	}
	if s.will == Eager || s.waking {
		flags |= flagEager
	}
	if s.will == Shy {
		flags |= flagShy
	}
	b = append(b, flags)
	b = binary.AppendUvarint(b, s.term)
	b = binary.AppendUvarint(b, s.lastTerm)
	return binary.AppendUvarint(b, s.lastIndex)
}

func encodeStatuses(groups []*Group, of map[*Group]replicaStatus) []byte {
	b := binary.AppendUvarint(nil, uint64(len(groups)))
	for _, g := range groups {
		b = appendStatus(b, g.key, of[g])
	}
	return b
}

func decodeStatuses(raw []byte) ([]keyedStatus, error) {
	d := newDecoder(raw)
	n := d.Count(1)
	out := make([]keyedStatus, 0, n)
	for range n {
		var k keyedStatus
		k.key = d.Text()
		flags := d.Uvarint()
		k.s = replicaStatus{
			open:      flags&flagOpen != 0,
			leads:     flags&flagLeads != 0,
			campaigns: flags&flagCampaigns != 0,
			queued:    flags&flagQueued != 0,
			candidate: flags&flagCandidate != 0,
			term:      d.Uvarint(),
			lastTerm:  d.Uvarint(),
			lastIndex: d.Uvarint(),
		}
		switch {
		case !k.s.open:
			k.s.waking = flags&flagEager != 0
		case flags&flagEager != 0:
			k.s.will = Eager
		case flags&flagShy != 0:
			k.s.will = Shy
		}
		out = append(out, k)
	}
	return out, d.End()
}

// answerStatus is the handler of methodStatus. If this node leads a group, it also sends the caller what it
// lacks, because a caller either does not know the leader or is lagging. A sleeping replica wakes.
func (n *Node) answerStatus(from string, body []byte) ([]byte, error) {
	asked, err := decodeStatuses(body)
	if err != nil {
		return nil, err
	}
	b := binary.AppendUvarint(nil, uint64(len(asked)))
	var leaderless []*Group
	for _, q := range asked {
		g, waking := n.wanted(q.key)
		s := replicaStatus{waking: waking}
		if g != nil {
			g.sleep.ready.Store(false)
			s = g.status()
			switch _, leader := g.raft.LeaderWithID(); {
			case s.leads:
				g.remind(from, q.s.lastIndex < s.lastIndex)
			case leader == "":
				leaderless = append(leaderless, g)
			case string(leader) == from && !q.s.leads && !q.s.campaigns && q.s.term >= g.raft.CurrentTerm():
				// The node we believe to be leader is itself looking for a leader. A request with an earlier
				// term does not count, because it was sent before that node was elected.
				g.election.followed.Store(resigned)
				leaderless = append(leaderless, g)
			}
		}
		b = appendStatus(b, q.key, s)
	}
	n.elections.lookAt(leaderless...) // the caller is ready for an election, so start ours too
	return b, nil
}

// replicaStatus is what a member reports about its replica of a group.
type replicaStatus struct {
	member    string
	open      bool
	waking    bool   // the replica is about to be opened
	will      Will   // its willingness to lead after the group wakes
	leads     bool   // the replica was elected, whether it serves yet or not
	campaigns bool   // the replica is a candidate or about to be one, or was elected
	candidate bool   // the replica's raft is in the candidate state
	queued    bool   // it will campaign as soon as fewer elections are under way
	term      uint64 // the newest term that the replica knows
	lastTerm  uint64 // the term of the replica's last entry
	lastIndex uint64
	rival     uint64 // see electionMarks; it is not sent
}

// compareLog is positive if this replica's log is more up to date than the other's, as Raft defines
// it, and negative if it is less so.
func (s replicaStatus) compareLog(other replicaStatus) int {
	return cmp.Or(cmp.Compare(s.lastTerm, other.lastTerm), cmp.Compare(s.lastIndex, other.lastIndex))
}

// IsEmpty reports whether this replica has received neither an entry nor a snapshot.
func (g *Group) IsEmpty() bool { return g.raft.LastIndex() == 0 }

// status returns this replica's own status.
func (g *Group) status() replicaStatus {
	rival := g.election.rival.Load()
	view := g.Leadership()
	asked := g.election.asked.Load() // a candidate that tries again is a follower for one sync
	state := g.raft.State()
	s := replicaStatus{member: g.node.ServerID(), open: true, leads: view.Role != Follower, rival: rival,
		campaigns: asked || state == raft.Candidate || state == raft.Leader, candidate: state == raft.Candidate,
		queued: g.election.queued.Load(), term: g.raft.CurrentTerm(), lastIndex: g.raft.LastIndex()}
	if s.leads {
		s.term = view.Term
	}
	if owner := g.node.sleeper.Load(); owner != nil && g.wakes() {
		s.will = Shy
		if !g.node.stops.Load() {
			s.will = (*owner).Will(g.cfg.ID)
		}
	}
	if !g.newcomer.partial.Load() { // a partial copy reports no last term, so that no leader promotes it; see soundOf
		s.lastTerm = g.entryTerm(s.lastIndex)
	}
	return s
}

// entryTerm returns the term of an entry, or 0 if that is not known.
func (g *Group) entryTerm(index uint64) uint64 {
	var e raft.Log
	if err := g.logs.GetLog(index, &e); err == nil {
		return e.Term
	}
	if m := g.snapshots.current(); m != nil && m.Index == index {
		return m.Term
	}
	return 0
}

// askStatusOf asks the groups' reachable servers for their status, with one request per server for all
// groups, and adds this node's own status. late reports that some server did not answer in time.
func (n *Node) askStatusOf(
	ctx context.Context, groups []*Group, servers func(*Group) []string, within time.Duration,
) (all map[*Group][]replicaStatus, late bool) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	own := make(map[*Group]replicaStatus, len(groups))
	byPeer := make(map[string][]*Group)
	all = make(map[*Group][]replicaStatus, len(groups))
	for _, g := range groups {
		own[g] = g.status()
		all[g] = []replicaStatus{own[g]}
		for _, id := range servers(g) {
			if id != n.ServerID() && n.detector.reachable(id) && len(byPeer[id]) < maxStatuses {
				byPeer[id] = append(byPeer[id], g)
			}
		}
	}
	var mu sync.Mutex // guards all and late
	var wg sync.WaitGroup
	for peer, asked := range byPeer {
		wg.Go(func() { // ends with the answer, or with ctx
			question := encodeStatuses(asked, own)
			raw, err := n.transport.Call(ctx, peer, methodStatus, question)
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				late = late || errors.Is(err, context.DeadlineExceeded)
				return
			}
			got, err := decodeStatuses(raw)
			if err != nil || len(got) != len(asked) {
				n.cfg.Logger.Warn("a peer's answer about its replicas is not understood", "peer", peer, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			for i, g := range asked {
				got[i].s.member = peer
				all[g] = append(all[g], got[i].s)
			}
		})
	}
	wg.Wait()
	for _, list := range all {
		slices.SortFunc(list, func(a, b replicaStatus) int { return strings.Compare(a.member, b.member) })
	}
	return all, late
}

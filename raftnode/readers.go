package raftnode

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A reader is a learner that never gets a vote. It may be far away, and nothing waits for it.

// Limits of one request to a reader. A leader has only one request in flight, so with raft's own limit a
// reader would get just 64 entries per round trip.
const (
	readerEntries = 1024 // the most that the transport takes
	readerBytes   = 4 << 20
)

// Readers returns the server ids of the replicas that have no vote and are not meant to get one.
func (g *Group) Readers() []string {
	now := g.members.current()
	if len(now.all) == len(now.voters) {
		return nil
	}
	g.wishes.mu.Lock()
	defer g.wishes.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(g.wishes.readers), func(id string) bool {
		return !slices.Contains(now.all, id) || slices.Contains(now.voters, id)
	})
}

func (g *Group) isReader(id string) bool { return slices.Contains(g.Readers(), id) }

// extend adds later entries to a full request for a reader. This works because raft 1.8.0 derives the
// follower's progress from the request (updateLastAppended).
func (t *boundedTransport) extend(to string, req *raft.AppendEntriesRequest) {
	r := t.logs.raft.Load()
	if len(req.Entries) < maxAppendEntries || r == nil || !t.group.isReader(to) {
		return
	}
	entries, bytes := slices.Clip(req.Entries), 0
	for _, e := range entries {
		bytes += len(e.Data)
	}
	// Add only committed entries. They are identical in every log, even if this replica has lost leadership.
	next := req.PrevLogEntry + uint64(len(entries)) + 1
	for ; next <= req.LeaderCommitIndex && len(entries) < readerEntries && bytes < readerBytes; next++ {
		e := new(raft.Log)
		if t.logs.GetLog(next, e) != nil {
			break
		}
		entries, bytes = append(entries, e), bytes+len(e.Data)
	}
	if r.CurrentTerm() == req.Term {
		req.Entries = entries
	}
}

// readerLags tracks how far readers lag in the groups that this node leads.
type readerLags struct {
	mu     sync.Mutex             // guards behind, and Group.readersAt
	behind map[readerOf]readerLag // only readers that lack a committed entry
}

type readerOf struct {
	group *Group
	id    string
}

type readerLag struct {
	needs uint64    // the newest committed entry
	since time.Time // the time of the oldest committed entry that the reader lacks
}

// committed records that the group's leader, which is on this node, has committed the entry at index.
func (l *readerLags) committed(g *Group, term, index uint64) {
	for _, id := range g.Readers() {
		l.mu.Lock()
		if at := g.readersAt[id]; at.Term != term || at.Index < index {
			lag, known := l.behind[readerOf{g, id}]
			if !known {
				lag.since = time.Now()
			}
			lag.needs = max(lag.needs, index)
			if l.behind == nil {
				l.behind = make(map[readerOf]readerLag)
			}
			l.behind[readerOf{g, id}] = lag
		}
		l.mu.Unlock()
	}
}

// acknowledged records that a replica has the log of the term's leader up to index.
func (l *readerLags) acknowledged(g *Group, id string, term, index uint64) {
	if !g.isReader(id) {
		return
	}
	var next raft.Log
	g.store.GetLog(index+1, &next) // on failure, since is left unchanged
	l.mu.Lock()
	defer l.mu.Unlock()
	if g.readersAt == nil {
		g.readersAt = make(map[string]EntryID)
	}
	g.readersAt[id] = EntryID{Index: index, Term: term}
	switch lag := l.behind[readerOf{g, id}]; {
	case index >= lag.needs:
		delete(l.behind, readerOf{g, id})
	case next.AppendedAt.After(lag.since):
		l.behind[readerOf{g, id}] = readerLag{lag.needs, next.AppendedAt}
	}
}

// ReaderLags returns, by server id, the age of the oldest committed entry that a reader has not
// acknowledged, in all groups that this node leads. Readers that have everything are left out.
func (n *Node) ReaderLags() map[string]time.Duration {
	l := &n.lags
	l.mu.Lock()
	defer l.mu.Unlock()
	lags := make(map[string]time.Duration)
	for of, lag := range l.behind {
		if g := of.group; g.ctx.Err() != nil || !g.sender.logs.leads() || !g.isReader(of.id) {
			delete(l.behind, of)
		} else {
			lags[of.id] = max(lags[of.id], time.Since(lag.since))
		}
	}
	return lags
}

// ReaderLag is Node.ReaderLags for one reader of this group.
func (g *Group) ReaderLag(id string) time.Duration {
	l := &g.node.lags
	l.mu.Lock()
	defer l.mu.Unlock()
	if lag, behind := l.behind[readerOf{g, id}]; behind {
		return max(0, time.Since(lag.since))
	}
	return 0
}

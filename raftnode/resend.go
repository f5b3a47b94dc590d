package raftnode

import (
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/internal/base/watch"
)

// raft 1.8.0 sends to a follower until that follower has all entries, or something fails
// (replicateTo). Then it waits for the next entry, or for Timing.Commit, which is long. This file
// sends what raft leaves unsent; DESIGN.md has a table of the cases.

// After each request that a follower does not answer, raft 1.8.0 waits twice as long, up to ten
// seconds, and nothing wakes it. So a follower that is back would get no entries for as long as it
// was away. If another member went down meanwhile, as when nodes are restarted one after the other,
// the group would take no writes.
//
// So a leader's request that fails is sent again here, while it leads and the follower is a member:
// soon while the node answers, and at once when it is back. raft waits for one request meanwhile,
// and does not count failures.
const (
	insistFirst = 10 * time.Millisecond
	// Longest pause while the node answers; after a restart it opens its groups one by one.
	insistLast = 250 * time.Millisecond
	insistGone = time.Second // pause while the node does not answer
)

// insist resends a failed request until the peer answers or the leader of the term has no reason to send it
// any more. In the latter case it returns the last error.
func (t *boundedTransport) insist(peer string, term uint64, err error, send func() error) error {
	g, pause := t.group, insistFirst
	for err != nil {
		back := g.node.detector.back.Next()
		wait := pause
		if g.node.detector.reachable(peer) {
			pause = min(2*pause, insistLast)
		} else {
			wait, pause = insistGone, insistFirst
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-back:
		case <-g.ctx.Done():
		}
		timer.Stop()
		if g.ctx.Err() != nil || !g.owes(t.logs.raft.Load(), peer, term) {
			return err
		}
		g.log.Debug("a request to a follower is sent again", "peer", peer, "error", err)
		err = send()
	}
	return nil
}

// owes reports whether this replica leads in the term and the peer is one of its replicas.
func (g *Group) owes(r *raft.Raft, peer string, term uint64) bool {
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term && slices.Contains(g.Replicas(), peer)
}

// stateAgain is the pause before a snapshot that did not arrive is sent again. The pause grows to four times
// this value.
const stateAgain = time.Second

// resendState is called when a snapshot could not be sent, or an entry could not be read. It proposes
// barriers to make raft try again, until the entries that the log holds at the call are committed.
func (t *boundedTransport) resendState() {
	g, r := t.group, t.logs.raft.Load()
	if r == nil || r.State() != raft.Leader || t.stalled.Swap(r.LastIndex()) != 0 || !g.enter() {
		return
	}
	go func() { // ends when the entries are committed, leadership is lost or the group closes
		defer g.inflight.Done()
		for pause := stateAgain; watch.Pause(g.ctx, pause) == nil; pause = min(2*pause, 4*stateAgain) {
			switch until := t.stalled.Load(); {
			case r.State() != raft.Leader || r.CommitIndex() >= until:
				if t.stalled.CompareAndSwap(until, 0) {
					return
				}
			case g.mayNudge():
				r.Barrier(applyEnqueue)
			}
		}
	}()
}

// mayNudge reports whether a barrier can help. If the disk is slow, raft would block on the barrier's write,
// and vote requests would have to wait too.
func (g *Group) mayNudge() bool { return !g.node.CutOff(g.Members()) && g.store.Pending() == 0 }

// sentSnapshots is the snapshot store as raft sees it.
type sentSnapshots struct {
	*snapshotStore
	sender *boundedTransport
}

// Open implements raft.SnapshotStore.
func (s sentSnapshots) Open(id string) (meta *raft.SnapshotMeta, state io.ReadCloser, err error) {
	if err = s.sender.group.verified.damage(); err == nil {
		meta, state, err = s.snapshotStore.Open(id)
	}
	if err != nil {
		s.sender.resendState()
	}
	return meta, state, err
}

// remind sends a follower a commit notice, which also shows that this replica leads. For a lagging follower
// it also proposes a barrier, because a new entry makes raft send each follower everything it lacks.
func (g *Group) remind(follower string, lagging bool) {
	g.node.notices.remind(g, follower)
	now, last := time.Now().UnixNano(), g.sender.nudged.Load()
	if !lagging || now-last < int64(laggingFor) || !g.sender.nudged.CompareAndSwap(last, now) || !g.enter() {
		return
	}
	go func() { // ends when raft has queued it, at the latest after applyEnqueue
		defer g.inflight.Done()
		g.raft.Barrier(applyEnqueue)
	}()
}

// sendRemoval is called after a server has accepted a request. If the server has been removed from the group
// in the meantime, raft sends it nothing more, and reads there would wait for entries. So the request is sent
// again, extended up to the entry that removes the server.
func (t *boundedTransport) sendRemoval(id raft.ServerID, to raft.ServerAddress, sent *raft.AppendEntriesRequest) {
	members, has := t.group.members.current(), sent.PrevLogEntry+uint64(len(sent.Entries))
	if members.index <= has || members.index > has+maxAppendEntries || slices.Contains(members.all, string(id)) {
		return
	}
	req := *sent
	req.Entries = slices.Clone(sent.Entries)
	for index := has + 1; index <= members.index; index++ {
		e := new(raft.Log)
		if t.logs.GetLog(index, e) != nil {
			return
		}
		req.Entries = append(req.Entries, e)
	}
	// Only the leader of a later term replaces entries. So if the term is unchanged, the entries just read
	// are this leader's own.
	if r := t.logs.raft.Load(); r != nil && r.CurrentTerm() == req.Term {
		// If this request is lost, the removed server learns of its removal by asking the leader (see Leave).
		t.Group.AppendEntries(id, to, &req, new(raft.AppendEntriesResponse))
	}
}

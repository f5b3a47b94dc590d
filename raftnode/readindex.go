package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
)

// readRoundTimeout bounds one round of the read index. A round that takes longer has no majority.
const readRoundTimeout = 3 * time.Second

// readIndex gives linearizable reads on any node (Raft, Ongaro 2014, §6.4). It finds an index such
// that a state which has applied it contains every write acknowledged before the read began.
//
// A round must begin after the read did. So reads that arrive during a round wait for the next one, and share
// it. In a round the leader records its applied index, and then asks the members whether they are still in
// its term (see termChecks). It writes nothing.
//
// The applied index is enough. The leader acknowledges no entry before it has applied it, and no
// follower applies one sooner (boundedTransport.bound). It applied everything that earlier leaders
// committed before it began to serve.
//
// raft's VerifyLeader is no substitute: it counts answers to heartbeats that were sent before the
// read.
type readIndex struct {
	group *Group
	ask   func(context.Context) (uint64, error) // carries out one round
	round watch.Round[uint64]
}

// ReadIndex returns an index that the Machine must have applied before it is read. Any member can
// call it; the question goes to the leader.
//
// It fails with ErrNoLeader when no leader answers within a few seconds, with ErrClosed when this
// replica has left the group, or with ctx's error.
func (g *Group) ReadIndex(ctx context.Context) (uint64, error) { return g.reads.await(ctx) }

// LinearizableRead returns once the Machine's state contains every write acknowledged before the
// call.
func (g *Group) LinearizableRead(ctx context.Context) error {
	index, err := g.ReadIndex(ctx)
	if err != nil {
		return err
	}
	for {
		soon, cancel := context.WithTimeout(ctx, noticeLost)
		err = g.machine.WaitApplied(soon, index)
		cancel()
		if err == nil || ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		if !g.isMember() || g.ctx.Err() != nil { // this replica will receive no more entries
			return ErrClosed
		}
		// The leader has applied the entry, but this replica does not know that it is committed, because the
		// notice was lost. The leader repeats the notice when it is asked.
		g.commits.miss(index)
		g.node.elections.lookAt(g)
	}
}

// isMember reports whether the leader sends entries to this replica. A replica that has moved to another node
// stays open for a moment, and would wait for entries that never come.
func (g *Group) isMember() bool { return slices.Contains(g.Replicas(), g.node.ServerID()) }

// noticeLost is how long a commit notice may take. It usually takes milliseconds.
const noticeLost = 200 * time.Millisecond

// await returns the result of a round that begins after the call.
func (r *readIndex) await(ctx context.Context) (uint64, error) {
	index, err := r.round.Await(ctx, r.run)
	if err != nil && r.group.ctx.Err() != nil {
		return 0, ErrClosed
	}
	return index, err
}

// run is one round. It ends at once when the group closes.
func (r *readIndex) run() (uint64, error) {
	if !r.group.enter() {
		return 0, ErrClosed
	}
	defer r.group.inflight.Done()
	ctx, cancel := context.WithTimeout(r.group.ctx, readRoundTimeout)
	defer cancel()
	return r.ask(ctx)
}

// askLeader carries out one round: locally if this node serves, or else by a call to the leader. When
// leadership moves, it asks the new leader. A sleeping group needs no leader.
func (g *Group) askLeader(ctx context.Context) (uint64, error) {
	if g.IsReadOnly() {
		if g.node.StillAsleep(ctx, g.cfg.ID, g.sleep.last) {
			return g.sleep.last.Applied, nil
		}
		if g.ctx.Err() == nil {
			g.node.wake(g.key)
		}
	}
	var last error
	for {
		view, err := g.WaitLeadership(ctx, func(l Leadership) bool {
			return l.Role == Serving || l.Role == Follower && l.Leader != "" || !g.isMember()
		})
		if err == nil && !g.isMember() { // a removed replica is not notified of leaders
			return 0, ErrClosed
		}
		if err != nil {
			if errors.Is(err, ErrClosed) {
				return 0, err
			}
			if last != nil {
				return 0, fmt.Errorf("%w: %w", ErrNoLeader, last)
			}
			return 0, ErrNoLeader
		}
		// A node that has stopped being the leader in our view may hang, so cancel the call then, and ask the
		// next leader in the same round.
		asking, cancel := g.leadership.during(ctx, view)
		var index uint64
		if view.Role == Serving {
			index, last = g.confirmedIndex(asking)
		} else {
			index, last = g.callReadIndex(asking, view.Leader)
		}
		cancel()
		if last == nil {
			return index, nil
		}
		if ctx.Err() != nil {
			return 0, fmt.Errorf("%w: %w", ErrNoLeader, last)
		}
		// The leader we knew did not answer. Ask again when our view changes, or after a moment,
		// when the leader may serve.
		retry, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		g.WaitLeadership(retry, view.over)
		cancel()
	}
}

// confirmedIndex returns an index that covers every write acknowledged before the call, if this
// replica leads.
func (g *Group) confirmedIndex(ctx context.Context) (uint64, error) {
	view := g.Leadership()
	if view.Role != Serving {
		return 0, fmt.Errorf("%w; it follows %q", ErrNotLeader, view.Leader)
	}
	index, _ := g.machine.Applied()
	if err := g.confirm(ctx, view); err != nil {
		return 0, err
	}
	return index, nil
}

func (g *Group) callReadIndex(ctx context.Context, leader string) (uint64, error) {
	raw, err := g.node.transport.Call(ctx, leader, methodReadIndex, []byte(g.key))
	if err != nil {
		return 0, err
	}
	if len(raw) < 8 {
		return 0, fmt.Errorf("read index of %s: answer has %d bytes, wanted 8 and what is committed", leader, len(raw))
	}
	commits, err := decodeCommits(raw[8:])
	if err != nil {
		return 0, fmt.Errorf("read index of %s: %w", leader, err)
	}
	for _, c := range commits {
		g.commits.onCommit(leader, c)
	}
	return binary.BigEndian.Uint64(raw), nil
}

// answerReadIndex answers a peer's round. Peers share their rounds. It never asks another node, so
// a question makes one hop at most. The answer also says which entries are committed. So the peer
// can apply them without waiting for a notice.
func (g *Group) answerReadIndex(ctx context.Context) ([]byte, error) {
	if view := g.Leadership(); view.Role != Serving {
		return nil, fmt.Errorf("%w; it follows %q", ErrNotLeader, view.Leader)
	}
	index, err := g.answers.await(ctx)
	if err != nil {
		return nil, err
	}
	var commits []commit
	if c, ok := g.commits.lastCommit(); ok {
		commits = append(commits, c)
	}
	return append(binary.BigEndian.AppendUint64(nil, index), encodeCommits(commits)...), nil
}

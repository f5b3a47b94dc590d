package raftnode

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// newcomer keeps a replica that is being copied from giving a majority to an outdated leader or candidate,
// itself included.
//
// Its node may have had a replica of the store before, which then moved away, and has forgotten its term and
// its entries. A member that has been down or paused since still counts that node's vote, and so does the
// first configuration in the log that is being copied. So a newcomer passes through two stages:
//
//   - Without a term, it accepts requests only from a leader that has answered its join request and has
//     proved that it leads. The first of them gives it a term, and raft refuses earlier terms from then on.
//   - Until its log has what was committed at that answer, it does not vote, campaign or get promoted.
type newcomer struct {
	saving sync.Mutex // held while needs is written
	// needs is the leader's commit index when it answered the join request. It exceeds every entry that this
	// node had in an earlier replica. AppendEntries requests cannot provide it, see bound.
	needs   atomic.Uint64
	leader  atomic.Pointer[string] // the server id of the leader that answered; nil if none has answered this process
	partial atomic.Bool            // the log is still being copied, so the replica must not vote
}

var newcomerKey = []byte("Committed")

// storedNeeds returns newcomer.needs as it is on disk, or 0 if no leader has answered.
func storedNeeds(store wal.Store) uint64 {
	needs, _ := store.GetUint64(newcomerKey) // 0 if it is missing
	return needs
}

// reaches reports whether a log that ends at last extends to needs, and so includes the entry that removed
// any earlier vote of this node.
func reaches(last, needs uint64) bool { return needs > 0 && last >= needs }

// load reads the state from disk. marker may be nil.
func (n *newcomer) load(store wal.Store, marker *marker) error {
	last, err := store.LastIndex()
	if marker != nil {
		last = max(last, marker.Index)
	}
	needs := storedNeeds(store)
	n.needs.Store(needs)
	// Data of 0.4.0: a copy that was begun by 0.4.0 has entries, but no stored value of needs. The replica
	// may have a vote already, and then no leader can be elected without it.
	n.partial.Store(last == 0 || last < needs)
	return err
}

// completes clears partial if a log that ends at last is complete, and reports whether this call did so.
func (n *newcomer) completes(last uint64) bool {
	return reaches(last, n.needs.Load()) && n.partial.CompareAndSwap(true, false)
}

// IsPartial reports whether the replica's log is still being copied, even if its state is complete. Until
// that ends, the replica must be opened with GroupConfig.Join.
func (g *Group) IsPartial() bool { return g.newcomer.partial.Load() }

var errNewcomer = errors.New("this replica is being copied, and cannot tell whether the sender has all entries")

// admits returns an error unless the replica may accept entries or a snapshot from the sender. r is nil while
// the replica opens.
func (n *newcomer) admits(r *raft.Raft, sender raft.RPCHeader) error {
	if !n.partial.Load() || r != nil && r.CurrentTerm() > 0 {
		return nil
	}
	if leader := n.leader.Load(); leader != nil && *leader == string(sender.ID) {
		return nil
	}
	return errNewcomer
}

// joined handles a leader's answer to this replica's join request.
//
// Only the first answer counts, so that the copy can end while writes continue. But a lower commit index
// replaces it: a recovery has then given up entries that would never arrive.
func (g *Group) joined(ctx context.Context, leader string, st Standing) error {
	n := &g.newcomer
	if !n.partial.Load() || !g.enter() {
		return nil
	}
	defer g.inflight.Done()
	n.saving.Lock()
	defer n.saving.Unlock()
	if needs := n.needs.Load(); g.raft.CurrentTerm() == 0 || needs == 0 || st.Committed < needs {
		// A deposed leader answers join requests too, but it cannot get a read index.
		applied, err := g.callReadIndex(ctx, leader)
		if err != nil {
			return fmt.Errorf("%w: %s has not proved that it leads: %w", ErrNoLeader, ServerName(leader), err)
		}
		needs = max(st.Committed, applied)
		if err := g.store.SetUint64(newcomerKey, needs); err != nil {
			return err
		}
		n.needs.Store(needs)
		n.leader.Store(&leader)
	}
	stored, err := g.store.LastIndex() // raft counts entries only after it has stored them
	if n.completes(max(stored, g.raft.LastIndex())) {
		return g.reload(g.raft, nil)
	}
	return err
}

// noTimeout keeps raft from starting an election. Refusing votes is not enough, since a sole voter asks for none.
const noTimeout = 10 * 365 * 24 * time.Hour

// timeouts returns the heartbeat and election timeouts for raft.
func (g *Group) timeouts() (heartbeat, election time.Duration) {
	if g.newcomer.partial.Load() {
		return noTimeout, noTimeout
	}
	return g.node.cfg.Timing.Heartbeat, g.node.cfg.Timing.Election
}

// reload changes raft's configuration, and brings its timeouts up to date. change may be nil.
func (g *Group) reload(r *raft.Raft, change func(*raft.ReloadableConfig)) error {
	g.reloading.Lock()
	defer g.reloading.Unlock()
	conf := r.ReloadableConfig()
	conf.HeartbeatTimeout, conf.ElectionTimeout = g.timeouts()
	if change != nil {
		change(&conf)
	}
	return r.ReloadConfig(conf)
}

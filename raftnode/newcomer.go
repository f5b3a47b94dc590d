package raftnode

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// newcomer keeps a replica that is being copied from electing an outdated candidate, itself included.
//
// Its node may have had a replica of the store before, which then moved away. A member that has been down
// since still counts that node's vote, and so does the first configuration in the log that is being copied.
// Either could form a majority of an obsolete configuration, which lacks all later entries.
type newcomer struct {
	saving sync.Mutex // held while needs is written
	// needs is the commit index in the first answer to this replica's join request, or 0 if no leader has
	// answered. It exceeds every entry that the node had before. AppendEntries requests cannot provide it,
	// see bound.
	needs   atomic.Uint64
	partial atomic.Bool // the log has yet to reach needs, so the replica must not campaign
}

var newcomerKey = []byte("Committed")

// storedNeeds returns newcomer.needs as it is on disk.
func storedNeeds(store wal.Store) uint64 {
	needs, _ := store.GetUint64(newcomerKey) // 0 if it is missing
	return needs
}

// reaches reports whether a log that ends at last has the entry that took an earlier vote from the node.
func reaches(last, needs uint64) bool { return needs > 0 && last >= needs }

// load reads the state from disk. marker may be nil.
func (n *newcomer) load(store wal.Store, marker *marker) error {
	last, err := store.LastIndex()
	if marker != nil {
		last = max(last, marker.Index)
	}
	needs := storedNeeds(store)
	n.needs.Store(needs)
	n.partial.Store(!reaches(last, needs))
	return err
}

// learn stores a leader's commit index as needs, unless that is set already.
func (n *newcomer) learn(store wal.Store, committed uint64) error {
	n.saving.Lock()
	defer n.saving.Unlock()
	if n.needs.Load() > 0 {
		return nil
	}
	err := store.SetUint64(newcomerKey, committed)
	if err == nil {
		n.needs.Store(committed)
	}
	return err
}

// completes clears partial if a log that ends at last is complete, and reports whether this call did so.
func (n *newcomer) completes(last uint64) bool {
	return reaches(last, n.needs.Load()) && n.partial.CompareAndSwap(true, false)
}

// joined handles a leader's answer to this replica's join request.
func (g *Group) joined(st Standing) error {
	if !g.newcomer.partial.Load() || !g.enter() {
		return nil
	}
	defer g.inflight.Done()
	if err := g.newcomer.learn(g.store, st.Committed); err != nil {
		return err
	}
	stored, err := g.store.LastIndex() // raft counts entries only after it has stored them
	if g.newcomer.completes(max(stored, g.raft.LastIndex())) {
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

var errNewcomer = errors.New("this replica is being copied, and cannot tell whether the candidate has all entries")

// canJudge reports whether a replica whose log ends with own may consider a candidate whose log ends
// with theirs.
func (n *newcomer) canJudge(own, theirs uint64) bool {
	return own > 0 && reaches(theirs, n.needs.Load())
}

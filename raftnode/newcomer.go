package raftnode

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// newcomer keeps a replica that is being copied from electing a candidate that is out of date, itself
// included.
//
// Its server may have had a replica before the store moved away. A member that has been down since
// still counts that vote, and so does the beginning of the log that is being copied. Either would make
// a majority of a configuration that is long over, without any of the entries since.
type newcomer struct {
	saving sync.Mutex // held while needs is written
	// needs is what was committed when a leader first answered this replica's wish to join: more than its
	// server has ever had. Requests with entries do not tell that, see bound. 0: none has answered.
	needs   atomic.Uint64
	partial atomic.Bool // the log has yet to reach needs, so the replica must not campaign
}

var newcomerKey = []byte("Committed")

// isPartial reports whether the log of a newcomer, which ends with last, may lack the entry that has
// taken an earlier vote from its server.
func isPartial(store wal.Store, last uint64) bool {
	needs, _ := store.GetUint64(newcomerKey) // 0 without one
	return needs == 0 || last < needs
}

// load reads the disk. marker may be nil.
func (n *newcomer) load(store wal.Store, marker *marker) error {
	last, err := store.LastIndex()
	if marker != nil {
		last = max(last, marker.Index)
	}
	needs, _ := store.GetUint64(newcomerKey)
	n.needs.Store(needs)
	n.partial.Store(isPartial(store, last))
	return err
}

// learn notes a leader's commit index, unless the replica has one.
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

// completes reports, once, that a log with this end is no longer partial.
func (n *newcomer) completes(last uint64) bool {
	needs := n.needs.Load()
	return needs > 0 && last >= needs && n.partial.CompareAndSwap(true, false)
}

// joined takes a leader's answer to this replica's wish to join.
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

// noTimeout keeps raft from campaigning by itself. A sole voter asks nobody, so no refusal could stop it.
const noTimeout = 10 * 365 * 24 * time.Hour

// timeouts returns raft's for heartbeats and elections.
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
	needs := n.needs.Load()
	return own > 0 && needs > 0 && theirs >= needs
}

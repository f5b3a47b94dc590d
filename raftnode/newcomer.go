package raftnode

import (
	"errors"
	"sync/atomic"

	"github.com/quorate/quorate/raftnode/wal"
)

// newcomer keeps a replica that is being copied from electing a candidate that is out of date.
//
// Its server may have had a replica before the store moved away. A member that has been down since
// still counts that vote, and an empty log would grant it: the two would be a majority of a
// configuration that is long over, without any of the entries since.
type newcomer struct {
	committed atomic.Uint64 // the highest commit index that a leader has sent
	saved     bool          // one of them is on the disk; only raft's main loop uses it
}

var newcomerKey = []byte("Committed")

func (n *newcomer) load(store wal.Store) {
	committed, _ := store.GetUint64(newcomerKey) // 0 without one
	n.committed.Store(committed)
	n.saved = committed > 0
}

// save is called before entries are stored, so that a restart finds no part of the log without it. The
// first index will do: it is beyond all that the server has had before.
func (n *newcomer) save(store wal.Store) error {
	committed := n.committed.Load()
	if n.saved || committed == 0 {
		return nil
	}
	err := store.SetUint64(newcomerKey, committed)
	n.saved = err == nil
	return err
}

var errNewcomer = errors.New("this replica is being copied, and cannot tell whether the candidate has all entries")

func (n *newcomer) hears(committed uint64) {
	if committed > n.committed.Load() { // leaders send one request at a time
		n.committed.Store(committed)
	}
}

// canJudge reports whether a replica whose log ends with own may consider a candidate whose log ends
// with theirs.
func (n *newcomer) canJudge(own, theirs uint64) bool { return own > 0 && theirs >= n.committed.Load() }

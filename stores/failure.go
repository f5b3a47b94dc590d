package stores

import (
	"errors"
	"time"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// Failure says why a store is not open here.
type Failure struct {
	Spec replica.Spec
	Err  error
	Note string // what becomes of a damaged replica, for people

	joining     bool          // it has never had all of the store
	irreparable bool          // as the last try to repair it has found
	wait        time.Duration // until it is opened again, unless the failure lasts
}

// What cannot be opened is tried again after some time, which doubles: a full disk or an I/O error
// passes, and a node should not need a restart for one of its stores.
const (
	retryAfter  = 5 * time.Second
	retryAtMost = time.Minute
)

// isDamage reports whether a copy from another node fixes the error.
func isDamage(err error) bool {
	return errors.Is(err, fsm.ErrDamaged) || errors.Is(err, raftnode.ErrDamaged) || errors.Is(err, wal.ErrCorrupt)
}

// lasts reports whether opening the replica again would end with the same error.
func lasts(err error) bool { return isDamage(err) || errors.Is(err, raftnode.ErrNotMember) }

// Lasts reports whether the store stays closed: its replica is damaged, or of no member. One that
// could not be opened for another reason is tried again.
func (f *Failure) Lasts() bool { return lasts(f.Err) }

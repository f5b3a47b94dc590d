package stores

import (
	"errors"
	"time"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// Failure describes why a store is not open on this node.
type Failure struct {
	Spec replica.Spec
	Err  error
	Note string // what is being done about a damaged replica, for display

	joining     bool          // the replica has never had the store's whole state
	irreparable bool          // the last repair attempt found that the replica cannot be repaired
	wait        time.Duration // delay before the next open, unless the failure is permanent
}

// A replica that cannot be opened is retried with exponential backoff: a full disk or an I/O error may be
// temporary, and a node should not need a restart for one of its stores.
const (
	retryAfter  = 5 * time.Second
	retryAtMost = time.Minute
)

// IsDamage reports whether a copy from another node fixes the error.
func IsDamage(err error) bool {
	return errors.Is(err, fsm.ErrDamaged) || errors.Is(err, raftnode.ErrDamaged) || errors.Is(err, wal.ErrCorrupt)
}

// lasts reports whether opening the replica again would end with the same error.
func lasts(err error) bool { return IsDamage(err) || errors.Is(err, raftnode.ErrNotMember) }

// Lasts reports whether the failure is permanent, because the replica is damaged or this node is not a member
// of the group. After any other failure, opening is retried.
func (f *Failure) Lasts() bool { return lasts(f.Err) }

package feed

import (
	"context"
	"errors"
	"sync"
)

// errUnreadable means that a message is assumed to be too large to cross a leaf node.
var errUnreadable = errors.New("the message cannot be read")

// unreadable remembers the reads of a remote stream that were not answered. Nothing reveals the size
// of an erased event, and an answer above max_payload makes a leaf node close its connection, so such
// a read must not be repeated forever.
type unreadable struct {
	mu       sync.Mutex     // guards failures
	failures map[uint64]int // number of unanswered reads, by sequence
	alone    sync.Mutex     // serializes reads after a failure, so that a bad read cannot make others fail
}

// read tries each message twice, and then fails with errUnreadable.
func (u *unreadable) read(ctx context.Context, from streamAPI, q messageQuery) (*message, error) {
	u.mu.Lock()
	failures, suspicious := u.failures[q.Sequence], len(u.failures) > 0
	u.mu.Unlock()
	if failures >= 2 {
		return nil, errUnreadable
	}
	if suspicious {
		u.alone.Lock()
		defer u.alone.Unlock()
	}
	m, err := from.message(ctx, q)
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
		if u.failures == nil {
			u.failures = map[uint64]int{}
		}
		u.failures[q.Sequence]++
	case err == nil:
		delete(u.failures, q.Sequence)
	}
	return m, err
}

package budget

import (
	"context"
	"time"

	"github.com/quorate/quorate/api"
)

// Turn is a reservation of the memory that one request needs while it works. The request calls Take before it
// reads, and Yield whenever it waits for something else and when it has replied. A Turn is for one goroutine.
// A nil Turn is always granted.
type Turn struct {
	shares   *Shares
	store    string
	bytes    int
	patience time.Duration
	held     bool
}

// Turn returns a reservation that is not held yet. Its Take waits for at most patience; 0 sets no limit.
func (s *Shares) Turn(store string, bytes int, patience time.Duration) *Turn {
	return &Turn{shares: s, store: store, bytes: bytes, patience: patience}
}

// Take blocks until the memory is reserved, or fails with api.ErrOverloaded.
func (t *Turn) Take(ctx context.Context) *api.Error {
	if t == nil || t.held {
		return nil
	}
	_, t.held = t.shares.Acquire(t.store, t.bytes)
	if t.held {
		return nil
	}
	if t.patience > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, t.patience)
		defer cancel()
	}
	t.held = t.shares.Await(ctx, t.store, t.bytes) == nil
	if !t.held {
		return api.ErrOverloaded.With("this node is busy with earlier requests, and has no memory free for this one; " +
			"slow down and retry, or use another node")
	}
	return nil
}

// Yield gives the memory back, if the turn is held.
func (t *Turn) Yield() {
	if t != nil && t.held {
		t.held = false
		t.shares.Release(t.store, t.bytes)
	}
}

type turnKey struct{}

// WithTurn returns a context that carries the turn to the code that knows when the request waits.
func WithTurn(ctx context.Context, t *Turn) context.Context {
	return context.WithValue(ctx, turnKey{}, t)
}

// TurnOf returns the context's Turn. It returns nil for the node's internal work, which has none.
func TurnOf(ctx context.Context) *Turn {
	t, _ := ctx.Value(turnKey{}).(*Turn)
	return t
}

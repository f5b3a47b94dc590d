package watch

import (
	"context"
	"sync"
)

// Round runs one piece of work for all callers that wait at the same time. A caller that arrives
// while the work runs shares the next run. The zero value is ready for use.
type Round[T any] struct {
	mu      sync.Mutex
	next    *run[T] // the next run, not begun yet; nil while no caller waits for one
	running bool
}

type run[T any] struct {
	do     func() (T, error)
	done   chan struct{}
	result T // final, like err, once done is closed
	err    error
}

// Await returns the result of a run that begins after the call, or the error of ctx. All callers must pass
// the same work. The work outlives ctx, so it must bound its own time.
func (r *Round[T]) Await(ctx context.Context, do func() (T, error)) (T, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &run[T]{do: do, done: make(chan struct{})}
	}
	mine := r.next
	if !r.running {
		r.running = true
		go r.loop()
	}
	r.mu.Unlock()
	select {
	case <-mine.done:
		return mine.result, mine.err
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}

// loop performs one run after another, until no caller waits.
func (r *Round[T]) loop() {
	for {
		r.mu.Lock()
		now := r.next
		r.next, r.running = nil, now != nil
		r.mu.Unlock()
		if now == nil {
			return
		}
		now.result, now.err = now.do()
		close(now.done)
	}
}

package httpapi

import (
	"context"
	"sync"
)

// readsAtOnce is how many reads of one share are at the node at a time, apart from those that wait for events. All
// tenants of a signer get their replies over one connection, which the pages of a single tenant must not fill.
const readsAtOnce = 16

// turnstile makes the further reads of a share wait. The zero value is ready to use.
type turnstile struct {
	mu sync.Mutex // guards of, and the counts of its values
	of map[string]*turns
}

type turns struct {
	taken   chan struct{}
	callers int
}

// enter returns when it is the caller's turn, or ctx is done. In either case the caller must call leave.
func (t *turnstile) enter(ctx context.Context, share string) (leave func()) {
	t.mu.Lock()
	if t.of == nil {
		t.of = map[string]*turns{}
	}
	own := t.of[share]
	if own == nil {
		own = &turns{taken: make(chan struct{}, readsAtOnce)}
		t.of[share] = own
	}
	own.callers++
	t.mu.Unlock()
	entered := false
	select {
	case own.taken <- struct{}{}:
		entered = true
	case <-ctx.Done():
	}
	return func() {
		if entered {
			<-own.taken
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		if own.callers--; own.callers == 0 {
			delete(t.of, share)
		}
	}
}

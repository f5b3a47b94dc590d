package watch

import (
	"context"
	"sync"
)

// Signal notifies waiters of changes to a state that is kept elsewhere. The zero value is ready for use.
type Signal struct {
	mu   sync.Mutex
	next chan struct{} // nil while no caller waits
}

// Next returns a channel that the next Notify closes. Call it before you look at the state.
func (s *Signal) Next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// Notify wakes all waiters. Call it after you have changed the state.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}

// Wait returns when ok holds, or with the error of ctx. It calls ok at once, and after each change.
func (s *Signal) Wait(ctx context.Context, ok func() bool) error {
	for {
		changed := s.Next()
		if ok() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

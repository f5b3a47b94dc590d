package client

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// ViewStatus is the progress of a View.
type ViewStatus struct {
	Checkpoint
	LastPosition uint64    // of the store, when it last answered
	Heard        time.Time // when the store last answered; an idle store answers every 10 s
	Events       uint64    // events that this View has applied
	CaughtUp     bool      // the view has every event that the store had when Run began or last resumed reading
	Err          error     // why Run waits for the store, or has ended
	ReportErr    error     // why the last report to the store failed; Run continues regardless
}

// Lag counts the positions between the checkpoint and the store's last position.
func (s ViewStatus) Lag() uint64 { return s.LastPosition - min(s.Position, s.LastPosition) }

// Status returns the view's progress. It sends no request.
func (v *View) Status() ViewStatus { return v.state.progress().ViewStatus }

// WaitFor returns nil once the read model has all events up to the position, such as that of an append or an
// Aggregate. This lets a caller read its own write. The view need not select the event at that position.
// WaitFor fails when ctx is done, or when Run has ended before reaching the position.
func (v *View) WaitFor(ctx context.Context, position uint64) error {
	return v.state.await(ctx, func(s *viewState) bool { return s.confirmed && s.Position >= position })
}

// WaitCaughtUp returns nil once the read model has every event that was acknowledged before Run began. A
// service calls it before it accepts requests. It fails as WaitFor does.
func (v *View) WaitCaughtUp(ctx context.Context) error {
	return v.state.await(ctx, func(s *viewState) bool { return s.CaughtUp })
}

// viewState is the state that Run shares with other goroutines.
type viewState struct {
	mu sync.Mutex // guards what is below
	viewProgress
	running   bool
	target    uint64 // the store's last position when confirmed was set
	keeps     bool   // Erase has returned ErrKept in this run, so followed stays where it is
	interrupt func() // ends the wait for the next page, so that a page comes at once
	changed   watch.Signal
}

// viewProgress is what a report to the store is made from.
type viewProgress struct {
	ViewStatus
	confirmed bool        // the store has accepted the checkpoint as part of its history
	followed  ErasureMark // how far Erase has come; after Apply has failed, it is ahead of View.Erased
	markSure  bool        // see viewEraser.confirm
	last      api.Erasure // the store's erasure at the mark, which a recovery may replace; zero if there is none
}

func (s *viewState) progress() viewProgress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.viewProgress
}

func (s *viewState) follows(to ErasureMark, last api.Erasure) {
	s.change(func() {
		s.followLocked(to)
		s.last = last
	})
}

func (s *viewState) followLocked(to ErasureMark) {
	if !s.keeps {
		s.followed = to
	}
}

func (s *viewState) change(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
	s.changed.Notify()
}

func (s *viewState) begin() (ok bool) {
	s.change(func() {
		if ok = !s.running; ok {
			s.running, s.confirmed, s.CaughtUp, s.Err, s.markSure = true, false, false, nil, false
		}
	})
	return ok
}

func (s *viewState) end(err error) { s.change(func() { s.running, s.Err = false, err }) }

func (s *viewState) moveTo(at Checkpoint) { s.change(func() { s.Checkpoint = at }) }

func (s *viewState) interrupted(why error) {
	s.change(func() { s.confirmed, s.CaughtUp, s.Err = false, false, why })
}

func (s *viewState) answered(last uint64, followed ErasureMark) {
	s.change(func() {
		s.followLocked(followed)
		if !s.confirmed {
			s.confirmed, s.target, s.LastPosition, s.Err = true, last, last, nil
		}
		s.LastPosition, s.Heard = max(s.LastPosition, last), time.Now()
	})
}

func (s *viewState) applied(at Checkpoint, events int) (caughtUp bool) {
	s.change(func() {
		caughtUp = at.Position >= s.target
		s.Checkpoint, s.CaughtUp = at, caughtUp
		s.Events += uint64(events)
	})
	return caughtUp
}

func (s *viewState) await(ctx context.Context, reached func(*viewState) bool) error {
	for {
		s.mu.Lock()
		done, running, status, changed := reached(s), s.running, s.ViewStatus, s.changed.Next()
		s.mu.Unlock()
		switch {
		case done:
			return nil
		case !running && status.Err != nil:
			return fmt.Errorf("the view has stopped at position %d: %w", status.Position, status.Err)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("the view is at position %d: %w", status.Position, context.Cause(ctx))
		}
	}
}

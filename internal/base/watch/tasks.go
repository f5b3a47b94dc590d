package watch

import (
	"context"
	"slices"
	"sync"
)

// Tasks counts work that is under way. Unlike a sync.WaitGroup it may grow while it is awaited. The
// zero value is ready for use.
type Tasks struct {
	mu     sync.Mutex
	last   uint64 // number of the newest task
	open   int
	drains []*drain
}

type drain struct {
	last uint64 // waits for the tasks up to this one
	open int
	done chan struct{}
}

// Add begins a task, and returns its number for Done. Numbers ascend.
func (t *Tasks) Add() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open++
	t.last++
	return t.last
}

// Done ends a task.
func (t *Tasks) Done(task uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open--
	t.drains = slices.DeleteFunc(t.drains, func(d *drain) bool {
		if task <= d.last {
			d.open--
			if d.open == 0 {
				close(d.done)
			}
		}
		return d.open == 0
	})
}

// Go runs fn as a task, in the background.
func (t *Tasks) Go(fn func()) {
	task := t.Add()
	go func() {
		defer t.Done(task)
		fn()
	}()
}

// Idle reports whether no task is under way.
func (t *Tasks) Idle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open == 0
}

// Drain returns when the tasks that began before the call are done, or with the error of ctx.
func (t *Tasks) Drain(ctx context.Context) error { return t.Mark()(ctx) }

// Mark returns a function that waits, like Drain, for the tasks that are under way when Mark is called.
func (t *Tasks) Mark() func(context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == 0 {
		return func(context.Context) error { return nil }
	}
	d := &drain{t.last, t.open, make(chan struct{})}
	t.drains = append(t.drains, d)
	return func(ctx context.Context) error {
		select {
		case <-d.done:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Wait returns when no task is under way, or with the error of ctx.
func (t *Tasks) Wait(ctx context.Context) error {
	for !t.Idle() {
		if err := t.Drain(ctx); err != nil {
			return err
		}
	}
	return nil
}

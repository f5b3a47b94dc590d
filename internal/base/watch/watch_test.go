package watch

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitReturnsWhenTheStateIsReached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Signal
		var state atomic.Int32
		done := make(chan error, 1)
		go func() { done <- s.Wait(t.Context(), func() bool { return state.Load() == 2 }) }()
		for range 2 {
			synctest.Wait()
			if len(done) > 0 {
				t.Fatalf("returned in state %d", state.Load())
			}
			state.Add(1)
			s.Notify()
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := s.Wait(ctx, func() bool { return false }); !errors.Is(err, context.Canceled) {
			t.Errorf("with a cancelled context: %v", err)
		}
	})
}

func TestCallersShareTheRunThatBeginsAfterThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Round[int]
		runs, release, results := 0, make(chan struct{}), make(chan int)
		work := func() (int, error) {
			<-release
			runs++
			return runs, nil
		}
		ask := func() {
			n, _ := r.Await(t.Context(), work)
			results <- n
		}
		go ask()
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := r.Await(ctx, work); !errors.Is(err, context.Canceled) {
			t.Errorf("with a cancelled context: %v", err)
		}
		for range 10 {
			go ask()
		}
		synctest.Wait()
		close(release)
		got := map[int]int{}
		for range 11 {
			got[<-results]++
		}
		if got[1] != 1 || got[2] != 10 {
			t.Errorf("callers by run: %v", got)
		}
	})
}

func TestDrainAwaitsEarlierTasksAndWaitAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tasks Tasks
		first, second := tasks.Add(), tasks.Add()
		drained, waited := make(chan error, 1), make(chan error, 1)
		go func() { drained <- tasks.Drain(t.Context()) }()
		go func() { waited <- tasks.Wait(t.Context()) }()
		synctest.Wait()
		later, last := tasks.Add(), tasks.Add()
		for _, step := range []struct {
			task            uint64
			drained, waited int
		}{{later, 0, 0}, {second, 0, 0}, {first, 1, 0}, {last, 1, 1}} {
			tasks.Done(step.task)
			synctest.Wait()
			if len(drained) != step.drained || len(waited) != step.waited {
				t.Errorf("after task %d: %d drained, %d waited", step.task, len(drained), len(waited))
			}
		}
	})
}

func TestPulseCountsEachPauseOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPulse(time.Second)
		after := func(d time.Duration, want uint64) {
			t.Helper()
			if <-time.After(d); p.Pauses() != want {
				t.Errorf("after %v, there are %d pauses, want %d", d, p.Pauses(), want)
			}
		}
		after(time.Second, 0)
		after(1, 1)
		after(0, 1)
		after(time.Hour, 2)
		go p.Take(t.Context()) // ends with the test
		after(time.Hour, 2)
	})
}

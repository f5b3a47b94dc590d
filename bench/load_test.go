package main

import (
	"testing"
	"time"
)

func TestDelays(t *testing.T) {
	took := make([]time.Duration, 101) // 0 to 100 ms, in any order
	for i := range took {
		took[i] = time.Duration(i*37%101) * time.Millisecond
	}
	if got, want := delayOf(took), (delay{50, 99}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// A client that is late measures from when an append was due, not from when it began.
func TestPace(t *testing.T) {
	p := newPace(0, 4, 4) // one append per second for each client
	p.due = time.Now().Add(-90 * time.Second)
	first := p.due
	for i := range 3 {
		if got, want := p.next(t.Context()), first.Add(time.Duration(i)*time.Second); !got.Equal(want) {
			t.Errorf("append %d counts from %v, want %v", i, got, want)
		}
	}
	p.due = time.Now().Add(30 * time.Millisecond)
	due := p.due
	if got := p.next(t.Context()); got.Before(due) {
		t.Errorf("it begins %v early", due.Sub(got))
	}
	if p := newPace(2, 4, 0); p.every != 0 || time.Since(p.next(t.Context())) > time.Minute {
		t.Error("a client without a rate waits")
	}
	first = newPace(0, 4, 4).due
	if gap := newPace(3, 4, 4).due.Sub(first); gap < 750*time.Millisecond || gap > time.Minute {
		t.Errorf("the last of four clients begins %v after the first, want 750 ms", gap)
	}
}

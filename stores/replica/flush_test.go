package replica

import (
	"testing"

	"github.com/quorate/quorate/api"
)

// However often a store's state file is flushed by something other than its timer and then written to again,
// at most one timed flush is scheduled.
func TestTimedFlushesDoNotPileUp(t *testing.T) {
	s := openLone(t, options{})
	for i := range 200 {
		done := make(chan *api.Error, 1)
		if err := s.Begin(&Append{Stream: "s", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T"}}},
			func(_ any, err *api.Error) { done <- err }); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if err := s.Machine.Flush(); err != nil {
			t.Fatal(i, err)
		}
	}
	s.host.flushes.mu.Lock()
	defer s.host.flushes.mu.Unlock()
	if due := len(s.host.flushes.queue); due > 1 {
		t.Errorf("after 200 flushes %d timed ones are due", due)
	}
}

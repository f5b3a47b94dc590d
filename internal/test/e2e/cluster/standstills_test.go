package cluster

import (
	"testing"
	"time"
)

// standstill is a time in which the test's own process did not run, as when a host pauses its virtual
// machine. No node is to blame for that part of a request's time.
type standstill struct{ from, to time.Duration }

// shortestStandstill is far more than a process waits for a core that the nodes keep busy.
const shortestStandstill = 500 * time.Millisecond

// watchStandstills counts time from began. stop returns what it has found.
func watchStandstills(t *testing.T, began time.Time) (stop func() []standstill) {
	var found []standstill
	stopped, ended := make(chan struct{}), make(chan struct{})
	go func() { // ends with stop or the test
		defer close(ended)
		for last, tick := time.Since(began), time.Tick(20*time.Millisecond); ; {
			select {
			case <-tick:
			case <-stopped:
				return
			case <-t.Context().Done():
				return
			}
			now := time.Since(began)
			if now-last >= shortestStandstill {
				found = append(found, standstill{last, now})
			}
			last = now
		}
	}()
	return func() []standstill {
		close(stopped)
		<-ended
		for _, s := range found {
			t.Logf("the test's own process stood still for %v, %v after the start", s.to-s.from, s.from)
		}
		return found
	}
}

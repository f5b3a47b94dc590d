package cluster

import (
	"fmt"
	"testing"
	"time"
)

// standstill is a time in which the test's own process did not run, as when a host pauses its virtual
// machine. No node is to blame for that part of a request's time.
type standstill struct{ from, to time.Duration }

// shortestStandstill is far longer than a process waits for a core that the nodes keep busy.
const shortestStandstill = 500 * time.Millisecond

// mostStandstill is the most time that one run may spend in standstills. A slow request can hide in a
// standstill, so a run with more proves too little.
const mostStandstill = 5 * time.Second

// checkStandstills returns an error if the standstills add up to more than mostStandstill.
func checkStandstills(standstills []standstill) error {
	var total time.Duration
	for _, s := range standstills {
		total += s.to - s.from
	}
	if total > mostStandstill {
		return fmt.Errorf("the test's own process stood still for %v in all, and at most %v are forgiven: "+
			"the times of requests cannot be judged; repeat the run on a machine that does not pause",
			total.Round(time.Millisecond), mostStandstill)
	}
	return nil
}

func TestLongStandstillsAreNotForgiven(t *testing.T) {
	half := standstill{time.Minute, time.Minute + mostStandstill/2}
	if err := checkStandstills([]standstill{half, half}); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if checkStandstills([]standstill{half, half, {0, shortestStandstill}}) == nil {
		t.Error("standstills that add up to more than the limit are forgiven")
	}
}

// watchStandstills counts time from began. stop returns the standstills that were found.
func watchStandstills(t *testing.T, began time.Time) (stop func() []standstill) {
	var found []standstill
	stopped, ended := make(chan struct{}), make(chan struct{})
	go func() { // exits on stop, or when the test ends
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

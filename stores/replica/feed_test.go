package replica

import (
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// A leader that was paused may have been deposed, and must then publish no events. An entry that is committed
// soon after it was proposed shows that the replica still leads. After a slower commit, the replica first asks
// a majority, once for all waiting events.
func TestLiveEventsNeedAProof(t *testing.T) {
	published := make(chan uint64, 100)
	s := openLone(t, options{OnCommitted: func(events []api.Event) {
		for _, e := range events {
			published <- e.Position
		}
	}})
	asked, answers, begun := make(chan struct{}, 100), make(chan bool), time.Hour
	s.feed.mu.Lock()
	s.feed.begunAt = func() time.Time { return time.Now().Add(-begun) }
	s.feed.mayPublish = func(uint64) bool {
		asked <- struct{}{}
		return <-answers
	}
	s.feed.mu.Unlock()
	add := func(n int) {
		t.Helper()
		for range n {
			if err := appendTo(s, "a", "", 1); err != nil {
				t.Fatal(err)
			}
		}
	}
	next := func(want uint64) {
		t.Helper()
		for {
			select {
			case got := <-published:
				if got != want {
					t.Fatalf("%d is published, wanted %d", got, want)
				}
				return
			case <-asked: // the test ran slowly, so the proof of leadership expired
				answers <- true
			case <-time.After(time.Minute):
				t.Fatalf("%d is not published", want)
			}
		}
	}
	add(1)
	<-asked
	add(20)
	if n := len(published); n > 0 {
		t.Fatalf("%d events are published without a proof", n)
	}
	answers <- true
	for want := uint64(1); want <= 21; want++ {
		next(want)
	}

	s.feed.mu.Lock()
	s.feed.proof = Proof{}
	s.feed.mu.Unlock()
	add(1)
	<-asked
	answers <- false // another replica leads
	begun = 0        // a fast commit, so no majority is asked
	add(1)
	next(23)
}

func TestProofsGetOld(t *testing.T) {
	now := time.Now()
	for _, row := range []struct {
		proof Proof
		want  bool
	}{
		{Proof{Term: 2, At: now}, true},
		{Proof{Term: 1, At: now}, false},
		{Proof{Term: 2, At: now.Add(-time.Hour)}, false},
		{Proof{Term: 2}, false},
	} {
		if got := row.proof.Holds(2); got != row.want {
			t.Errorf("%+v: %v", row.proof, got)
		}
	}
}

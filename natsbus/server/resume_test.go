package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
)

func TestOnlyAPauseMakesClientsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r resumption
		for i, step := range []struct{ after, want time.Duration }{
			{time.Hour, 0}, // the start is no pause
			{tickCalm, 0},
			{pausedAfter, 0},
			{3 * time.Second, settleFor},
			{settleFor / 5, settleFor / 5 * 4},
			{settleFor, 0},
		} {
			<-time.After(step.after)
			if got := r.note(); got != step.want {
				t.Errorf("step %d: a client waits %v, want %v", i, got, step.want)
			}
		}
	})
}

func TestAClientWaitsAfterAPause(t *testing.T) {
	s, began := start(t, Config{Name: "n1"}), time.Now()
	r := &s.login.resumption
	r.mu.Lock()
	r.ran = began.Add(-2 * pausedAfter)
	r.mu.Unlock()
	nc, err := nats.Connect(s.NATS.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if took := time.Since(began); took < settleFor {
		t.Errorf("the client was let in after %v", took)
	}
}

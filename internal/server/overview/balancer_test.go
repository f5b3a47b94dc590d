package overview

import (
	"context"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// A request to balance is handled at once, however rarely the balancer runs otherwise.
func TestBalanceIsNotWaitedFor(t *testing.T) {
	w := &watcher{}
	w.settled.Store(true)
	s := New()
	w.balancer = &balancer{s: s, w: w, wish: make(chan struct{}, 1)}
	s.watch, w.mover = w, &mover{s: s, w: w}
	s.cfg = Config{
		Placer: unplaced{}, Now: time.Now, Nodes: func() []api.NodeInfo { return nil }, Count: func() int { return 0 },
		Settings: func() api.ClusterSettings { return api.ClusterSettings{} },
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := s.Balance(false); err != nil {
		t.Fatal(err)
	}
	await(ctx, w.balancer.wish, time.Hour)
	if ctx.Err() != nil {
		t.Error("it is waited for")
	}
}

// With few stores, one leadership moves per second. Ten thousand stores are still spread within minutes.
func TestLeadershipsMoveInMinutes(t *testing.T) {
	for _, row := range []struct{ moves, looks int }{{1, 1}, {100, 100}, {3_333, 10 * 60}} {
		looks := 0
		for left := row.moves; left > 0; left -= atOneLook(left) {
			looks++
		}
		if looks > row.looks || row.moves <= 100 && looks != row.looks {
			t.Errorf("%d moves take %d looks, wanted %d", row.moves, looks, row.looks)
		}
	}
}

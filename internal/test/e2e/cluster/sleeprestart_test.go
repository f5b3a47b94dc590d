package cluster

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestSleepThroughRestarts: nodes that stop, die and start wake only the stores whose writes they missed.
func TestSleepThroughRestarts(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		used, unused := s.CreateMany("used", 4, api.StoreOptions{}), s.CreateMany("unused", 4, api.StoreOptions{})
		s.SleepThrough("restarts", func() {
			s.Closed(used...)
			for _, n := range s.Nodes {
				n.Stop()
			}
			s.StartAll()
			for _, n := range s.Nodes {
				open, wakes, asleep := n.OpenStores(), s.Metric(n, "wakes_total"), s.Metric(n, "stores_asleep")
				if len(open) > 1 || wakes > 0 || asleep != len(used)+len(unused) { // config is open
					t.Errorf("after its start %s has %v open; %d stores woke, and %d sleep",
						n.Name, open, wakes, asleep)
				}
			}

			down := s.Nodes[0]
			down.Kill()
			for range 2 {
				s.Write(used...)
				s.Closed(used...)
			}
			s.have(3, used...)
			s.have(1, unused...)
			down.Start()
			s.WaitReady()
			s.awaitWakes(down, len(used)) // no request has woken them
			for _, store := range used {
				s.awaitCopy(down, store, 3)
			}
			s.Closed(used...)
		}, unused...)
	})
}

// awaitCopy waits until the node's own replica is at the position.
func (s *sleepers) awaitCopy(n *testcluster.Node, store string, position uint64) {
	s.T.Helper()
	testcluster.Eventually(s.T, n.Name+" has all of "+store, func() error {
		var info api.StoreInfoResponse
		err := e2e.Call(s.At(n), "es."+store+".read.info", `{"consistency":"local"}`, &info)
		if err == nil &&
			(info.Node != n.Name || info.LastPosition != position || !slices.Contains(info.Members, n.Name)) {
			err = fmt.Errorf("%+v", info)
		}
		return err
	})
}

// TestSleepRollingRestart: no request fails in a rolling restart while stores wake and sleep. The client of
// the node that stops waits for its answers, as docs/operations/upgrading.md asks. The other clients do not wait.
func TestSleepRollingRestart(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		stores, visited := s.CreateMany("store", 5, api.StoreOptions{}), s.CreateMany("visited", 5, api.StoreOptions{})
		for i, n := range s.Nodes {
			judgeBursts := s.keepBursting(stores, connections(slices.Delete(slices.Clone(s.Nodes), i, i+1)))
			judgeVisits := s.keepVisiting(visited, (&traffic{t: t, c: s.Cluster}).connect(i))
			s.RestartEach(s.Nodes[i:i+1], func(*testcluster.Node) { s.awaitWakes(n, len(stores)+len(visited)) })
			judgeVisits()
			judgeBursts()
		}
	})
}

// keepVisiting writes to one store after the other, for a while each, and awaits each answer.
func (s *sleepers) keepVisiting(stores []string, nc *nats.Conn) (stopAndJudge func()) {
	var of []bursters
	for _, store := range stores {
		of = append(of, s.bursters(store, []*nats.Conn{nc}))
	}
	ctx, stop := context.WithCancel(s.T.Context())
	done := make(chan struct{})
	go func() { // exits when ctx is done
		defer close(done)
		for began := time.Now(); ctx.Err() == nil; {
			all := of[int(time.Since(began)/e2e.SleepAfter)%len(of)]
			all.send(1, 0)
			if !all.await() {
				return
			}
		}
	}()
	return func() {
		s.T.Helper()
		stop()
		<-done
		for i, all := range of {
			all.judge(s.T, s.events(s.Nodes[0], stores[i]), false)
		}
	}
}

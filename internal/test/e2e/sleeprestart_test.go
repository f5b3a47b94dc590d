package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestSleepThroughRestarts: nodes that stop, die and start wake only the stores that they missed.
func TestSleepThroughRestarts(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		used, unused := s.createMany("used", 4, api.StoreOptions{}), s.createMany("unused", 4, api.StoreOptions{})
		s.sleepThrough("restarts", func() {
			s.closed(used...)
			for _, n := range s.Nodes {
				n.Stop()
			}
			s.StartAll()
			for _, n := range s.Nodes {
				open, wakes, asleep := n.OpenStores(), s.metric(n, "wakes_total"), s.metric(n, "stores_asleep")
				if len(open) > 1 || wakes > 0 || asleep != len(used)+len(unused) { // config is open
					t.Errorf("after its start %s has %v open; %d stores woke, and %d sleep", n.Name, open, wakes, asleep)
				}
			}

			down := s.Nodes[0]
			down.Kill()
			for range 2 {
				s.write(used...)
				s.closed(used...)
			}
			s.have(3, used...)
			s.have(1, unused...)
			down.Start()
			s.WaitReady()
			s.awaitWakes(down, len(used)) // nobody has asked for them
			for _, store := range used {
				s.awaitCopy(down, store, 3)
			}
			s.closed(used...)
		}, unused...)
	})
}

// awaitCopy waits until the node's own replica is at the position.
func (s *sleepers) awaitCopy(n *testcluster.Node, store string, position uint64) {
	s.t.Helper()
	testcluster.Eventually(s.t, n.Name+" has all of "+store, func() error {
		var info api.StoreInfoResponse
		err := call(s.at(n), "es."+store+".read.info", `{"consistency":"local"}`, &info)
		if err == nil && (info.Node != n.Name || info.LastPosition != position || !slices.Contains(info.Members, n.Name)) {
			err = fmt.Errorf("%+v", info)
		}
		return err
	})
}

// TestSleepRollingRestart: a rolling restart costs no request while stores wake and sleep. The
// client of the node that stops waits for its answers, as docs/upgrading.md asks. Others do not.
func TestSleepRollingRestart(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		stores, visited := s.createMany("store", 5, api.StoreOptions{}), s.createMany("visited", 5, api.StoreOptions{})
		for i, n := range s.Nodes {
			judgeBursts := s.keepBursting(stores, connections(slices.Delete(slices.Clone(s.Nodes), i, i+1)))
			judgeVisits := s.keepVisiting(visited, (&traffic{t: t, c: s.Cluster}).connect(i))
			s.restartEach(s.Nodes[i:i+1], func(*testcluster.Node) { s.awaitWakes(n, len(stores)+len(visited)) })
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
	ctx, stop := context.WithCancel(s.t.Context())
	done := make(chan struct{})
	go func() { // ends with ctx
		defer close(done)
		for began := time.Now(); ctx.Err() == nil; {
			all := of[int(time.Since(began)/sleepAfter)%len(of)]
			if all.send(1, 0); !all.await() {
				return
			}
		}
	}()
	return func() {
		s.t.Helper()
		stop()
		<-done
		for i, all := range of {
			all.judge(s.t, s.events(s.Nodes[0], stores[i]), false)
		}
	}
}

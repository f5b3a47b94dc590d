package cluster

import (
	"fmt"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// sleepers extends e2e.Sleepers with the methods that only this package needs.
type sleepers struct{ *e2e.Sleepers }

func newSleepers(t *testing.T, c *testcluster.Cluster) *sleepers {
	return &sleepers{e2e.NewSleepers(t, c)}
}

// sleepTogether runs tests concurrently on one cluster, since they mostly wait. Each test is passed its own name.
func sleepTogether(t *testing.T, c *testcluster.Cluster, tests map[string]func(*sleepers, string)) {
	var wg sync.WaitGroup
	for name, test := range tests {
		wg.Go(func() { t.Run(name, func(t *testing.T) { test(newSleepers(t, c), name) }) })
	}
	wg.Wait()
}

// have checks that each store has the given number of events, with a linearizable read at each node.
func (s *sleepers) have(events int, stores ...string) {
	s.T.Helper()
	for _, store := range stores {
		for _, n := range s.Running() {
			if got := len(s.events(n, store)); got != events {
				s.T.Fatalf("%s has %d events at %s, want %d", store, got, n.Name, events)
			}
		}
	}
}

func (s *sleepers) events(n *testcluster.Node, store string) (all []api.Event) {
	s.T.Helper()
	for e, err := range client.New(s.At(n)).Store(store).ReadAll(e2e.Patiently(s.T), client.ReadOptions{}) {
		if err != nil {
			s.T.Fatalf("%s at %s: %v", store, n.Name, err)
		}
		all = append(all, e)
	}
	return all
}

// awaitWakes waits until at least the given number of replicas have woken at the node since its start.
func (s *sleepers) awaitWakes(n *testcluster.Node, least int) {
	s.T.Helper()
	testcluster.Eventually(s.T, fmt.Sprintf("%d replicas have woken at %s", least, n.Name), func() error {
		if got := s.Metric(n, "wakes_total"); got < least {
			return fmt.Errorf("%d have", got)
		}
		return nil
	})
}

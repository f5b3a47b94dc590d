package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

const sleepAfter = 300 * time.Millisecond

var sleepSoon = []string{"--sleep-after", sleepAfter.String(), "--log-level", "debug"} // it says why one stays awake

// sleepers is a test at a cluster whose stores sleep.
type sleepers struct {
	*testcluster.Cluster
	t       *testing.T
	cl      *client.Client
	conns   map[*testcluster.Node]*nats.Conn
	folders map[string]string // by store
}

func newSleepers(t *testing.T, c *testcluster.Cluster) *sleepers {
	return &sleepers{c, t, c.Client(), map[*testcluster.Node]*nats.Conn{}, map[string]string{}}
}

// sleepTogether runs tests at one cluster, all at once: they mostly wait. Each is given its name.
func sleepTogether(t *testing.T, c *testcluster.Cluster, tests map[string]func(*sleepers, string)) {
	var wg sync.WaitGroup
	for name, test := range tests {
		wg.Go(func() { t.Run(name, func(t *testing.T) { test(newSleepers(t, c), name) }) })
	}
	wg.Wait()
}

func (s *sleepers) must(_ any, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// at returns a connection to the node alone.
func (s *sleepers) at(n *testcluster.Node) *nats.Conn {
	if s.conns[n] == nil {
		s.conns[n] = n.Connect()
	}
	return s.conns[n]
}

func (s *sleepers) running() []*testcluster.Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n *testcluster.Node) bool { return !n.Running() })
}

// create makes a store with one event in the stream s.
func (s *sleepers) create(store string, o api.StoreOptions) *client.Store {
	s.t.Helper()
	s.must(s.cl.CreateStore(patiently(s.t), store, api.ConfigPutRequest{Options: &o}))
	record, err := s.cl.StoreRecord(patiently(s.t), store)
	s.must(record, err)
	s.folders[store] = fmt.Sprintf("%d-%d", record.ID, record.Incarnation)
	s.write(store)
	return s.cl.Store(store)
}

func (s *sleepers) createMany(prefix string, count int, o api.StoreOptions) (stores []string) {
	s.t.Helper()
	for i := range count {
		stores = append(stores, s.create(fmt.Sprint(prefix, "-", i), o).Name())
	}
	return stores
}

// write appends one event to the stream s of each store.
func (s *sleepers) write(stores ...string) {
	s.t.Helper()
	for _, store := range stores {
		s.must(s.cl.Store(store).Append(patiently(s.t), "s", []api.NewEvent{{Type: "T"}}, client.Any))
	}
}

// asks sends a request once, and wants it done.
func (s *sleepers) asks(n *testcluster.Node, subject, payload string) {
	s.t.Helper()
	if err := ask(s.t, s.at(n), &nats.Msg{Subject: "es." + subject, Data: []byte(payload)}); err != nil {
		s.t.Fatalf("%s %s at %s: %v", subject, payload, n.Name, err)
	}
}

// closed waits until no node has a file of the stores open. It asks them nothing.
func (s *sleepers) closed(stores ...string) {
	s.t.Helper()
	testcluster.Eventually(s.t, "the stores are closed", func() error {
		for _, n := range s.running() {
			open := n.OpenStores()
			for _, store := range stores {
				if slices.Contains(open, s.folders[store]) {
					return fmt.Errorf("%s is open at %s", store, n.Name)
				}
			}
		}
		return nil
	})
}

// asleep waits until every node says that the stores sleep, and returns their terms. The replicas
// doze then.
func (s *sleepers) asleep(stores ...string) (terms []uint64) {
	s.t.Helper()
	for _, store := range stores {
		s.closed(store)
		var term uint64
		testcluster.Eventually(s.t, store+" sleeps", func() error {
			for i, n := range s.running() {
				var info api.StoreInfoResponse
				if err := call(s.at(n), "es."+store+".read.info", `{"consistency":"local"}`, &info); err != nil {
					return err
				}
				if !info.Asleep || i > 0 && info.Term != term {
					return fmt.Errorf("%s says %+v", n.Name, info)
				}
				term = info.Term
			}
			return nil
		})
		terms = append(terms, term)
	}
	return terms
}

// sleepThrough does something while the stores are closed, and wants that none of them wakes.
func (s *sleepers) sleepThrough(what string, do func(), stores ...string) {
	s.t.Helper()
	before := s.asleep(stores...)
	s.closed(stores...)
	do()
	if after := s.asleep(stores...); !slices.Equal(before, after) {
		s.t.Errorf("%s: the terms of %v were %v, and are %v", what, stores, before, after)
	}
}

// have wants so many events of each store, in a linearizable read at each node.
func (s *sleepers) have(events int, stores ...string) {
	s.t.Helper()
	for _, store := range stores {
		for _, n := range s.running() {
			if got := len(s.events(n, store)); got != events {
				s.t.Fatalf("%s has %d events at %s, want %d", store, got, n.Name, events)
			}
		}
	}
}

func (s *sleepers) events(n *testcluster.Node, store string) (all []api.Event) {
	s.t.Helper()
	for e, err := range client.New(s.at(n)).Store(store).ReadAll(patiently(s.t), client.ReadOptions{}) {
		if err != nil {
			s.t.Fatalf("%s at %s: %v", store, n.Name, err)
		}
		all = append(all, e)
	}
	return all
}

func (s *sleepers) metric(n *testcluster.Node, name string) int {
	s.t.Helper()
	found := regexp.MustCompile(`(?m)^quorate_` + name + `(?:\{.*\})? (\d+)$`).FindStringSubmatch(metricsOf(s.t, n))
	if found == nil {
		s.t.Fatalf("%s has no metric %s", n.Name, name)
	}
	value, err := strconv.Atoi(found[1])
	s.must(value, err)
	return value
}

// awaitWakes waits until so many replicas have woken at the node since its start.
func (s *sleepers) awaitWakes(n *testcluster.Node, least int) {
	s.t.Helper()
	testcluster.Eventually(s.t, fmt.Sprintf("%d replicas have woken at %s", least, n.Name), func() error {
		if got := s.metric(n, "wakes_total"); got < least {
			return fmt.Errorf("%d have", got)
		}
		return nil
	})
}

// restartEach restarts one node after the other, and calls between when it is ready.
func (s *sleepers) restartEach(nodes []*testcluster.Node, between func(*testcluster.Node)) {
	s.t.Helper()
	for _, n := range nodes {
		if code := n.Stop(); code != 0 {
			s.t.Errorf("%s ended with exit code %d on SIGTERM", n.Name, code)
		}
		n.Start()
		s.WaitReady()
		between(n)
	}
}

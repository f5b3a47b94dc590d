package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// SleepAfter is how long a store is idle until it sleeps, on nodes with the flags SleepSoon.
const SleepAfter = 300 * time.Millisecond

// SleepSoon are the flags of a node whose stores sleep after SleepAfter. The debug log shows why a
// store stays awake.
var SleepSoon = []string{"--sleep-after", SleepAfter.String(), "--log-level", "debug"}

// Sleepers is a test on a cluster whose stores sleep.
type Sleepers struct {
	*testcluster.Cluster
	T       *testing.T
	Cl      *client.Client // a client of all nodes
	Conns   map[*testcluster.Node]*nats.Conn
	Folders map[string]string // each store's folder, by store name
}

// NewSleepers connects a test to a running cluster.
func NewSleepers(t *testing.T, c *testcluster.Cluster) *Sleepers {
	return &Sleepers{c, t, c.Client(), map[*testcluster.Node]*nats.Conn{}, map[string]string{}}
}

// Must ends the test if a call has returned an error.
func (s *Sleepers) Must(_ any, err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

// At returns a connection to this node only.
func (s *Sleepers) At(n *testcluster.Node) *nats.Conn {
	if s.Conns[n] == nil {
		s.Conns[n] = n.Connect()
	}
	return s.Conns[n]
}

// Running returns the nodes that run.
func (s *Sleepers) Running() []*testcluster.Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n *testcluster.Node) bool { return !n.Running() })
}

// Create creates a store with one event in the stream s.
func (s *Sleepers) Create(store string, o api.StoreOptions) *client.Store {
	s.T.Helper()
	s.Must(s.Cl.CreateStore(Patiently(s.T), store, api.ConfigPutRequest{Options: &o}))
	record, err := s.Cl.StoreRecord(Patiently(s.T), store)
	s.Must(record, err)
	s.Folders[store] = fmt.Sprintf("%d-%d", record.ID, record.Incarnation)
	s.Write(store)
	return s.Cl.Store(store)
}

// CreateMany creates the stores prefix-0, prefix-1 and so on, as Create does, and returns their names.
func (s *Sleepers) CreateMany(prefix string, count int, o api.StoreOptions) (stores []string) {
	s.T.Helper()
	for i := range count {
		stores = append(stores, s.Create(fmt.Sprint(prefix, "-", i), o).Name())
	}
	return stores
}

// Write appends one event to the stream s of each store.
func (s *Sleepers) Write(stores ...string) {
	s.T.Helper()
	for _, store := range stores {
		s.Must(s.Cl.Store(store).Append(Patiently(s.T), "s", []api.NewEvent{{Type: "T"}}, client.Any))
	}
}

// Asks sends a request once, and fails the test unless it succeeds.
func (s *Sleepers) Asks(n *testcluster.Node, subject, payload string) {
	s.T.Helper()
	if err := Ask(s.T, s.At(n), &nats.Msg{Subject: "es." + subject, Data: []byte(payload)}); err != nil {
		s.T.Fatalf("%s %s at %s: %v", subject, payload, n.Name, err)
	}
}

// Closed waits until no node has a file of the stores open. It sends no request to the stores.
func (s *Sleepers) Closed(stores ...string) {
	s.T.Helper()
	testcluster.Eventually(s.T, "the stores are closed", func() error {
		for _, n := range s.Running() {
			open := n.OpenStores()
			for _, store := range stores {
				if slices.Contains(open, s.Folders[store]) {
					return fmt.Errorf("%s is open at %s", store, n.Name)
				}
			}
		}
		return nil
	})
}

// Asleep waits until every node reports that the stores sleep, and returns their terms. Afterwards the
// replicas are open for reads only.
func (s *Sleepers) Asleep(stores ...string) (terms []uint64) {
	s.T.Helper()
	for _, store := range stores {
		s.Closed(store)
		var term uint64
		testcluster.Eventually(s.T, store+" sleeps", func() error {
			for i, n := range s.Running() {
				var info api.StoreInfoResponse
				if err := Call(s.At(n), "es."+store+".read.info", `{"consistency":"local"}`, &info); err != nil {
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

// SleepThrough calls do while the stores are closed, and checks that none of them wakes.
func (s *Sleepers) SleepThrough(what string, do func(), stores ...string) {
	s.T.Helper()
	before := s.Asleep(stores...)
	s.Closed(stores...)
	do()
	if after := s.Asleep(stores...); !slices.Equal(before, after) {
		s.T.Errorf("%s: the terms of %v were %v, and are %v", what, stores, before, after)
	}
}

// Metric returns the node's value of a metric, named without the prefix quorate_.
func (s *Sleepers) Metric(n *testcluster.Node, name string) int {
	s.T.Helper()
	found := regexp.MustCompile(`(?m)^quorate_` + name + `(?:\{.*\})? (\d+)$`).FindStringSubmatch(MetricsOf(s.T, n))
	if found == nil {
		s.T.Fatalf("%s has no metric %s", n.Name, name)
	}
	value, err := strconv.Atoi(found[1])
	s.Must(value, err)
	return value
}

// RestartEach restarts one node after the other, and calls between when each is ready.
func (s *Sleepers) RestartEach(nodes []*testcluster.Node, between func(*testcluster.Node)) {
	s.T.Helper()
	for _, n := range nodes {
		if code := n.Stop(); code != 0 {
			s.T.Errorf("%s ended with exit code %d on SIGTERM", n.Name, code)
		}
		n.Start()
		s.WaitReady()
		between(n)
	}
}

// UpgradeAtOnce stops all nodes, and starts them with the present build. Such an upgrade may skip a release.
func (s *Sleepers) UpgradeAtOnce() {
	s.T.Helper()
	for _, n := range s.Nodes {
		n.Stop()
	}
	s.Use(testcluster.Binary(s.T))
	s.StartAll()
	s.Cl = s.Client()
}

// Prints runs a command, and checks its exit code and that it prints the texts. A run of spaces counts as one.
func (s *Sleepers) Prints(args string, code int, texts ...string) {
	s.T.Helper()
	out, errs, got := s.Run(s.T, "", strings.Fields(args)...)
	all := strings.Join(strings.Fields(out+errs), " ")
	if got != code || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(all, text) }) {
		s.T.Fatalf("%s: exit code %d, want %d and %q\n%s%s", args, got, code, texts, out, errs)
	}
}

// WithFollower creates a store whose subscription crm follows erasures.
func (s *Sleepers) WithFollower(store string) *client.Store {
	st := s.Create(store, api.StoreOptions{})
	s.Must(st.Subscription("crm").Create(Patiently(s.T), api.SubscriptionConfig{}))
	s.Must(st.AckErased(Patiently(s.T), "crm", api.ErasedAckRequest{}))
	return st
}

// FailTwoOfThree appends three events for the subscription mail. One fails, one fails and is postponed as a
// webhook feed would do, and one is postponed without an attempt.
func (s *Sleepers) FailTwoOfThree(st *client.Store) {
	s.T.Helper()
	ctx, mail := Patiently(s.T), st.Subscription("mail")
	s.Must(mail.Create(ctx, api.SubscriptionConfig{After: 1}))
	s.Must(st.Append(ctx, "mails", []api.NewEvent{{Type: "T"}, {Type: "T"}, {Type: "T"}}, client.Any))
	s.Must(mail.Fetch(ctx, 3, time.Second))
	s.Must(mail.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{2}}))
	s.Must(mail.Fetch(ctx, 1, time.Second))
	s.Must(mail.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{2, 4}, LaterMS: api.Delays{0}}))
	s.Must(mail.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{3}}))
}

// ZoneOf puts n1, n4, … into zone a, n2, n5, … into b, and the others into c.
func ZoneOf(i int) string { return string(rune('a' + i%3)) }

// Info returns the cluster's description of itself.
func (s *Sleepers) Info() *api.ClusterInfoResponse {
	s.T.Helper()
	info, err := s.Cl.ClusterInfo(Patiently(s.T))
	s.Must(info, err)
	return info
}

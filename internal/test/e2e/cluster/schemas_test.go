package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// atLeast is a schema whose events of the type N are integers from the given one on.
func atLeast(n int64) api.SchemaPutRequest {
	return api.SchemaPutRequest{
		Stores: []string{"t-*"}, Force: true,
		Schema: fmt.Appendf(nil, `{"properties":{"N":{"type":"integer","minimum":%d}}}`, n),
	}
}

// schemaLedger has writers that append numbers around a minimum that rises, and retry until they have a verdict.
type schemaLedger struct {
	s                *sleepers
	asked, inForce   atomic.Int64 // the minimum of the last put that has begun, and of the last that has returned
	written, refused atomic.Int64
	stop             func()
	mu               sync.Mutex
	accepted         map[string]bool // by event id
}

var ledgerStores = []string{"t-a", "t-b", "t-c"}

func startSchemaLedger(t *testing.T, s *sleepers) *schemaLedger {
	l := &schemaLedger{s: s, accepted: map[string]bool{}}
	l.inForce.Store(-10)
	for _, store := range ledgerStores {
		s.Create(store, api.StoreOptions{})
	}
	clients := e2e.Clients(s.Cluster, 6)
	l.stop = e2e.Background(t, func(ctx context.Context) {
		var writers sync.WaitGroup
		for w, cl := range clients {
			writers.Go(func() { l.write(ctx, t, w, cl.Store(ledgerStores[w%len(ledgerStores)])) })
		}
		writers.Wait()
	})
	return l
}

func (l *schemaLedger) write(ctx context.Context, t *testing.T, writer int, store *client.Store) {
	random := rand.New(rand.NewPCG(uint64(writer), 0))
	for i := 0; ctx.Err() == nil; i++ {
		least := l.inForce.Load()
		id, n := fmt.Sprint(writer, "-", i), l.asked.Load()-2+random.Int64N(4)
		events := []api.NewEvent{{ID: id + "-first", Type: "Other"}, {ID: id, Type: "N", Data: fmt.Append(nil, n)}}
		try := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 4*testcluster.Patience)
			defer cancel()
			_, err := store.Append(ctx, "s", events, api.ExpectAny)
			return err
		}
		err := try()
		switch isRefused := errors.Is(err, api.ErrSchemaViolation); {
		case err == nil && n < least, isRefused && n >= l.asked.Load(), err != nil && !isRefused:
			t.Errorf("%d at a minimum from %d to %d: %v", n, least, l.asked.Load(), err)
			return
		case isRefused:
			l.refused.Add(1)
		default:
			l.written.Add(1)
		}
		l.mu.Lock()
		l.accepted[id], l.accepted[id+"-first"] = err == nil, err == nil
		l.mu.Unlock()
		time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond) // it paces the writer
		if err != nil {
			continue
		}
		if err := try(); err != nil { // as if the reply had been lost
			t.Errorf("the retry of %s: %v", id, err)
		}
	}
}

// raise sets the next minimum, and calls during while it does.
func (l *schemaLedger) raise(during func()) {
	next, done := l.asked.Add(1), make(chan error, 1)
	go func() { // ends with its request
		_, err := l.s.Cl.PutSchema(e2e.Patiently(l.s.T), "numbers", atLeast(next))
		done <- err
	}()
	during()
	l.s.Must(nil, <-done)
	l.inForce.Store(next)
}

func (l *schemaLedger) await(count *atomic.Int64) {
	want := count.Load() + 10
	testcluster.Eventually(l.s.T, "the writers continue", func() error {
		if n := count.Load(); n < want {
			return fmt.Errorf("%d of %d", n, want)
		}
		return nil
	})
}

func (l *schemaLedger) check() {
	l.stop()
	for _, store := range ledgerStores {
		for e, err := range l.s.Cl.Store(store).ReadAll(e2e.Patiently(l.s.T), client.ReadOptions{}) {
			if l.s.Must(nil, err); !l.accepted[e.ID] && e.Position > 1 { // Create has written the first
				l.s.T.Errorf("%s has %s, which was refused, or is there twice", store, e.ID)
			}
			delete(l.accepted, e.ID)
		}
	}
	for id, accepted := range l.accepted {
		if accepted {
			l.s.T.Errorf("%s is lost", id)
		}
	}
}

func (l *schemaLedger) throughKills(rounds int) {
	for round := range rounds {
		victim := l.s.Nodes[round%len(l.s.Nodes)]
		e2e.Lead(l.s.T, l.s.Cluster, l.s.Cl, ledgerStores[round%len(ledgerStores)], victim.Name)
		if round%2 == 0 {
			e2e.Lead(l.s.T, l.s.Cluster, l.s.Cl, api.ConfigStore, victim.Name)
		}
		l.raise(func() {
			time.Sleep(time.Duration(round) * time.Millisecond) // each round kills at another moment of the change
			victim.Kill()
		})
		l.await(&l.refused)
		l.raise(func() {})
		l.raise(victim.Start)
		l.s.WaitReady()
		l.await(&l.written)
	}
}

// TestSchemasThroughKills: a schema changes while leaders die and clients retry.
func TestSchemasThroughKills(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		l := startSchemaLedger(t, newSleepers(t, testcluster.Start(t, 3)))
		l.throughKills(12)
		l.check()
	})
}

// TestSchemasThroughAnUpgrade: no schema can be set while a node could not check it. The same writers then see schemas
// change while leaders die.
func TestSchemasThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c := testcluster.New(t, 3)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	l := startSchemaLedger(t, s)
	c.Use(testcluster.Binary(t))
	s.RestartEach(c.Nodes, func(n *testcluster.Node) {
		for _, at := range c.Nodes {
			if _, err := client.New(at.Connect()).PutSchema(e2e.Patiently(t), "numbers", atLeast(0)); !errors.Is(err,
				api.ErrFeature) {
				t.Errorf("at %s, after the upgrade of %s: %v", at.Name, n.Name, err)
			}
		}
		l.await(&l.written)
	})
	testcluster.Eventually(t, "the upgrade is finished", func() error {
		_, err := s.Cl.FinishUpgrade(e2e.Patiently(t), api.FinishUpgradeRequest{})
		return err
	})
	l.throughKills(3)
	l.check()
}

// TestASchemaReachesSleepersAndAbsentNodes: a put wakes no store, and a node that has missed it accepts nothing
// unchecked when it is back, even for a store that needs no other node.
func TestASchemaReachesSleepersAndAbsentNodes(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		away := s.Nodes[2]
		s.Create("t-asleep", api.StoreOptions{})
		s.Create("t-alone", api.StoreOptions{Nodes: "n3"})
		s.SleepThrough("a put", func() { s.Must(s.Cl.PutSchema(e2e.Patiently(t), "numbers", atLeast(1))) }, "t-asleep")
		s.Create("t-later", api.StoreOptions{})
		refuses := func(cl *client.Client, store string, n int) {
			t.Helper()
			if _, err := cl.Store(store).Append(e2e.Patiently(t), "s",
				[]api.NewEvent{{Type: "N", Data: fmt.Append(nil, n)}}, api.ExpectAny); !errors.Is(err,
				api.ErrSchemaViolation) {
				t.Errorf("%s with %d: %v", store, n, err)
			}
		}
		refuses(s.Cl, "t-asleep", 0)
		refuses(s.Cl, "t-later", 0)

		cl, there := client.New(s.Nodes[0].Connect()), client.New(away.Connect())
		away.Kill()
		res, err := cl.PutSchema(e2e.Patiently(t), "numbers", atLeast(2))
		if s.Must(res, err); res.Warning == "" {
			t.Error("the reply does not name the node that it has not reached")
		}
		var writer sync.WaitGroup
		writer.Go(func() { refuses(there, "t-alone", 1) })
		away.Start()
		writer.Wait()
	})
}

// TestANodeThatLacksASchemaRefusesAppends: it returns and hears of the schema, which cannot reach it.
func TestANodeThatLacksASchemaRefusesAppends(t *testing.T) {
	t.Parallel()
	c, cl := startStuck(t)
	c.Nodes[0].Kill()
	put := atLeast(1)
	put.Stores = []string{"s"}
	e2e.Succeeds(t)(cl.PutSchema(e2e.Patiently(t), "numbers", put))
	c.Nodes[0].Start()
	nc := c.Nodes[1].Connect()
	testcluster.Eventually(t, "the node says what it lacks", func() error {
		_, err := e2e.Request[api.AppendResponse](t, nc, "es.s.write.append.a", `{"events":[{"type":"N","data":0}]}`)
		if err == nil {
			t.Fatal("an event that does not fit is written")
		} else if !strings.Contains(err.Description, "a change of a schema has not reached it") {
			return err
		}
		return nil
	})
}

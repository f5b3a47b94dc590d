package overview

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/api"
)

// company is a group of nodes that watch one another, without the layers below and above this package.
type company struct {
	t      *testing.T
	events chan api.AlertEvent
	ready  chan struct{} // closed when all have been started
	*shelf

	mu      sync.Mutex // guards what follows
	nodes   []api.NodeInfo
	all     map[string]*Service
	leader  string // leader of the store config; empty for none
	term    uint64
	changed chan struct{} // closed and replaced when leader changes
	facts   map[string]Facts
	onEvent func(api.AlertEvent) // called before other nodes receive the event
}

func newCompany(t *testing.T, names ...string) *company {
	return newCompanyOf(t, newShelf(0), names...)
}

func newCompanyOf(t *testing.T, stores *shelf, names ...string) *company {
	c := &company{
		t: t, shelf: stores, events: make(chan api.AlertEvent, 100), ready: make(chan struct{}),
		all: map[string]*Service{}, changed: make(chan struct{}), facts: map[string]Facts{}, leader: names[0], term: 1,
	}
	for _, name := range names {
		c.nodes = append(c.nodes, api.NodeInfo{Name: name, ServerID: name, Up: true})
		c.all[name] = New()
	}
	for name, s := range c.all {
		c.start(name, s)
	}
	close(c.ready)
	return c
}

func (c *company) start(name string, s *Service) {
	yesterday := time.Now().Add(-24 * time.Hour)
	s.Start(c.into(Config{
		Self: name, Server: name, Nodes: c.members, Config: c.config, Moved: c.moved,
		Ask: func(ctx context.Context, to, what string, question []byte) ([]byte, error) {
			return c.ask(ctx, name, to, what, question)
		},
		Facts: func() Facts { c.mu.Lock(); defer c.mu.Unlock(); return c.facts[name] },
		Survey: func(context.Context) []api.StoreLeader {
			return []api.StoreLeader{{Store: api.ConfigStore, Since: yesterday}}
		},
		Publish: func(_ []string, event any) { c.publish(name, event) },
		Move:    func(context.Context, api.Move) error { return nil },
		Settings: func() api.ClusterSettings {
			return api.ClusterSettings{Thresholds: map[string]float64{
				api.AlertFull: 0.001, api.AlertNodeLost: 3600, api.AlertNoLeader: 3600,
			}}
		},
	}))
	c.t.Cleanup(s.Close)
}

// restart restarts a node with empty memory and the disk of that server id. The node named by next then leads
// the config store.
func (c *company) restart(name, serverID, next string) {
	c.all[name].Close()
	s := New()
	c.mu.Lock()
	c.all[name] = s
	i := slices.IndexFunc(c.nodes, func(n api.NodeInfo) bool { return n.Name == name })
	c.nodes[i].Up, c.nodes[i].ServerID = true, serverID
	c.mu.Unlock()
	c.kill("", next)
	c.start(name, s)
}

func (c *company) members() []api.NodeInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

func (c *company) config() (string, uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leader, c.term
}

func (c *company) moved(ctx context.Context, leader string) {
	for {
		c.mu.Lock()
		now, changed := c.leader, c.changed
		c.mu.Unlock()
		if now != leader {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (c *company) isUp(name string) bool {
	return slices.ContainsFunc(c.members(), func(n api.NodeInfo) bool { return n.Name == name && n.Up })
}

func (c *company) ask(ctx context.Context, from, to, what string, question []byte) ([]byte, error) {
	<-c.ready
	to = nodeOf(to)
	c.mu.Lock()
	s := c.all[to]
	c.mu.Unlock()
	if !c.isUp(from) || !c.isUp(to) || what != AskHoldings && !s.started.Load() {
		return nil, errors.New("it is dead")
	}
	answer, err := s.Answer(ctx, what, question)
	if err != nil {
		return nil, err
	}
	if !c.isUp(to) {
		return nil, errors.New("it has died")
	}
	return api.Marshal(answer)
}

func (c *company) publish(by string, event any) {
	if e, ok := event.(*api.LeadershipEvent); ok && e.Store != api.ConfigStore {
		c.with(func() { c.told = append(c.told, e.StoreLeader) })
	}
	e, ok := event.(*api.AlertEvent)
	if !ok || !c.isUp(by) {
		return
	}
	c.mu.Lock()
	then := c.onEvent
	c.onEvent = nil
	c.mu.Unlock()
	if then != nil {
		then(*e)
	}
	c.events <- *e
}

// kill stops a node and makes next the leader of the config store. If next is empty, that store has no
// leader.
func (c *company) kill(name, next string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.nodes {
		if c.nodes[i].Name == name {
			c.nodes[i].Up = false
		}
	}
	c.leader, c.term = next, c.term+1
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *company) tell(name string, f Facts) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.facts[name] = f
}

func (c *company) await(state, kind string) api.AlertEvent {
	c.t.Helper()
	select {
	case e := <-c.events:
		if e.State != state || e.Kind != kind {
			c.t.Fatalf("%s %s is told, wanted %s %s", e.Kind, e.State, kind, state)
		}
		return e
	case <-time.After(time.Minute):
		c.t.Fatalf("%s is not %s", kind, state)
		return api.AlertEvent{}
	}
}

// TestTheOneThatWatchesDies: the watching node dies just as clients receive an alert. The next watcher does
// not raise the alert again, and clears it when its cause is gone.
func TestTheOneThatWatchesDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, "n1", "n2", "n3")
		c.onEvent = func(api.AlertEvent) { c.kill("n1", "n2") }
		c.tell("n3", Facts{Full: true})
		raised := c.await("raised", api.AlertFull)
		c.tell("n3", Facts{Damaged: nil, Copying: 1})
		if cleared := c.await("cleared", api.AlertFull); cleared.By != "n2" || !cleared.Since.Equal(raised.Since) {
			t.Errorf("raised %+v, cleared %+v", raised, cleared)
		}
	})
}

// TestNobodyWatches: without a leader of config, each node detects problems on its own, and one of them
// publishes the alerts.
func TestNobodyWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, "n1", "n2", "n3", "n4", "n5")
		c.tell("n5", Facts{Full: true})
		c.await("raised", api.AlertFull)
		for _, name := range []string{"n1", "n2", "n3"} {
			c.kill(name, "")
		}
		if e := c.await("raised", api.AlertNoLeader); e.By != "n4" || e.Subject != api.ConfigStore {
			t.Errorf("raised %+v", e)
		}
		for _, name := range []string{"n4", "n5"} {
			for {
				node := c.all[name]
				other := node.other.Next()
				if now := node.Alerts(); now.By == "" && len(now.Alerts) == 2 {
					break
				}
				await(t.Context(), other, time.Minute)
				if t.Context().Err() != nil {
					t.Fatalf("%s has %+v", name, node.Alerts())
				}
			}
		}
		c.all["n5"].Leads(Claim{Store: api.ConfigStore, Term: 100})
		c.kill("", "n5") // no node dies, and n5 leads
		if e := c.await("cleared", api.AlertNoLeader); e.By != "n5" {
			t.Errorf("cleared %+v", e)
		}
		c.tell("n5", Facts{})
		c.await("cleared", api.AlertFull)
	})
}

// TestWhatWasToldAloneGoesOn: the node that watches after an outage has only just started. It neither forgets
// nor repeats the alerts that another node published meanwhile.
func TestWhatWasToldAloneGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompany(t, "n1", "n2", "n3")
		c.kill("n1", "")
		c.kill("n3", "")
		c.await("raised", api.AlertNoLeader)
		c.tell("n2", Facts{Full: true})
		raised := c.await("raised", api.AlertFull)
		restarted := c.all["n3"]
		c.mu.Lock()
		c.nodes[2].Up = true
		c.mu.Unlock()
		restarted.Leads(Claim{Store: api.ConfigStore, Term: 100})
		restarted.mu.Lock()
		restarted.alarms = alarms{}
		c.kill("", "n3") // no node dies, and n3 leads
		restarted.mu.Unlock()
		c.await("cleared", api.AlertNoLeader)
		c.tell("n2", Facts{Copying: 1})
		if e := c.await("cleared", api.AlertFull); e.By != "n3" || !e.Since.Equal(raised.Since) {
			t.Errorf("raised %+v, cleared %+v", raised, e)
		}
	})
}

// A node is restarted during an alert. It then either watches at once, or publishes alerts while no node
// watches. It knows neither the alerts nor how old their causes are.
func TestARestartRaisesNoAlertTwice(t *testing.T) {
	for _, next := range []string{"n1", ""} {
		stores := newShelf(2, three...)
		among(t, stores, three, func(t *testing.T, c *company) {
			c.tell("n1", Facts{Full: true})
			c.with(func() { c.waiting["n2"] = []string{"s00000"} })
			c.mu.Lock()
			c.nodes[2].Seen = time.Now().Add(-2 * time.Hour)
			c.mu.Unlock()
			c.kill("n3", "n1")
			time.Sleep(time.Minute)
			c.mu.Lock()
			c.nodes[2].Seen = time.Time{} // as seen by a node that has not heard from this one since it started
			c.mu.Unlock()
			open := make(map[string]int)
			count := func() (events int) {
				for settle(); len(c.events) > 0; events++ {
					e := <-c.events
					open[e.Kind] += map[string]int{"raised": 1, "cleared": -1}[e.State]
				}
				return events
			}
			count()
			if open[api.AlertNodeLost] != 1 || open[api.AlertFull] != 1 {
				t.Fatalf("raised: %v", open)
			}
			if next != "" {
				time.Sleep(2 * time.Hour)
				count()
				if open[api.AlertNoLeader] != 1 {
					t.Fatalf("raised: %v", open)
				}
			}
			c.restart("n1", "n1", next)
			time.Sleep(time.Minute)
			if events := count(); next != "" && events > 0 || open[api.AlertNodeLost] != 1 || open[api.AlertFull] != 1 {
				t.Errorf("%q watches: %d more events; raised: %v", next, events, open)
			}
			c.tell("n1", Facts{})
			c.with(func() { c.waiting["n2"], c.asleep["n2"] = nil, []string{"s00000"} })
			c.all["n1"].Leads(Claim{Store: api.ConfigStore, Term: 100})
			c.restart("n3", "n3", "n1")
			count()
			for kind, n := range open {
				if n != 0 {
					t.Errorf("%q watches: %s is raised %d times more than cleared", next, kind, n)
				}
			}
		})
	}
}

// TestAStoreMadeAnewHasNotMoved: dropping and recreating stores in a loop makes leaders come and go, but
// raises no alert.
func TestAStoreMadeAnewHasNotMoved(t *testing.T) {
	nodes := []api.NodeInfo{{Name: "n1", Up: true}, {Name: "n2", Up: true}}
	for name, row := range map[string]struct {
		recreated, dropped bool
		moves              int
	}{
		"one store":             {false, false, 7},
		"another one each time": {true, false, 1},
		"dropped in between":    {true, true, 0},
	} {
		s, w, stores := New(), newWatcher(), newShelf(0)
		s.cfg = stores.into(Config{
			Now: time.Now, Nodes: func() []api.NodeInfo { return nodes }, Publish: func([]string, any) {},
		})
		s.table.begin(1)
		w.nodes["n1"], w.nodes["n2"] = &watched{}, &watched{}
		for i := range 8 {
			r := api.StoreRecord{Store: "orders", Incarnation: 1, Members: []string{"n1~a", "n2~b"}}
			if row.recreated {
				r.Incarnation = uint64(i + 1)
			}
			claim := map[string]Claim{"orders": {
				Store: "orders", Incarnation: r.Incarnation, Term: uint64(i + 1), Previous: "n1",
			}}
			w.nodes["n1"].leads, w.nodes["n2"].leads = nil, claim
			if i%2 == 0 {
				w.nodes["n1"].leads, w.nodes["n2"].leads = claim, nil
			}
			stores.records = []api.StoreRecord{r}
			s.touchAll(w)
			s.merge(w)
			if row.dropped {
				stores.records = nil
				s.touchAll(w)
				s.merge(w)
			}
		}
		if got := len(w.moved["orders"].times); got != row.moves {
			t.Errorf("%s: %d moves, want %d", name, got, row.moves)
		}
	}
}

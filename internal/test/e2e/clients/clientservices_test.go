package clients

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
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

// serviceScenarios try what a service needs of its client.
var serviceScenarios = map[string]func(*service){
	"decisions": (*service).decisions, "conflicts": (*service).conflicts, "verdicts": (*service).verdicts,
	"late": (*service).lateAcks, "tenants": (*service).tenants, "traces": (*service).traces,
	"unacked": (*service).unacked, "order": (*service).order,
}

// service is one scenario with one client.
type service struct {
	*testing.T
	g     *e2e.Guarded
	q     *driverCall
	name  string // of its store, with which the names of its tenants begin
	store *client.Store
	urls  []string
	token string
}

func newService(t *testing.T, g *e2e.Guarded, d *driver, scenario string, urls []string, token string) *service {
	s := &service{T: t, g: g, name: "orders-" + scenario + "-" + d.name, urls: urls, token: token}
	s.q, s.store = d.connect(t, urls, obj{"token": token}), s.create(s.name)
	return s
}

func (s *service) ok(_ any, err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// create creates a store with an event of each type.
func (s *service) create(store string, types ...string) *client.Store {
	s.Helper()
	s.ok(s.g.Admin.CreateStore(s.Context(), store, api.ConfigPutRequest{}))
	s.add(store, "s", types...)
	return s.g.Admin.Store(store)
}

// add appends events that have the stream's name as a tag, and 300 as their data.
func (s *service) add(store, stream string, types ...string) {
	s.Helper()
	var events []api.NewEvent
	for _, name := range types {
		events = append(events, api.NewEvent{Type: name, Data: []byte("300"), Tags: []string{stream}})
	}
	if events != nil {
		s.ok(s.g.Admin.Store(store).Append(s.Context(), stream, events, client.Any))
	}
}

func (s *service) recreate(types ...string) {
	s.Helper()
	s.ok(s.g.Admin.DeleteStore(s.Context(), s.name, api.ConfigDeleteRequest{}))
	s.create(s.name, types...)
}

// settles waits until the subscription "work" has the cursor and so many parked events.
func (s *service) settles(store string, cursor, parked uint64) {
	s.Helper()
	testcluster.Eventually(s.T, "the events of "+store+" are settled", func() error {
		res, err := s.g.Admin.Store(store).Subscription("work").Info(s.Context())
		if err == nil && fmt.Sprint(res.Cursor, res.Parked, res.Postponed) != fmt.Sprint(cursor, parked, 0) {
			err = fmt.Errorf("%+v", res)
		}
		return err
	})
}

type driverDecided struct {
	State    int
	Position uint64
}

func (c *driverCall) decided(t *testing.T) (d driverDecided) {
	t.Helper()
	e2e.Succeeds(t)(nil, json.Unmarshal(c.succeeds(t).end.Result, &d))
	return d
}

func (s *service) decide(op, stream string, more obj) *driverCall {
	fields := obj{"store": s.name, "stream": stream, "most": 1 << 20}
	maps.Copy(fields, more)
	return s.q.start(op, fields)
}

func (s *service) decisions() {
	t := s.T
	mustEqual(t, "a new stream", s.decide("update", "a", nil).decided(t), driverDecided{1, 1})
	mustEqual(t, "no events", s.decide("update", "a", obj{"most": 1}).decided(t), driverDecided{1, 1})
	mustEqual(t, "a command", s.decide("update", "a", obj{"id": "once"}).decided(t), driverDecided{2, 2})
	s.decide("update", "a", obj{"id": "once"}).fails(t, 409, "event_id_conflict")
	mustEqual(t, "a query", s.decide("decide", "a", nil).decided(t).State, 2)
	e2e.WantStored(t, s.store, "a Counted 0", "a Counted 1", "a Counted 2")

	s.add(s.name, "long", slices.Repeat([]string{"A"}, 3100)...)
	mustEqual(t, "pages of a stream", s.decide("update", "long", nil).decided(t).State, 3101)
	mustEqual(t, "pages of a query", s.decide("decide", "long", nil).decided(t).State, 3101)
	s.ok(s.store.TruncateStream(s.Context(), "a", api.TruncateStreamRequest{Before: 3}))
	mustEqual(t, "a stream whose events are gone", s.decide("update", "a", nil).decided(t).State, 1)
}

// conflicts changes the store between a decision's read and its append.
func (s *service) conflicts() {
	t := s.T
	disturbed := func(op, stream string, attempts int, disturb func()) *driverCall {
		s.add(s.name, stream, "A", "A")
		call := s.decide(op, stream, obj{"hold": true, "attempts": attempts}).reaches(t, 2)
		disturb()
		return call.release(t)
	}
	for op, conflict := range map[string]string{"update": "wrong_expected_version", "decide": "condition_failed"} {
		call := disturbed(op, op, 2, func() { s.add(s.name, op, "A") })
		mustEqual(t, "the states of "+op, call.succeeds(t).positions(), []uint64{2, 3})
		call = disturbed(op, op+"-2", 2, func() { s.add(s.name, "other", "A") })
		mustEqual(t, "the states of "+op+" beside another stream", call.succeeds(t).positions(), []uint64{2})
		disturbed(op, op+"-3", 1, func() { s.add(s.name, op+"-3", "A") }).fails(t, 409, conflict)
	}
	call := disturbed("update", "deleted", 2, func() {
		s.ok(s.store.DeleteStream(s.Context(), "deleted", api.DeleteStreamRequest{}))
		s.add(s.name, "deleted", "A")
	})
	mustEqual(t, "the states of a deleted stream", call.succeeds(t).positions(), []uint64{2, 1})
	call = disturbed("update", "gone", 2, func() {
		s.ok(s.store.DeleteStream(s.Context(), "gone", api.DeleteStreamRequest{}))
	})
	mustEqual(t, "the states of a stream that stays deleted", call.succeeds(t).positions(), []uint64{2, 0})
	call = disturbed("update", "s", 2, func() { s.recreate("A") })
	mustEqual(t, "the states in a recreated store", call.succeeds(t).positions(), []uint64{2, 1})
	// The stream has the expected version again, and no event is after the position.
	call = disturbed("update", "t", 2, func() { s.recreate(); s.add(s.name, "t", "A", "A") })
	mustEqual(t, "the states in a store that looks the same", call.succeeds(t).positions(), []uint64{2, 2})
	call = disturbed("decide", "u", 2, func() { s.recreate() })
	if !s.q.d.overHTTP() { // a Decision has one initial state, so it cannot start again
		call.fails(t, 409, "position_unknown")
		return
	}
	s.decide("update", "late", obj{"incarnation": 1}).fails(t, 409, "position_unknown")
	s.decide("update", "late", obj{"incarnation": 1, "most": 0}).fails(t, 409, "position_unknown")
	mustEqual(t, "the states of a query in a recreated store", call.succeeds(t).positions(), []uint64{2, 0})
	s.ok(s.store.Append(s.Context(), "erased", []api.NewEvent{{Type: "A", Tags: []string{"v"}}}, client.Any))
	call = s.decide("decide", "v", obj{"hold": true}).reaches(t, 1)
	s.ok(s.store.EraseStream(s.Context(), "erased", api.EraseRequest{}))
	s.add(s.name, "v", "A")
	mustEqual(t, "the states around an erasure", call.release(t).succeeds(t).positions(), []uint64{1, 1})
}

func (s *service) verdicts() {
	t := s.T
	s.add(s.name, "s", "Later", "Parks", "Skipped", "A")
	s.ok(s.store.Subscription("work").Create(s.Context(), api.SubscriptionConfig{Ordered: true}))
	query := obj{"items": []obj{{"types": []string{"Later", "Parks", "A"}}}}
	call := s.q.start("consume", obj{"store": s.name, "subscription": "work", "create": obj{"query": query}})
	due := call.gets(t, "the postponed event", func(e driverEvent) bool { return !e.Due.IsZero() })
	if delay := due.Due.Sub(due.Time); delay < 300*time.Millisecond || delay > time.Minute || due.Store != s.name {
		t.Errorf("the event of %s is postponed by %v", due.Store, delay)
	}
	s.settles(s.name, 4, 1)
	call.stop(t)
	mustEqual(t, "deliveries", slices.Sorted(slices.Values(call.positions())), []uint64{1, 1, 2, 4})
	parked, err := s.store.Subscription("work").ParkedPage(s.Context(), 0, 1)
	s.ok(nil, err)
	mustEqual(t, "the reason", parked.Events[0].Reason, "no use")
	info, err := s.store.Subscription("work").Info(s.Context())
	s.ok(nil, err)
	mustEqual(t, "a setting that the consumer lacks", info.Config.Ordered, false)
}

// order fails an event of a subscription with one event in flight. No other may pass it.
func (s *service) order() {
	s.add(s.name, "s", "Fails", "A")
	s.add(s.name, "t", "Last")
	for name, erasures := range map[string]bool{"plain": false, "erasures": true} {
		s.ok(s.store.Subscription(name).Create(s.Context(), api.SubscriptionConfig{MaxInFlight: 1}))
		call := s.q.start("consume", obj{"store": s.name, "subscription": name, "erasures": erasures, "failures": 1})
		mustEqual(s.T, name, call.succeeds(s.T).positions(), []uint64{1, 1, 2, 3})
	}
}

// unacked stops a consumer in the middle of a fetch whose events do not come again.
func (s *service) unacked() {
	if !s.q.d.overHTTP() { // a program in Go leaves the loop by itself
		return
	}
	s.add(s.name, "s", "Last", "A", "A")
	for name, erasures := range map[string]bool{"plain": false, "erasures": true} {
		s.ok(s.store.Subscription(name).Create(s.Context(), api.SubscriptionConfig{Ack: api.AckNone}))
		call := s.q.start("consume", obj{"store": s.name, "subscription": name, "erasures": erasures})
		mustEqual(s.T, name, call.succeeds(s.T).positions(), []uint64{1, 2, 3})
	}
}

// lateAcks replaces the store while its first event is being handled. The ack must not settle the new store's.
func (s *service) lateAcks() {
	t, backup := s.T, filepath.Join(s.TempDir(), "backup")
	quorate := func(verb string) {
		if _, said, code := s.g.Run(t, "", verb, s.name, backup, "--creds", e2e.CredsOf(t, s.g.Boss)); code != 0 {
			t.Fatal(said)
		}
	}
	subscribe := func() {
		s.ok(s.store.Subscription("work").Create(s.Context(), api.SubscriptionConfig{AckWaitMS: 3600_000}))
	}
	subscribe()
	quorate("backup")
	for _, replace := range []func(){
		func() { s.recreate(); subscribe() },
		func() {
			s.ok(s.g.Admin.DeleteStore(s.Context(), s.name, api.ConfigDeleteRequest{}))
			quorate("restore")
		},
	} {
		s.recreate("Waits", "Last")
		subscribe()
		call := s.q.start("consume", obj{"store": s.name, "subscription": "work", "hold": true}).reaches(t, 1)
		replace()
		s.add(s.name, "s", "New", "Last")
		if call.release(t).succeeds(t); !s.q.d.overHTTP() { // its loop has not waited, and has ended
			call = s.q.start("consume", obj{"store": s.name, "subscription": "work"})
		}
		call.gets(t, "the new store's event", func(e driverEvent) bool { return e.Type == "New" })
		call.succeeds(t)
	}
}

// tenants: one that fails, hangs, or is deleted holds up no other, and erasures reach the handler.
func (s *service) tenants() {
	t := s.T
	tenant := func(name string, types ...string) string { return s.create(s.name+"-"+name, types...).Name() }
	failing, slow, deleted := tenant("failing", "Fails", "Fails"), tenant("slow", "Waits"), tenant("deleted", "A")
	call := s.q.start("consume", obj{
		"store": s.name + "-*", "subscription": "work", "erasures": true, "failures": 1 << 20, "hold": true,
		"create": obj{"ack_wait_ms": 3600_000, "max_attempts": 2, "backoff_ms": 50},
	})
	gets := func(store, kind string) driverEvent {
		t.Helper()
		return call.gets(t, kind+" of "+store, func(e driverEvent) bool { return e.Store == store && e.Type == kind })
	}
	gets(slow, "Waits")
	if s.q.d.overHTTP() { // in Go, a message's position tells them apart
		s.settles(tenant("posing", api.DroppedType), 1, 1)
	}
	s.settles(deleted, 1, 0)
	s.ok(s.g.Admin.DeleteStore(s.Context(), deleted, api.ConfigDeleteRequest{}))
	leaving := tenant("leaving", "A")
	s.settles(leaving, 1, 0)
	s.ok(s.g.Admin.Store(leaving).EraseStream(s.Context(), "s", api.EraseRequest{}))
	mustEqual(t, "the erased stream", gets(leaving, api.ErasedType).Stream,
		fmt.Sprintf("%x", [32]byte(api.StreamHash("s"))))
	s.ok(s.g.Admin.EraseStore(s.Context(), leaving, api.StoreEraseRequest{}))
	mustEqual(t, "the position of a notice", gets(leaving, api.DroppedType).Position, 0)
	testcluster.Eventually(t, "the proof lists the consumer", func() error {
		proof, err := s.g.Admin.StoreErased(s.Context(), leaving, api.StoreErasedRequest{ListOnly: true})
		if err == nil && !slices.Contains(proof.Followers, "work") {
			err = fmt.Errorf("it lists %v", proof.Followers)
		}
		return err
	})
	s.settles(failing, 2, 2)
	s.settles(slow, 0, 0)
	call.release(t)
	s.settles(slow, 1, 0)
	s.add(slow, "s", "Last")
	call.succeeds(t)
	s.settles(slow, 2, 0)
}

func (s *service) traces() {
	const parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00"
	t := s.T
	s.q = s.q.d.connect(t, s.urls, obj{"token": s.token, "trace": parent})
	s.decide("update", "s", nil).succeeds(t)
	s.q.start("append", obj{"store": s.name, "stream": "s", "events": ofTypes("A"), "expected": 7}).
		fails(t, 409, "wrong_expected_version")
	s.q.start("append", obj{"store": s.name, "stream": "s", "events": []obj{
		{"type": "Fails"}, {"type": "Later", "data": 1}, {"type": "A", "metadata": obj{"traceparent": 5}},
	}}).succeeds(t)
	mustEqual(t, "the stored trace", client.TraceOf(storedEvents(t, s.store)[0]).Parent, parent)
	call := s.q.start("consume",
		obj{"store": s.name, "subscription": "work", "create": obj{"backoff_ms": 1}, "failures": 1})
	s.settles(s.name, 4, 0)
	call.stop(t)

	var spans []string
	s.q.d.mu.Lock()
	for _, span := range s.q.spans {
		spans = append(spans, strings.NewReplacer(s.name, "store", parent, "cause").Replace(fmt.Sprint(span)))
	}
	s.q.d.mu.Unlock()
	mustEqual(t, "spans", slices.Sorted(slices.Values(spans)), []string{
		"{append store  1 {} false false}", "{append store  1 {} false true}", "{append store  3 {} false false}",
		"{process store work 1 {cause} false false}", "{process store work 1 {cause} false false}", // repeated, and due
		"{process store work 1 {cause} true false}", "{process store work 1 {cause} true false}",
		"{process store work 1 {cause} true true}", "{process store work 1 {} false false}",
		"{read store  0 {} false false}",
	})
}

// serviceLoad is what every client does while nodes restart: 20 callers decide on one stream, and it consumes
// tenants that keep getting events.
type serviceLoad struct {
	*service
	tenants   []string
	consumers []*driverCall
	decisions atomic.Int64
	finish    func()
}

func startServiceLoad(t *testing.T, g *e2e.Guarded, drivers []*driver, urls []string, token string) *serviceLoad {
	l := &serviceLoad{service: newService(t, g, drivers[0], "load", urls, token)}
	for i := range 20 {
		l.tenants = append(l.tenants, l.create(fmt.Sprint("orders-many-", i), "A").Name())
	}
	var callers []func()
	for i := range 20 {
		d := drivers[i%len(drivers)]
		q := d.connect(t, urls, obj{"token": token})
		if i < len(drivers) {
			l.consumers = append(l.consumers, q.start("consume", obj{
				"store": "orders-many-*", "subscription": d.name,
				"create": obj{"ack_wait_ms": 2000, "max_attempts": -1},
			}))
		}
		op := []string{"update", "decide"}[i/10]
		callers = append(callers, func() {
			err := q.start(op, obj{"store": l.name, "stream": "s", "most": 1 << 20, "attempts": 1000}).wait()
			if err == nil {
				err = q.start("append", obj{"store": l.tenants[i], "stream": "s", "events": ofTypes("A")}).wait()
			}
			if l.decisions.Add(1); err != nil {
				t.Errorf("%s in %s: %v", op, d.name, err)
			}
		})
	}
	// They decide in rounds. Optimistic writers promise no fairness, so the fastest could starve the others.
	var rounds sync.WaitGroup
	var enough atomic.Bool
	rounds.Go(func() {
		for !enough.Load() && !t.Failed() {
			var round sync.WaitGroup
			for _, call := range callers {
				round.Go(call)
			}
			round.Wait()
		}
	})
	l.finish = func() { enough.Store(true); rounds.Wait() }
	t.Cleanup(l.finish)
	return l
}

// check wants each decision written once, on the state before it, and each event handled by each client.
func (l *serviceLoad) check() {
	l.finish()
	events := storedEvents(l.T, l.store)
	mustEqual(l.T, "decisions", int64(len(events)), l.decisions.Load())
	for i, e := range events {
		mustEqual(l.T, "the state of a decision", string(e.Data), fmt.Sprint(i))
	}
	for _, tenant := range l.tenants {
		for _, stored := range storedEvents(l.T, l.g.Admin.Store(tenant)) {
			for _, c := range l.consumers {
				c.gets(l.T, "an event of "+tenant,
					func(e driverEvent) bool { return e.Store == tenant && e.ID == stored.ID })
			}
		}
	}
	for _, c := range l.consumers {
		c.stop(l.T)
	}
	l.Logf("%d decisions", len(events))
}

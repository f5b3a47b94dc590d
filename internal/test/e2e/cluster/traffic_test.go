package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// traffic is what clients do while nodes stop and start: they append with event ids, read what they wrote,
// fetch and acknowledge. Half of them use package client. The others send plain NATS requests, and send them
// again if there is no answer or the answer says that a retry may help.
type traffic struct {
	t      *testing.T
	c      *testcluster.Cluster
	login  []nats.Option
	stores []string
	began  time.Time
	cancel context.CancelFunc
	wg     sync.WaitGroup

	writers   []*trafficWriter
	consumers []*trafficConsumer

	mu    sync.Mutex // guards the fields below
	calls []trafficCall
	marks []trafficMark
}

// trafficCall is one request with its tries.
type trafficCall struct {
	what     string
	at, took time.Duration
	lost     int      // attempts without an answer
	refused  []string // why the other attempts had to be repeated
	err      error    // set if the call failed
}

type trafficMark struct {
	at   time.Duration
	what string
}

// trafficWriter owns a stream in each store that it writes to.
type trafficWriter struct {
	name   string
	nc     *nats.Conn
	client *client.Client // nil if the writer sends plain requests
	acked  map[string][]api.AppendResponse
	ids    map[string][]string
}

// trafficConsumer shares a subscription of a store with others.
type trafficConsumer struct {
	store string
	sub   *client.Subscription
	acked *trafficAcks
}

// trafficAcks are shared by the consumers of a subscription.
type trafficAcks struct {
	mu sync.Mutex           // guards at
	at map[uint64]time.Time // by position: when the acknowledgement was answered
}

// startTraffic creates the stores and starts the traffic. The parameter consumed says how many of the first
// stores have a subscription with two consumers each.
func startTraffic(t *testing.T, c *testcluster.Cluster, stores, writers, consumed int) *traffic {
	t.Helper()
	return startTrafficAs(t, c, "store", stores, writers, consumed)
}

// startTrafficAs is startTraffic with a name for the stores, and with options for the connections.
func startTrafficAs(
	t *testing.T, c *testcluster.Cluster, name string, stores, writers, consumed int, login ...nats.Option,
) *traffic {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	tr := &traffic{t: t, c: c, login: login, began: time.Now(), cancel: cancel}
	t.Cleanup(func() { cancel(); tr.wg.Wait() })
	admin := c.Client()
	var creating sync.WaitGroup
	slots := make(chan struct{}, 16)
	for i := range stores {
		store := fmt.Sprintf("%s-%04d", name, i)
		tr.stores = append(tr.stores, store)
		slots <- struct{}{}
		creating.Go(func() {
			defer func() { <-slots }()
			if _, err := admin.CreateStore(ctx, store, api.ConfigPutRequest{}); err != nil {
				t.Error(err)
			}
		})
	}
	creating.Wait()
	for i := range consumed {
		acked := &trafficAcks{at: map[uint64]time.Time{}}
		for k := range 2 {
			sub := client.New(tr.connect(i + k)).Store(tr.stores[i]).Subscription("all")
			if _, err := sub.Create(ctx, api.SubscriptionConfig{AckWaitMS: 3000}); err != nil {
				t.Fatal(err)
			}
			tr.consumers = append(tr.consumers, &trafficConsumer{store: tr.stores[i], sub: sub, acked: acked})
		}
	}
	conns := make([]*nats.Conn, 6)
	for i := range conns {
		conns[i] = tr.connect(i)
	}
	for i := range writers {
		w := &trafficWriter{
			name:  fmt.Sprint("w", i),
			nc:    conns[i%6],
			acked: map[string][]api.AppendResponse{},
			ids:   map[string][]string{},
		}
		if i%6 < 3 {
			w.client = client.New(w.nc)
		}
		tr.writers = append(tr.writers, w)
	}
	if t.Failed() {
		t.FailNow()
	}
	for i, w := range tr.writers {
		tr.wg.Go(func() { tr.write(ctx, i, w) })
	}
	for _, p := range tr.consumers {
		tr.wg.Go(func() { tr.consume(ctx, p) })
	}
	return tr
}

// connect connects to the i-th node first, and to another one when that node stops.
func (tr *traffic) connect(i int) *nats.Conn {
	tr.t.Helper()
	var urls []string
	for k := range tr.c.Nodes {
		urls = append(urls, tr.c.Nodes[(i+k)%len(tr.c.Nodes)].URL())
	}
	if tr.c.Via != "" {
		urls = []string{tr.c.Via}
	}
	nc, err := nats.Connect(strings.Join(urls, ","), append(tr.login, nats.MaxReconnects(-1), nats.DontRandomize())...)
	if err != nil {
		tr.t.Fatal(err)
	}
	tr.t.Cleanup(nc.Close)
	return nc
}

func (tr *traffic) mark(what string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.marks = append(tr.marks, trafficMark{time.Since(tr.began), what})
}

// timed runs the call, and records its duration and result.
func (tr *traffic) timed(what string, call func(c *trafficCall) error) error {
	c := trafficCall{what: what, at: time.Since(tr.began)}
	c.err = call(&c)
	c.took = time.Since(tr.began) - c.at
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.calls = append(tr.calls, c)
	return c.err
}

// write appends to the writer's stores in turn, and reads every third event back.
func (tr *traffic) write(ctx context.Context, who int, w *trafficWriter) {
	through := context.WithoutCancel(ctx) // a call that has begun runs to completion
	for n := 0; ; n++ {
		pause := time.NewTimer(e2e.TrafficPause/2 + rand.N(e2e.TrafficPause))
		select {
		case <-pause.C:
		case <-ctx.Done():
			return
		}
		store := tr.stores[(who+n*7)%len(tr.stores)]
		if tr.append(through, w, store) != nil || n%3 == 0 && tr.readBack(through, w, store) != nil {
			return
		}
	}
}

func (tr *traffic) append(ctx context.Context, w *trafficWriter, store string) error {
	id, expected := nuid.Next(), int64(len(w.acked[store])-1)
	events := []api.NewEvent{{ID: id, Type: "Counted"}}
	var res *api.AppendResponse
	err := tr.timed(w.name+" appends to "+store, func(c *trafficCall) (err error) {
		if w.client != nil {
			try, cancel := context.WithTimeout(ctx, testcluster.Patience)
			defer cancel()
			res, err = w.client.Store(store).Append(try, w.name, events, expected)
			return err
		}
		res, err = plainCall[api.AppendResponse](w.nc, c, "es."+store+".write.append."+w.name,
			api.AppendRequest{Events: events, ExpectedVersion: &expected})
		return err
	})
	if err == nil {
		w.acked[store], w.ids[store] = append(w.acked[store], *res), append(w.ids[store], id)
	}
	return err
}

func (tr *traffic) readBack(ctx context.Context, w *trafficWriter, store string) error {
	var last []api.Event
	err := tr.timed(w.name+" reads "+store, func(c *trafficCall) error {
		if w.client != nil {
			try, cancel := context.WithTimeout(ctx, testcluster.Patience)
			defer cancel()
			for e, err := range w.client.Store(store).ReadStream(try, w.name,
				client.ReadOptions{Backward: true, FromEnd: true, Limit: 1}) {
				if err != nil {
					return err
				}
				last = append(last, e)
				break
			}
			return nil
		}
		res, err := plainCall[api.ReadResponse](w.nc, c, "es."+store+".read.stream."+w.name,
			api.ReadStreamRequest{Backward: true, Limit: 1})
		if err == nil {
			last = res.Events
		}
		return err
	})
	if ids := w.ids[store]; err == nil && (len(last) != 1 || last[0].ID != ids[len(ids)-1]) {
		tr.t.Errorf("%s: a read of %s does not see the last event: %+v", w.name, store, last)
	}
	return err
}

// plainCall sends a plain request until it gets a final answer.
func plainCall[T any](nc *nats.Conn, c *trafficCall, subject string, body any) (*T, error) {
	payload, err := api.Marshal(body)
	if err != nil {
		return nil, err
	}
	for until := time.Now().Add(testcluster.Patience); ; {
		m, err := nc.Request(subject, payload, e2e.TrafficTry)
		if err == nil {
			var head api.Reply
			if err := json.Unmarshal(m.Data, &head); err != nil {
				return nil, err
			}
			if head.Error == nil {
				res := new(T)
				return res, json.Unmarshal(m.Data, res)
			}
			err = head.Error
			if !head.Error.Retryable() {
				return nil, err
			}
		}
		if errors.Is(err, nats.ErrTimeout) {
			c.lost++
		} else {
			c.refused = append(c.refused, err.Error())
		}
		if time.Now().After(until) {
			return nil, err
		}
		pause := time.NewTimer(e2e.TrafficPause)
		<-pause.C
	}
}

// consumeWait is how long a fetch waits at the leader when there are no events.
const consumeWait = 200 * time.Millisecond

func (tr *traffic) consume(ctx context.Context, p *trafficConsumer) {
	for ctx.Err() == nil {
		if _, err := tr.fetch(context.WithoutCancel(ctx), p); err != nil {
			return
		}
	}
}

// fetch gets events and acknowledges them. It returns how many there were.
func (tr *traffic) fetch(ctx context.Context, p *trafficConsumer) (n int, err error) {
	ctx, cancel := context.WithTimeout(ctx, testcluster.Patience)
	defer cancel()
	began := time.Now()
	var res *api.SubscriptionFetchResponse
	err = tr.timed("fetch from "+p.store, func(*trafficCall) (err error) {
		res, err = p.sub.Fetch(ctx, 50, consumeWait)
		return err
	})
	if err != nil || len(res.Events) == 0 {
		return 0, err
	}
	var positions []uint64
	p.acked.mu.Lock()
	for _, e := range res.Events {
		positions = append(positions, e.Position)
		if at, ok := p.acked.at[e.Position]; ok && at.Before(began) {
			tr.t.Errorf("%s: position %d was delivered again %v after its acknowledgement was answered",
				p.store, e.Position, time.Since(at))
		}
	}
	p.acked.mu.Unlock()
	err = tr.timed("acknowledge to "+p.store, func(*trafficCall) error {
		_, err := p.sub.Ack(ctx, positions...)
		return err
	})
	if err == nil {
		p.acked.mu.Lock()
		defer p.acked.mu.Unlock()
		for _, position := range positions {
			if _, again := p.acked.at[position]; !again {
				p.acked.at[position] = time.Now()
			}
		}
	}
	return len(positions), err
}

// stop ends the traffic. Calls in progress run to completion.
func (tr *traffic) stop() {
	tr.cancel()
	tr.wg.Wait()
}

// check fails the test when a call failed, when something that was acknowledged is lost, duplicated or moved
// at any node, or when a subscription misses an event or has delivered one again after its acknowledgement.
func (tr *traffic) check() {
	t := tr.t
	t.Helper()
	tr.report()
	total := make(map[string]int)
	for _, node := range tr.c.Nodes {
		at := client.New(node.Connect())
		var wg sync.WaitGroup
		slots := make(chan struct{}, 16)
		var mu sync.Mutex // guards total
		for _, store := range tr.stores {
			slots <- struct{}{}
			wg.Go(func() {
				defer func() { <-slots }()
				n := tr.checkStore(at, node.Name, store)
				mu.Lock()
				defer mu.Unlock()
				total[store] = n
			})
		}
		wg.Wait()
	}
	began := time.Now()
	for _, p := range tr.consumers {
		testcluster.Eventually(t, "all events of "+p.store+" are consumed", func() error {
			if _, err := tr.fetch(context.Background(), p); err != nil {
				return err
			}
			if n := len(p.acked.at); n != total[p.store] {
				return fmt.Errorf("%d of %d are", n, total[p.store])
			}
			return nil
		})
	}
	t.Logf("the last events were consumed within %v", time.Since(began).Round(time.Millisecond))
}

// checkStore checks the store at a node against what was acknowledged, and returns how many events it has.
func (tr *traffic) checkStore(at *client.Client, node, store string) int {
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	streams := make(map[string][]api.Event)
	n := 0
	for e, err := range at.Store(store).ReadAll(ctx, client.ReadOptions{}) {
		if err != nil {
			tr.t.Errorf("%s: %v", node, err)
			return n
		}
		n++
		if e.Position != uint64(n) {
			tr.t.Errorf("%s, %s: position %d where %d belongs", node, store, e.Position, n)
		}
		streams[e.Stream] = append(streams[e.Stream], e)
	}
	for _, w := range tr.writers {
		events, acked := streams[w.name], w.acked[store]
		if len(events) < len(acked) || len(events) > len(acked)+1 { // an append that failed may still have been stored
			tr.t.Errorf("%s, %s: %d events of %s, %d were acknowledged", node, store, len(events), w.name, len(acked))
			continue
		}
		for i, a := range acked {
			if e := events[i]; e.ID != w.ids[store][i] || e.Version != a.Version ||
				e.Position != a.Position || a.Version != uint64(i) {
				tr.t.Errorf("%s, %s: event %d of %s is %+v, acknowledged was %+v", node, store, i, w.name, e, a)
			}
		}
	}
	return n
}

// waitCalls waits for the given number of further answers.
func (tr *traffic) waitCalls(more int) {
	tr.t.Helper()
	count := func() int {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		return len(tr.calls)
	}
	target := count() + more
	testcluster.Eventually(tr.t, fmt.Sprintf("%d requests are answered", target), func() error {
		if n := count(); n < target {
			return fmt.Errorf("%d are", n)
		}
		return nil
	})
}

// tries returns how many tries got no answer, and how many were refused and sent again. Retries inside
// package client are not counted.
func (tr *traffic) tries() (lost, refused int) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, c := range tr.calls {
		lost, refused = lost+c.lost, refused+len(c.refused)
	}
	return lost, refused
}

// slowest returns the longest time that a call took, not counting the time in which the test's process did
// not run.
func (tr *traffic) slowest(standstills []standstill) time.Duration {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	var most time.Duration
	for _, c := range tr.calls {
		took := c.took
		for _, s := range standstills {
			took -= max(0, min(s.to, c.at+c.took)-max(s.from, c.at))
		}
		most = max(most, took)
	}
	return most
}

// report logs the calls that were slow, unanswered or refused, each with the last thing that happened before
// it began. It fails the test if a call failed.
func (tr *traffic) report() {
	t := tr.t
	t.Helper()
	lost, refused := tr.tries()
	tr.mu.Lock()
	defer tr.mu.Unlock()
	calls := slices.Clone(tr.calls)
	slices.SortFunc(calls, func(a, b trafficCall) int { return cmp.Compare(b.took, a.took) })
	for i, c := range calls {
		when := "before all"
		for _, m := range tr.marks {
			if m.at <= c.at {
				when = fmt.Sprintf("began %v after: %s", (c.at - m.at).Round(time.Millisecond), m.what)
			}
		}
		if c.err != nil {
			t.Errorf("%s failed after %v: %v; %s", c.what, c.took, c.err, when)
		} else if i < 5 || c.lost > 0 || len(c.refused) > 0 {
			t.Logf("%s took %v; %d without answer, refused: %q; %s",
				c.what, c.took.Round(time.Millisecond), c.lost, c.refused, when)
		}
	}
	n := len(calls)
	t.Logf("%d requests: half of them within %v, 99%% %v, 99.9%% %v, all %v; tries without an answer: %d, refused: %d",
		n, calls[n/2].took.Round(time.Microsecond), calls[n/100].took.Round(time.Millisecond),
		calls[n/1000].took.Round(time.Millisecond), calls[0].took.Round(time.Millisecond), lost, refused)
}

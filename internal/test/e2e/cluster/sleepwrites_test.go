package cluster

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// burster appends numbered events to a stream of its own, each once. They have neither id nor condition, so
// an append that is executed twice is visible.
type burster struct {
	nc                   *nats.Conn
	store, stream, inbox string

	mu       sync.Mutex
	writes   []burstWrite
	answered int
	acked    uint64 // the highest acknowledged position
}

type burstWrite struct {
	sent    time.Time
	answers []api.AppendResponse
}

// bursters are the bursters of one store.
type bursters []*burster

func (s *sleepers) bursters(store string, conns []*nats.Conn) (all bursters) {
	for _, nc := range conns {
		b := &burster{
			nc: nc, store: store, stream: nc.ConnectedServerName() + "-" + nuid.Next(), inbox: nc.NewInbox() + ".",
		}
		s.Must(nc.Subscribe(b.inbox+"*", b.onAnswer))
		all = append(all, b)
	}
	return all
}

func (b *burster) onAnswer(m *nats.Msg) {
	var res api.AppendResponse
	if json.Unmarshal(m.Data, &res) != nil {
		res.Error = api.ErrNotReady.With("NATS says %v %q", m.Header, m.Data)
	}
	i, _ := strconv.Atoi(m.Subject[len(b.inbox):]) // cannot fail: publish wrote the number
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes[i].answers = append(b.writes[i].answers, res)
	if len(b.writes[i].answers) == 1 {
		b.answered++
	}
	b.acked = max(b.acked, res.Position)
}

// publish sends the next write, with the prefix in front of its subject. A write that could not be
// sent has no answer.
func (b *burster) publish(prefix string) {
	b.mu.Lock()
	i := strconv.Itoa(len(b.writes))
	b.writes = append(b.writes, burstWrite{sent: time.Now()})
	b.mu.Unlock()
	b.nc.PublishRequest(prefix+"es."+b.store+".write.append."+b.stream, b.inbox+i,
		[]byte(`{"events":[{"type":"T","data":`+i+`}]}`))
}

// send sends count writes on each connection, without waiting for answers.
func (all bursters) send(count int, pace time.Duration) {
	for range count {
		for _, b := range all {
			b.publish("")
		}
		time.Sleep(pace)
	}
}

func (all bursters) state() (unanswered int, acked uint64) {
	for _, b := range all {
		b.mu.Lock()
		unanswered, acked = unanswered+len(b.writes)-b.answered, max(acked, b.acked)
		b.mu.Unlock()
	}
	return unanswered, acked
}

// await reports whether all writes were answered in time.
func (all bursters) await() bool {
	for began := time.Now(); time.Since(began) < testcluster.Patience; time.Sleep(5 * time.Millisecond) {
		if unanswered, _ := all.state(); unanswered == 0 {
			return true
		}
	}
	return false
}

// judge checks the answers against the store's events. Without faults each write must have been acknowledged,
// and be stored in order.
func (all bursters) judge(t *testing.T, events []api.Event, faults bool) {
	t.Helper()
	for _, b := range all {
		places := map[string][]uint64{}
		for _, e := range events {
			if e.Stream == b.stream {
				places[string(e.Data)] = append(places[string(e.Data)], e.Position)
			}
		}
		b.mu.Lock()
		var wrong []string
		last := uint64(0)
		for i, w := range b.writes {
			at := places[strconv.Itoa(i)]
			if what := w.wrong(at, last, faults); what != "" {
				wrong = append(wrong, fmt.Sprintf("write %d of %s, at positions %v, %s",
					i, w.sent.Format("15:04:05.000"), at, what))
			}
			if len(at) > 0 {
				last = at[0]
			}
		}
		if len(wrong) > 0 {
			t.Errorf("%s, %s: %d of %d writes went wrong, first: %s",
				b.store, b.stream, len(wrong), len(b.writes), wrong[0])
		}
		b.mu.Unlock()
	}
}

// wrong reports what is wrong with a write that is at these positions, if anything.
func (w burstWrite) wrong(at []uint64, last uint64, faults bool) string {
	if len(at) > 1 {
		return "was carried out twice"
	}
	for _, a := range w.answers {
		switch {
		case a.Error == nil && (len(at) == 0 || at[0] != a.Position):
			return fmt.Sprint("was acknowledged with position ", a.Position)
		case a.Error != nil && (!faults || len(at) > 0 && a.Error.Code != 504 && a.Error.Code != 500):
			return fmt.Sprintf("has %d answers, and was refused: %v", len(w.answers), a.Error)
		}
	}
	switch {
	case faults:
	case len(w.answers) != 1:
		return fmt.Sprintf("has %d answers", len(w.answers))
	case at[0] < last:
		return fmt.Sprint("has overtaken the one at ", last)
	}
	return ""
}

// keepBursting writes to each store until stop is called. Its pauses end before, while and after the store
// falls asleep. A burst is either sent all at once, or lasts until the store has its write subscription.
func (s *sleepers) keepBursting(stores []string, conns []*nats.Conn) (stopAndJudge func()) {
	var wg sync.WaitGroup
	done := make(chan struct{})
	stop := sync.OnceFunc(func() { close(done); wg.Wait() })
	s.T.Cleanup(stop)
	var of []bursters
	for i, store := range stores {
		all, random := s.bursters(store, conns), rand.New(rand.NewPCG(uint64(i), 1))
		of = append(of, all)
		wg.Go(func() { // exits when done is closed
			for round := i; ; round++ {
				all.send(20, 0)
				if round%2 == 0 {
					all.send(60, 4*time.Millisecond)
				}
				if !all.await() {
					return
				}
				pause := e2e.SleepAfter + time.Duration(random.Int64N(int64(2*e2e.SleepAfter)))
				if round%5 == 4 { // a longer pause, so that the store falls asleep even on a busy machine
					pause *= 3
				}
				select {
				case <-done:
					return
				case <-time.After(pause):
				}
			}
		})
	}
	return func() {
		s.T.Helper()
		stop()
		s.Closed(stores...) // any duplicate answer has arrived by then
		for i, all := range of {
			all.judge(s.T, s.events(s.Nodes[i%len(s.Nodes)], stores[i]), false)
		}
	}
}

// TestSleepWrites: writes that are sent without waiting, at every node, to stores that sleep, fall
// asleep or wake. Each is answered once, and is there once, in its connection's order.
func TestSleepWrites(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		t.Run("open", func(t *testing.T) { sleepWrites(t, testcluster.Start(t, 3, e2e.SleepSoon...)) })
		t.Run("users", func(t *testing.T) {
			g := e2e.StartGuarded(t, 3, e2e.SleepSoon...)
			sleepWrites(t, g.Cluster,
				g.AddUser("shop", api.Grant{Role: api.Writer, Stores: []string{"three-*", "one-*"}}).Login())
		})
	})
}

func sleepWrites(t *testing.T, c *testcluster.Cluster, as ...nats.Option) {
	s := newSleepers(t, c)
	stores := append(s.CreateMany("three", 6, api.StoreOptions{}),
		s.CreateMany("one", 3, api.StoreOptions{Replicas: 1})...)
	var conns []*nats.Conn
	for _, n := range c.Nodes {
		conns = append(conns, n.Connect(as...))
	}
	s.Closed(stores...)
	wakes := 16
	if e2e.Soaking {
		wakes = 50
	}
	wakes += s.Metric(c.Nodes[0], "wakes_total")
	defer s.keepBursting(stores, conns)()
	s.awaitWakes(c.Nodes[0], wakes)
}

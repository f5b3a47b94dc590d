package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// held is a store whose appends are forwarded only when the test allows it. It records the requests.
type held struct {
	*client.Store
	gate chan struct{} // each value lets one request proceed; closing lets all proceed

	mu       sync.Mutex // guards what follows
	together []int      // the number of appends in each combined request
	alone    int
}

// hold returns a handle on the store that combines waiting appends, because its leader has confirmed that it
// accepts several appends in one request.
func hold(t *testing.T, st *client.Store) *held {
	t.Helper()
	h := &held{gate: make(chan struct{})}
	h.Store = between(t, st, func(m *nats.Msg, send func() []byte) []byte {
		var several api.AppendsRequest
		if strings.HasSuffix(m.Subject, ".write.appends") {
			if err := json.Unmarshal(m.Data, &several); err != nil {
				t.Error(err)
			}
			if len(several.Appends) == 0 { // the probe for whether the leader supports such requests
				return send()
			}
		}
		h.mu.Lock()
		if several.Appends != nil {
			h.together = append(h.together, len(several.Appends))
		} else {
			h.alone++
		}
		h.mu.Unlock()
		<-h.gate
		return send()
	})
	return h
}

func (h *held) counts() (together, alone int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, n := range h.together {
		together += n
	}
	return together, h.alone
}

// gathers keeps appending until the client combines some appends into one request.
func gathers(t *testing.T, ctx context.Context, h *held) {
	t.Helper()
	release := make(chan struct{})
	var released sync.WaitGroup
	released.Go(func() { // ends with release
		for {
			select {
			case h.gate <- struct{}{}:
			case <-release:
				return
			}
		}
	})
	testcluster.Eventually(t, "appends go together", func() error {
		var calls sync.WaitGroup
		for range 16 {
			calls.Go(func() {
				if _, err := h.Append(ctx, "warm", numbered(0, 1), client.Any); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if n, _ := h.counts(); n == 0 {
			return errors.New("each went alone")
		}
		return nil
	})
	close(release)
	released.Wait()
}

// TestGather: appends that arrive while requests are in flight are combined, and each has its own result,
// trace and context.
func TestGather(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "gather")
	h := hold(t, st)
	gathers(t, ctx, h)
	_, before := h.counts()
	var calls sync.WaitGroup
	for i := range 2 { // sent at once, each in its own request
		calls.Go(func() {
			if _, err := h.Append(ctx, fmt.Sprint("first-", i), numbered(0, 1), client.NoStream); err != nil {
				t.Error(err)
			}
		})
	}
	testcluster.Eventually(t, "two requests are under way", func() error {
		if _, alone := h.counts(); alone-before != 2 {
			return fmt.Errorf("there are %d", alone-before)
		}
		return nil
	})
	const n = 60
	results := make([]error, n)
	for i := range n {
		calls.Go(func() {
			own := client.WithTrace(ctx, client.Trace{Correlation: fmt.Sprint("cause-", i)})
			switch i % 3 {
			case 0:
				_, results[i] = h.Append(own, fmt.Sprint("s-", i), numbered(i, 2), client.NoStream)
			case 1:
				_, results[i] = h.Append(own, fmt.Sprint("s-", i), numbered(i, 1), 7)
			case 2:
				events := numbered(i, 2)
				events[0].Stream, events[1].Stream = fmt.Sprint("s-", i), fmt.Sprint("t-", i)
				_, results[i] = h.AppendSeveral(own, events, client.StreamAt("first-0", client.NoStream),
					client.StreamAt("s-x", client.NoStream))
			}
		})
	}
	soon, giveUp := context.WithCancel(ctx)
	gone := make(chan error, 1)
	go func() { // ends when the append is cancelled
		_, err := h.Append(soon, "gone", numbered(0, 1), client.Any)
		gone <- err
	}()
	giveUp()
	if err := <-gone; !errors.Is(err, context.Canceled) {
		t.Errorf("a caller that gives up while others wait is told %v", err)
	}
	close(h.gate)
	calls.Wait()
	for i, err := range results {
		want := []error{nil, api.ErrWrongVersion, api.ErrCondition}[i%3]
		if want == nil && err != nil || want != nil && !errors.Is(err, want) {
			t.Errorf("append %d: %v, want %v", i, err, want)
		}
	}
	if h.together[len(h.together)-1] == 1 || len(h.together) > n/2 {
		t.Errorf("%d appends went in requests of %v", n, h.together)
	}
	for e, err := range st.ReadAll(ctx, client.ReadOptions{}) {
		if err != nil {
			t.Fatal(err)
		}
		if i, ok := strings.CutPrefix(e.Stream, "s-"); ok && client.TraceOf(e).Correlation != "cause-"+i {
			t.Errorf("%s has the trace %+v", e.Stream, client.TraceOf(e))
		}
	}
}

// TestCallersComeBackTogether: callers that were answered together and append again at once also share the
// next request. No caller is sent ahead alone.
func TestCallersComeBackTogether(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "gather-back")
	h := hold(t, st)
	close(h.gate)
	round := func(each int) {
		var calls sync.WaitGroup
		for i := range 16 {
			calls.Go(func() {
				for n := range each {
					if _, err := h.Append(ctx, fmt.Sprint("s-", i), numbered(n, 1), client.Any); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		calls.Wait()
	}
	testcluster.Eventually(t, "appends go together", func() error {
		round(1)
		if n, _ := h.counts(); n == 0 {
			return errors.New("each went alone")
		}
		return nil
	})
	requests, before := len(h.together), h.alone
	round(100)
	requests, alone := len(h.together)-requests, h.alone-before
	if alone > requests/2 {
		t.Errorf("%d appends went alone, beside %d requests of several", alone, requests)
	}
}

// TestGatherIsRefused: appends are sent singly after a combined request is refused.
func TestGatherIsRefused(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "gather-refused")
	var refused atomic.Int64
	h := between(t, st, func(m *nats.Msg, send func() []byte) []byte {
		if !strings.HasSuffix(m.Subject, ".write.appends") {
			return send()
		}
		refused.Add(1)
		return refusal(t, api.ErrForbidden)
	})
	version := int64(-1)
	round := func() {
		var calls sync.WaitGroup
		var most atomic.Int64
		for range 32 {
			calls.Go(func() {
				res, err := h.Append(ctx, "a", numbered(0, 1), client.Any)
				if err != nil {
					t.Error(err)
					return
				}
				for v := int64(res.Version); ; {
					if old := most.Load(); old >= v || most.CompareAndSwap(old, v) {
						return
					}
				}
			})
		}
		calls.Wait()
		version += 32
		if most.Load() != version {
			t.Errorf("the stream is at version %d, want %d: each append is written once", most.Load(), version)
		}
	}
	testcluster.Eventually(t, "the client has been refused", func() error {
		round()
		if refused.Load() == 0 {
			return errors.New("it has not")
		}
		return nil
	})
	before := refused.Load()
	for range 10 {
		round()
	}
	if n := refused.Load() - before; n > 3 { // requests already in flight, and one probe
		t.Errorf("the leader was asked %d times more", n)
	}
}

// attempt is an append of the property test.
type attempt struct {
	stream   string
	expected int64
	other    string // the stream of a condition; empty for none
	version  int64
	ids      []string
	res      *api.AppendResponse
	err      error
}

// TestGatheredAppendsAreSerial: many goroutines make random appends on one connection while the leader moves
// and dies. The result equals that of some serial order of the appends.
func TestGatheredAppendsAreSerial(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	ctx := ctxFor(t)
	c := *cluster
	c.T = t
	cl := c.Client()
	st := newStore(t, "gather-serial")
	const callers, each, streams = 48, 40, 12
	var done atomic.Int64
	attempts := make([][]*attempt, callers)
	var calls sync.WaitGroup
	shared := cl.Store(st.Name())
	for i := range callers {
		random := rand.New(rand.NewPCG(seed, uint64(i)))
		known := map[string]int64{}
		calls.Go(func() {
			for n := range each {
				a := &attempt{stream: fmt.Sprint("s-", random.IntN(streams)), expected: client.Any}
				at := func(stream string) int64 {
					if v, ok := known[stream]; ok {
						return v
					}
					return client.NoStream
				}
				var conditions []api.Condition
				if random.IntN(2) == 0 {
					a.expected = at(a.stream)
				}
				if random.IntN(3) == 0 {
					a.other = fmt.Sprint("s-", random.IntN(streams))
					a.version = at(a.other)
					conditions = append(conditions, client.StreamAt(a.other, a.version))
				}
				events := numbered(i*each+n, 1+random.IntN(3))
				a.res, a.err = shared.Append(ctx, a.stream, events, a.expected, conditions...)
				for _, e := range events {
					a.ids = append(a.ids, e.ID)
				}
				attempts[i] = append(attempts[i], a)
				var failure *api.Error
				if a.err == nil {
					known[a.stream] = int64(a.res.Version)
				} else if errors.As(a.err, &failure) && failure.ActualVersion != nil {
					known[a.stream] = *failure.ActualVersion
				} else if failure != nil {
					for _, f := range failure.Failed {
						if f.ActualVersion != nil {
							known[f.Stream] = *f.ActualVersion
						}
					}
				}
				done.Add(1)
			}
		})
	}
	wait := func(part int64) {
		testcluster.Eventually(t, "appends are answered", func() error {
			if n := done.Load(); n < callers*each*part/8 {
				return fmt.Errorf("%d are", n)
			}
			return nil
		})
	}
	wait(1)
	if _, err := cl.Transfer(ctx, st.Name(), ""); err != nil {
		t.Error(err)
	}
	wait(3)
	leader := c.Node(c.Leader(cl, st.Name()).Leader)
	leader.Kill()
	calls.Wait()
	leader.Start()
	c.WaitReady()

	// The log defines the order. Each append is replayed at its position in the log.
	events := map[string]api.Event{}
	var log []api.Event
	for e, err := range st.ReadAll(ctx, client.ReadOptions{}) {
		if err != nil {
			t.Fatal(err)
		}
		events[e.ID] = e
		log = append(log, e)
	}
	versionBefore := func(stream string, position uint64) int64 {
		last := int64(client.NoStream)
		for _, e := range log[:position-1] {
			if e.Stream == stream {
				last = int64(e.Version)
			}
		}
		return last
	}
	written, refused := 0, 0
	for _, a := range slices.Concat(attempts...) {
		first, there := events[a.ids[0]]
		if a.err != nil {
			if !errors.Is(a.err, api.ErrWrongVersion) && !errors.Is(a.err, api.ErrCondition) {
				t.Errorf("an append failed: %v", a.err)
			}
			if there {
				t.Errorf("an append was refused and is written at %d: %v", first.Position, a.err)
			}
			refused++
			continue
		}
		written++
		if !there {
			t.Errorf("an append that was acknowledged at %d is not there", a.res.FirstPosition)
			continue
		}
		for i, id := range a.ids {
			if e := events[id]; e.Position != first.Position+uint64(i) ||
				e.Version != first.Version+uint64(i) || e.Stream != a.stream {
				t.Errorf("event %d of an append to %s is at %s %d, position %d",
					i, a.stream, e.Stream, e.Version, e.Position)
			}
		}
		if a.res.FirstPosition != first.Position || a.res.FirstVersion != first.Version {
			t.Errorf("an append is at %d, and was acknowledged at %d", first.Position, a.res.FirstPosition)
		}
		if a.expected != client.Any && versionBefore(a.stream, first.Position) != a.expected {
			t.Errorf("%s was at %d, the append expected %d",
				a.stream, versionBefore(a.stream, first.Position), a.expected)
		}
		if a.other != "" && versionBefore(a.other, first.Position) != a.version {
			t.Errorf("%s was at %d, the append had the condition %d",
				a.other, versionBefore(a.other, first.Position), a.version)
		}
	}
	if written < callers || refused < callers {
		t.Errorf("%d appends were written and %d refused, too few of one to say much", written, refused)
	}
}

package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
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

// chain sends appends to one stream over one connection without waiting for their answers. Each expects the
// version that the previous append produces, so an append that is overtaken is refused.
type chain struct {
	t       *testing.T
	nc      *nats.Conn
	subject string
	inbox   string
	room    chan struct{} // slots of appends that are under way
	sent    int
	groups  bool // some appends share one request

	mu      sync.Mutex // guards refused
	refused []string
}

// window is how many appends of a chain are under way at once: fewer than a leader accepts. In virtual time,
// processor speed does not slow a chain down, so a wide window would flood the leader.
func window() int {
	if testcluster.Virtual() {
		return 16
	}
	return 500
}

func newChain(t *testing.T, nc *nats.Conn, store, stream string) *chain {
	t.Helper()
	c := &chain{
		t: t, nc: nc, subject: "es." + store + ".write.append." + stream,
		inbox: nats.NewInbox(), room: make(chan struct{}, window()),
	}
	answered := func(m *nats.Msg, result []byte) {
		var reply api.Reply
		if err := json.Unmarshal(result, &reply); err != nil || reply.Error != nil {
			c.mu.Lock()
			c.refused = append(c.refused, string(result)+m.Header.Get("Status"))
			c.mu.Unlock()
		}
		<-c.room
	}
	sub, err := nc.Subscribe(c.inbox+".*", func(m *nats.Msg) {
		var all api.AppendsResponse
		n, err := strconv.Atoi(m.Subject[len(c.inbox)+1:]) // the number of appends in the request
		if err != nil {
			t.Error(err)
		}
		if n > 1 && json.Unmarshal(m.Data, &all) == nil && len(all.Results) == n {
			for _, result := range all.Results {
				answered(m, result)
			}
			return
		}
		for range n {
			answered(m, m.Data)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { sub.Unsubscribe() })
	return c
}

func (c *chain) send(n int) {
	c.t.Helper()
	for n > 0 {
		group := 1
		if c.groups {
			group = min(n, 1+c.sent%4)
		}
		n -= group
		var appends []string
		for range group {
			select {
			case c.room <- struct{}{}:
			case <-time.After(2 * e2e.RequestTimeout):
				c.t.Fatalf("%s: %d appends have no answer", c.subject, len(c.room))
			}
			appends = append(appends, fmt.Sprintf(`"events":[{"type":"T","data":%d}],"expected_version":%d}`,
				c.sent, c.sent-1))
			c.sent++
		}
		subject, payload := c.subject, "{"+appends[0]
		if group > 1 {
			before, stream, _ := strings.Cut(c.subject, ".append.")
			each := fmt.Sprintf(`{"stream":%q,`, stream)
			subject, payload = before+".appends", `{"appends":[`+each+strings.Join(appends, ","+each)+`]}`
		}
		if err := c.nc.PublishRequest(subject, fmt.Sprintf("%s.%d", c.inbox, group), []byte(payload)); err != nil {
			c.t.Fatal(err)
		}
	}
}

// judge waits for the outstanding answers, and fails the test if an append was refused.
func (c *chain) judge(what string) {
	c.t.Helper()
	for range window() {
		select {
		case c.room <- struct{}{}:
		case <-time.After(2 * e2e.RequestTimeout):
			c.t.Fatalf("%s, %s: %d appends have no answer", what, c.subject, len(c.room))
		}
	}
	for range window() {
		<-c.room
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.refused) > 0 {
		c.t.Errorf("%s, %s: %d of %d appends were refused, first: %s",
			what, c.subject, len(c.refused), c.sent, c.refused[0])
	}
	c.refused, c.sent = nil, c.sent-len(c.refused)
}

// TestOrder: appends of one connection to one stream take effect in the order in which they were sent, right
// after the reply to a create or a transfer, and while leadership moves.
func TestOrder(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		ctx, cancel := context.WithTimeout(context.Background(), 10*e2e.RequestTimeout)
		defer cancel()
		for i, n := range c.Nodes {
			store := fmt.Sprint("orders", i)
			nc := n.Connect()
			c.CreateStore(cl, store)
			ch := newChain(t, nc, store, "a")
			ch.groups = i == 0
			ch.send(1500)
			ch.judge("behind a create, by way of " + n.Name)
			for range 3 {
				if _, err := cl.Transfer(ctx, store, ""); err != nil {
					t.Fatal(err)
				}
				ch.send(700)
				ch.judge("behind a transfer, by way of " + n.Name)
			}
		}
		c.CreateStore(cl, "moving")
		flow(t, "while leadership moves", "moving", connections(c.Nodes), func() {
			for range 8 {
				if _, err := cl.Transfer(ctx, "moving", ""); err != nil {
					t.Error(err)
					return
				}
			}
		})
		leader := c.Node(c.Leader(cl, "moving").Leader)
		others := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *testcluster.Node) bool { return n == leader })
		flow(t, "while the leader is stopped", "moving", connections(others), func() { leader.Stop() })
	})
}

// TestOrderOfClientsOfANodeThatStops: the clients continue at another node, and no append is lost, refused or
// overtaken on the way.
func TestOrderOfClientsOfANodeThatStops(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		tr := &traffic{t: t, c: c}
		c.CreateStore(c.Client(), "orders")
		for i, n := range c.Nodes {
			flow(t, "while "+n.Name+" is stopped",
				"orders", []*nats.Conn{tr.connect(i), tr.connect(i), tr.connect(i + 1)}, func() { n.Stop() })
			n.Start()
			c.WaitReady()
		}
	})
}

func connections(nodes []*testcluster.Node) (conns []*nats.Conn) {
	for _, n := range nodes {
		conns = append(conns, n.Connect())
	}
	return conns
}

// flow sends appends to the store on each connection until the function during returns, and a moment longer.
func flow(t *testing.T, what, store string, conns []*nats.Conn, during func()) {
	t.Helper()
	chains := make([]*chain, len(conns))
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for i, nc := range conns {
		ch := newChain(t, nc, store, fmt.Sprintf("%d-%s", i, strings.ReplaceAll(what, " ", "-")))
		chains[i], ch.groups = ch, i%2 == 1
		ch.send(10)
		wg.Go(func() { // exits on stop
			for over := false; !over; {
				select {
				case <-stop:
					over = true
				default:
				}
				ch.send(10)
			}
		})
	}
	during()
	close(stop)
	wg.Wait()
	for _, ch := range chains {
		ch.judge(what)
	}
}

// inOrder makes a client of each node send numbered appends without waiting, while a leader dies. Appends
// that were on their way to that leader may be missing. All others are stored in the order of their numbers.
func inOrder(t *testing.T, nodes []*testcluster.Node, store string, during func()) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	for _, nc := range connections(nodes) {
		stream := testcluster.BesideLoad + nuid.Next()
		wg.Go(func() { // exits when ctx is done
			pace := time.NewTicker(5 * time.Millisecond)
			defer pace.Stop()
			for sent := 0; ctx.Err() == nil; <-pace.C {
				for range 3 {
					sent++
					nc.Publish("es."+store+".write.append."+stream,
						fmt.Appendf(nil, `{"events":[{"type":"T","data":%d}]}`, sent))
				}
			}
			s := client.New(nc).Store(store)
			if _, err := s.Append(t.Context(), stream, []api.NewEvent{client.Event("T", math.MaxInt32)},
				client.Any); err != nil {
				t.Error(err)
			}
			last, stored := 0, 0
			for e, err := range s.ReadStream(t.Context(), stream, client.ReadOptions{}) {
				n, _ := strconv.Atoi(string(e.Data))
				if err != nil || n <= last {
					t.Errorf("append %d is stored behind append %d (%v)", n, last, err)
					return
				}
				last, stored = n, stored+1
			}
			if stored < 2 {
				t.Error("no numbered append is stored")
			}
		})
	}
	during()
}

package cluster

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestOutage: two of three nodes are paused. At the third node every write gets a definite answer,
// whichever node led the store. Afterwards the stores that got no request have their previous
// leaders, in the same term.
func TestOutage(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		left := c.Nodes[2]
		const stores = 9
		terms, asked, idle := map[string]uint64{}, []string{}, []string{}
		for i := range stores {
			name := fmt.Sprintf("store_%d", i)
			c.CreateStore(cl, name)
			terms[name] = e2e.Lead(t, c, cl, name, c.Nodes[i%3].Name)
			if i < 3 {
				asked = append(asked, name) // one store for each leading node
			} else {
				idle = append(idle, name)
			}
		}
		nc := left.Connect()
		for _, n := range c.Nodes[:2] {
			n.Signal(syscall.SIGSTOP)
		}
		for _, name := range asked {
			testcluster.Eventually(t, "a write to "+name+" is refused with no_leader", func() error {
				m, err := nc.Request("es."+name+".write.append.s",
					[]byte(`{"events":[{"id":"e","type":"A"}]}`), 5*time.Second)
				if errors.Is(err, nats.ErrTimeout) {
					return err // the write went to a paused node before this node noticed the pause
				}
				if err != nil {
					t.Fatal(err)
				}
				if got, want := m.Header.Get(api.HeaderErrorCode), fmt.Sprint(api.ErrNoLeader.Code); got != want {
					return fmt.Errorf("%q: %s", got, m.Data)
				}
				return nil
			})
		}
		for _, n := range c.Nodes[:2] {
			n.Signal(syscall.SIGCONT)
		}
		for _, name := range slices.Concat(asked, idle) {
			testcluster.Eventually(t, name+" takes writes again", func() error {
				_, failed := e2e.Request[api.AppendResponse](t, nc, "es."+name+".write.append.s",
					`{"events":[{"id":"e","type":"A"}]}`)
				if failed != nil {
					return failed
				}
				return nil
			})
			page, failed := e2e.Request[api.ReadResponse](t, nc, "es."+name+".read.all", "")
			if failed != nil || len(page.Events) != 1 {
				t.Errorf("%s: %v, %+v", name, failed, page)
			}
		}
		for _, name := range idle {
			if now := leaderSince(c, cl, name, terms[name]); now.Term != terms[name] {
				t.Errorf("%s was left alone, and is led in term %d instead of %d", name, now.Term, terms[name])
			}
		}
	})
}

// leaderSince returns the store's leader, once the list of leaders has the term or a later one.
func leaderSince(c *testcluster.Cluster, cl *client.Client, store string, term uint64) (now api.StoreLeader) {
	c.T.Helper()
	testcluster.Eventually(c.T, fmt.Sprintf("term %d of %s is listed", term, store), func() error {
		now = c.Leader(cl, store)
		if now.Term < term {
			return fmt.Errorf("the list has %+v", now)
		}
		return nil
	})
	return now
}

// TestNoWriteGoesToANodeThatHangs: once a store has another leader, none of its writes waits for the
// old one.
func TestNoWriteGoesToANodeThatHangs(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		hung := c.Node(c.Leader(cl, "orders").Leader)
		var others []*nats.Conn
		for _, n := range c.Nodes {
			if n != hung {
				others = append(others, n.Connect())
			}
		}
		hung.Signal(syscall.SIGSTOP)
		defer hung.Signal(syscall.SIGCONT)
		write := func(nc *nats.Conn, i int, within time.Duration) error {
			m, err := nc.Request("es.orders.write.append.s",
				fmt.Appendf(nil, `{"events":[{"id":"e%d","type":"A"}]}`, i), within)
			if err == nil && m.Header.Get(api.HeaderErrorCode) != "" {
				err = errors.New(m.Header.Get(api.HeaderError))
			}
			return err
		}
		for i, nc := range others {
			testcluster.Eventually(t, "another node leads", func() error { return write(nc, i, time.Second) })
		}
		for i := range 200 {
			if err := write(others[i%2], 100+i, e2e.RequestTimeout); err != nil { // the old leader would never answer
				t.Fatalf("write %d after that: %v", i, err)
			}
		}
	})
}

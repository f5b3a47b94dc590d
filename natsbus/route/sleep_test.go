package route

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/natsbus/server"
)

// sleep closes the store, which node a leads.
func (w *world) sleep() {
	undo, err := w.all[0].Withdraw(orders)
	w.must(err)
	for _, m := range w.all[:2] {
		m.Closing(orders.Name, m, false)
	}
	undo()
	w.asleep.Store(true)
}

// Only the client's own node gets a copy of a write. If all three nodes did, it would be written three times.
func TestCopiesStayAtTheirNode(t *testing.T) {
	w := newWorld(t)
	for _, m := range w.all {
		w.sleep()
		if m.Reaches(orders.Name) {
			t.Fatal("a store that sleeps has a subscription")
		}
		client := m.connect()
		client.send()
		client.check()
		w.awaitDirect(w.all...)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.written) != 60 {
		t.Errorf("%d writes of 60", len(w.written))
	}
}

func TestAStoreThatHasWokenSubscribesOnDemand(t *testing.T) {
	w := newWorld(t)
	a, client := w.all[0], w.all[2].connect()
	for name, demand := range map[string]func(){
		"one more write":         func() { client.sendSome(1) },
		"the owner is asked for": func() { w.all[1].Owns(t.Context(), a.id, orders) },
	} {
		w.sleep()
		client.sendSome(SubscribeAfter - 1)
		w.await("the writes are replied to", func() bool {
			replies, _, _ := client.replies.Pending()
			return replies == client.sent
		})
		w.await("the leader rests", func() bool {
			r := a.Get(orders.Name)
			r.mu.Lock()
			defer r.mu.Unlock()
			return !r.running
		})
		if a.Reaches(orders.Name) {
			t.Fatalf("the leader has subscribed before %s", name)
		}
		demand()
		w.awaitDirect(w.all...)
	}
	client.check()
}

// A server of an old release passes copies of writes to other servers. Its own cluster handles the write, so
// a node must not even reply.
func TestCopiesOfAnOldPeerAreIgnored(t *testing.T) {
	w := newWorld(t)
	w.sleep()
	m := w.all[0]
	account := natsd.NewAccount(server.ClientAccount)
	old, err := natsd.NewServer(&natsd.Options{
		ServerName: "old", Host: "127.0.0.1", Port: -1, NoSigs: true, NoLog: true,
		Accounts: []*natsd.Account{account}, Users: []*natsd.User{{Username: "u", Account: account}}, NoAuthUser: "u",
		Cluster: natsd.ClusterOpts{Name: "c", Host: "127.0.0.1", Port: -1, PoolSize: -1},
		Routes:  natsd.RoutesFromStr("nats-route://" + m.cfg.Server.NATS.ClusterAddr().String()),
	})
	w.must(err)
	old.Start()
	t.Cleanup(old.Shutdown)
	nc, err := nats.Connect("", nats.InProcessServer(old))
	w.must(err)
	t.Cleanup(nc.Close)
	account, err = old.LookupAccount(server.ClientAccount)
	w.must(err)
	here, subject := m.connect(), "es.orders.write.x"
	w.must(here.conn.Flush())
	w.await("the old server knows the subscriptions", func() bool {
		return account.Interest(subject) == len(w.all) && account.Interest(here.replies.Subject) > 0
	})
	w.must(nc.PublishRequest(subject, here.replies.Subject, []byte("copy")))
	w.must(nc.Publish(here.replies.Subject, []byte("after the copy")))
	_, err = here.replies.NextMsg(time.Minute)
	w.must(err)
	w.await("the copy is looked at", func() bool { return m.gates.fence(t.Context()) == nil })
	w.must(errors.Join(m.cfg.Server.Flush(t.Context()), here.conn.Flush()))
	if replies, _, _ := here.replies.Pending(); replies > 0 || !w.asleep.Load() {
		t.Errorf("the copy has got %d replies; the store still sleeps: %v", replies, w.asleep.Load())
	}
}

func TestWritesWhileTheSubscriptionGoesAndComes(t *testing.T) {
	w := newWorld(t)
	busy, done := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for _, m := range w.all {
		client := m.connect()
		wg.Go(func() {
			watch.Poll(busy, 5*time.Millisecond, func() bool {
				// Limit the unanswered writes, so as not to flood a slow machine.
				if answered, _, _ := client.replies.Pending(); client.sent-answered <= 20 {
					client.send()
				}
				return client.sent == 20_000
			})
			client.check()
		})
	}
	for range 3 {
		w.sleep()
		w.all[0].Wake(t.Context(), orders.Name)
		w.awaitDirect(w.all...)
	}
	done()
	wg.Wait()
}

// lag stops the node from handling its copies of writes until resume is called.
func (c *writer) lag() (resume func()) {
	c.at.looks.Lock()
	c.at.must(c.conn.Publish("es.other.write.x", nil))
	return c.at.looks.Unlock
}

// The leader carries out writes, and dies before their copies are handled.
func TestCopiesOfALeaderThatDiedAreNotTaken(t *testing.T) {
	w := newWorld(t)
	c := w.all[2]
	client := c.connect()
	resume := client.lag()
	client.send()
	client.check()
	w.all[0].kill()
	w.await("its marker is gone", func() bool { return !c.Reaches(orders.Name) })
	resume()
	for range client.sent {
		m, err := client.replies.NextMsg(time.Minute)
		w.must(err)
		if !errors.Is(form.ErrorOf(m.Data), api.ErrOutcomeUnknown) {
			t.Fatalf("a copy is answered with %s", m.Data)
		}
	}
}

func TestTheMarkerStaysForANodeThatLags(t *testing.T) {
	t.Parallel() // each round lasts until its time-out
	w := newWorld(t)
	c := w.all[2]
	client := c.connect()
	defer client.lag()()
	client.send()
	client.check()
	if _, err := w.all[0].Withdraw(orders); err == nil || !c.Reaches(orders.Name) {
		t.Errorf("the subscription went before the copies were looked at: %v", err)
	}
}

// A node that was paused learns of the two interest markers over different links, in any order.
func TestARelayKeepsItsMarkerForANodeThatWasMissed(t *testing.T) {
	w := newWorld(t)
	a, b, c := w.all[0], w.all[1], w.all[2]
	client := c.connect()
	resume := sync.OnceFunc(client.lag())
	defer resume()
	client.send()
	client.check()
	w.cDown.Store(true)
	w.elect("b")
	w.await("the relay is relieved", func() bool {
		return b.Owns(t.Context(), b.id, orders) && !a.Get(orders.Name).sub.exists()
	})
	if b.Get(orders.Name).sub.others() != 1 {
		t.Error("the relay's marker went before the copies were looked at")
	}
	w.cDown.Store(false)
	resume()
	w.awaitDirect(w.all...)
}

func TestANodeThatStopsLeavesNoDoubt(t *testing.T) {
	w := newWorld(t)
	a, c := w.all[0], w.all[2]
	w.sleep()
	c.Stop()
	client := a.connect()
	resume := client.lag()
	client.send()
	c.kill()
	w.await("its link is gone", func() bool { return len(a.cfg.Server.Links()) == 1 })
	resume()
	client.check()
}

// startHosted starts a fourth node that does not serve, and waits until another node takes its clients'
// writes.
func (w *world) startHosted() *member {
	d := w.start("d")
	d.awaitLinks(3)
	w.await("it has a host", func() bool {
		d.gates.mu.Lock()
		defer d.gates.mu.Unlock()
		return d.gates.host != ""
	})
	return d
}

func TestANodeThatDoesNotServeHasAHost(t *testing.T) {
	w := newWorld(t)
	w.sleep()
	d := w.startHosted()
	client := d.connect()
	client.send()
	client.check()
}

// Raft runs before a node serves, so the node may already lead while its clients' writes wait at another
// node, its host. It must accept those writes while it waits for the host to finish them.
func TestANodeThatStartsTakesWritesAtOnce(t *testing.T) {
	w := newWorld(t)
	w.sleep()
	d := w.startHosted()
	w.mu.Lock()
	w.leader = d.id
	w.term++
	w.mu.Unlock()
	a, replied := w.all[0], make(chan []byte, 1)
	_, err := a.cfg.Peers.AnswerAs("busy", askHost, func([]byte) (any, error) {
		m, err := a.cfg.Peers.AskMsg(t.Context(), d.id, AskWrite, []byte("x"),
			nats.Header{peer.HeaderSubject: {"es.orders.write.x"}})
		if err != nil {
			m = &nats.Msg{Data: []byte(err.Error())}
		}
		replied <- m.Data
		return true, nil
	})
	w.must(err)
	w.await("the busy host is known", func() bool { return d.cfg.Peers.Knows("busy", askHost) })
	d.gates.mu.Lock()
	d.gates.host = "busy"
	d.gates.mu.Unlock()
	w.must(d.Serve(w, w, func() { d.Lead(orders, d, d.Leadership) }))
	if got := <-replied; string(got) != "{}" {
		t.Errorf("the host's write is answered with %s", got)
	}
}

// A forwarded write finds the store asleep, and the next one of its run finds it awake.
func TestARunEndsAtAStoreThatSleeps(t *testing.T) {
	w := newWorld(t)
	w.sleep()
	for _, name := range []string{"first", "second"} {
		header := nats.Header{peer.HeaderSubject: {"es.orders.write.x"}, headerRun: {"one"}}
		m, err := w.all[1].cfg.Peers.AskMsg(t.Context(), "a", AskWrite, []byte(name), header)
		w.must(err)
		if !errors.Is(form.ErrorOf(m.Data), api.ErrNotLeader) {
			t.Errorf("the %s is answered with %s", name, m.Data)
		}
		w.all[0].Wake(t.Context(), orders.Name)
	}
}

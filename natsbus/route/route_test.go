package route

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
)

// Writes are stuck at the former leader, then at the client's node. Later writes overtake them in neither case.
func TestAHandOverWaitsForSlowNodes(t *testing.T) {
	w := newWorld(t)
	a, b, c := w.all[0], w.all[1], w.all[2]
	client := c.connect()
	a.turn.Lock()
	c.turn.Lock()
	client.send()
	w.elect("b")
	c.awaitGate(held)
	client.send()
	a.turn.Unlock()
	c.awaitGate(open)
	client.send()
	w.await("the new leader has the last writes", func() bool { return b.Get(orders.Name).sub.handled.Load() == 20 })
	c.turn.Unlock()
	client.check()
	w.awaitDirect(w.all...)
}

// lagging is a replica that has yet to notice the end of its term, as when Raft waits for the disk.
type lagging struct {
	*member
	leadership raftnode.Leadership
}

func (l *lagging) Leadership() raftnode.Leadership { return l.leadership }

// A former leader must not subscribe again after the hand-over. A second subscription would get some of each
// client's writes, and the client's other writes would overtake them.
func TestARelievedLeaderDoesNotSubscribeAgain(t *testing.T) {
	w := newWorld(t)
	a, b, c := w.all[0], w.all[1], w.all[2]
	old := &lagging{a, a.Leadership()}
	a.Lead(orders, old, old.Leadership)
	w.mu.Lock()
	w.leader = "b"
	w.term++
	w.mu.Unlock()
	b.Lead(orders, b, b.Leadership)
	w.await("the hand-over ends", func() bool { return b.Owns(t.Context(), "b", orders) })
	r := a.Get(orders.Name)
	w.await("the last leader has nothing left to do", func() bool {
		f, _ := r.facts()
		return next(f) == rest
	})
	if r.sub.exists() {
		t.Fatal("the last leader has subscribed again")
	}
	if r.leadsIn(old.leadership.Term) {
		t.Fatal("a hand-over that the last leader has begun would go on to subscribe")
	}
	client := c.connect()
	client.send()
	client.check()
}

// A replica that was removed from its group hears of no later leader, and stays open until its node learns of the move.
func TestARemovedReplicaDoesNotMisleadWrites(t *testing.T) {
	w := newWorld(t)
	c := w.all[2]
	removed := &lagging{c, c.Leadership()}
	c.Lead(orders, removed, removed.Leadership)
	c.gates.divertAll(becauseStopping) // so that its writes take the queue, as held ones do
	client := c.connect()
	w.elect("b")
	client.send()
	client.check()
}

// A node that is asked to unsubscribe may become the next leader. Its own hand-over then waits for the asker's, so it
// must answer without waiting for its own.
func TestTwoHandOversDoNotWaitForEachOther(t *testing.T) {
	w := newWorld(t)
	r := w.all[1].Get(orders.Name)
	r.turn.Lock() // as its hand-over does
	defer r.turn.Unlock()
	var answered atomic.Bool
	go func() {
		answered.Store(r.onRelieve(t.Context(), question{Store: orders, Term: 1, Leader: "a"}) == nil)
	}()
	w.await("the question waits", func() bool {
		stacks := make([]byte, 4<<20)
		return bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte("onRelieve"))
	})
	w.elect("b")
	w.await("the question is answered", answered.Load)
}

// No node subscribes in a dead leader's place. Writes wait at their clients' nodes.
func TestWritesWaitForTheNextLeader(t *testing.T) {
	w := newWorld(t)
	b, c := w.all[1], w.all[2]
	near, far := b.connect(), c.connect()
	w.all[0].kill()
	w.elect("")
	b.awaitLinks(1)
	c.awaitLinks(1)
	w.await("no node is subscribed", func() bool { return !b.Reaches(orders.Name) && !c.Reaches(orders.Name) })
	c.turn.Lock()
	near.send()
	far.send()
	w.elect("b")
	w.await("the new leader subscribes", func() bool { return c.Reaches(orders.Name) })
	c.awaitGate(open)
	far.send()
	w.await("the new leader has the last writes", func() bool { return b.Get(orders.Name).sub.handled.Load() == 20 })
	c.turn.Unlock()
	near.check()
	far.check()
	w.awaitDirect(b, c)
}

func TestOrderWhileAllStoresAreDiverted(t *testing.T) {
	w := newWorld(t)
	a, c := w.all[0], w.all[2]
	client := c.connect()
	a.turn.Lock()
	client.send()
	c.gates.divertAll(becauseCutOff)
	client.send()
	w.await("the later writes are forwarded", func() bool { return !a.Get(orders.Name).forwarded.free() })
	c.gates.undivertAll(becauseCutOff)
	client.send()
	a.turn.Unlock()
	client.check()
	w.awaitDirect(w.all...)
	w.await("the route of a store of other nodes is forgotten", func() bool {
		c.sweep(time.Now())
		return c.Get(orders.Name) == nil
	})
}

// A leader makes a node hold its clients' writes, and never releases them.
func TestAGateThatIsLeftClosed(t *testing.T) {
	w := newWorld(t)
	c := w.all[2]
	client := c.connect()
	w.must(c.Find(orders.Name).closeGate(question{Store: orders, Term: 1, Leader: "b"}, held))
	client.send()
	client.check()
	w.awaitDirect(w.all...)
}

func TestWhatIsTriedAgain(t *testing.T) {
	w := newWorld(t)
	try := func(m *member, data []byte, repeatable bool) Outcome {
		got := make(chan Outcome, 1)
		write := m.write(&nats.Msg{Subject: "es.orders.write.x", Data: data}, false, func(o Outcome) { got <- o })
		write.Repeatable = repeatable
		m.Find(orders.Name).Enter(write)
		return <-got
	}
	for _, m := range w.all {
		for _, row := range []struct {
			first                     *api.Error
			repeatable, again, doubts bool
		}{
			{api.ErrNotLeader, false, true, false}, {api.ErrOutcomeUnknown, true, true, true},
			{api.ErrOutcomeUnknown, false, false, false}, {api.ErrWrongVersion, true, false, false},
		} {
			w.mu.Lock()
			w.refusal = row.first
			w.mu.Unlock()
			if o := try(m, []byte("x"), row.repeatable); (o.Err == nil) != row.again ||
				(o.Doubt != nil) != row.doubts || !row.again && !errors.Is(o.Err, row.first) {
				t.Errorf("at %s, %+v: %+v", m.id, row, o)
			}
		}
	}
	if o := try(w.all[1], make([]byte, api.MaxPayload), true); !errors.Is(o.Err, api.ErrTooLarge) {
		t.Errorf("a write that is too large to be forwarded: %v", o.Err)
	}
}

// The new leader dies during a hand-over. The former leader may have earlier writes, so the nodes keep
// holding theirs until another leader takes over.
func TestTheNewLeaderDiesInAHandOver(t *testing.T) {
	w := newWorld(t)
	a, b, c := w.all[0], w.all[1], w.all[2]
	client := c.connect()
	w.elect("")
	client.send()
	w.must(c.Find(orders.Name).closeGate(question{Store: orders, Term: 2, Leader: "b"}, held))
	client.send()
	b.kill()
	w.await("the leader is gone", func() bool { return !c.cfg.Peers.Knows("b", askOpen) })
	if f, _ := c.Find(orders.Name).facts(); f.gate != held || f.lapsed {
		t.Errorf("the gate lets writes go: %+v", f)
	}
	w.elect("a")
	client.check()
	w.awaitDirect(a, c)
}

// A node that forwards a write may not know that its store was recreated, so the leader must check that.
func TestAForwardedWriteKeepsItsIncarnation(t *testing.T) {
	w := newWorld(t)
	m, outcome := w.all[2], make(chan Outcome, 1)
	msg := &nats.Msg{Subject: "es.orders.write.x", Data: []byte("of "), Header: nats.Header{"Store-Incarnation": {"7"}}}
	m.Find(orders.Name).Enter(m.write(msg, false, func(o Outcome) { outcome <- o }))
	if o := <-outcome; o.Err != nil {
		t.Fatal(o.Err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(w.written, []string{"of 7"}) {
		t.Errorf("written: %q", w.written)
	}
}

func TestAWriteStopsWaitingWhenItsStoreIsDropped(t *testing.T) {
	w := newWorld(t)
	w.elect("")
	m, outcome := w.all[1], make(chan Outcome, 1)
	m.Find(orders.Name).Enter(m.write(&nats.Msg{Subject: "es.orders.write.x"}, false, func(o Outcome) { outcome <- o }))
	m.Closing(orders.Name, m, true)
	if o := <-outcome; o.Err != ErrDropped {
		t.Errorf("got %v", o.Err)
	}
}

// The former leader's replica is removed while the next leader has no slot for the hand-over.
func TestARelayWithoutAReplica(t *testing.T) {
	w := newWorld(t)
	a, b := w.all[0], w.all[1]
	for range movesAtOnce {
		b.moves <- struct{}{}
	}
	w.elect("b")
	a.Closing(orders.Name, a, false)
	client := w.all[2].connect()
	client.send()
	client.check()
	<-b.moves
	w.awaitDirect(w.all...)
}

// A write is routed just before its node begins to hold writes, and arrives at the new leader's subscription.
// It must not overtake the writes at the former leader.
func TestALateWriteStaysBehindTheRelay(t *testing.T) {
	w := newWorld(t)
	a, b, c := w.all[0], w.all[1], w.all[2]
	client := c.connect()
	a.turn.Lock()
	client.send()
	w.elect("b")
	sub := &b.Get(orders.Name).sub
	w.await("the new leader subscribes", sub.exists)
	sub.receive(&nats.Msg{
		Sub: sub.writes.Load(), Reply: client.replies.Subject, Data: fmt.Append(nil, c.id, client.sent),
	})
	client.sent++
	client.send()
	a.turn.Unlock()
	client.check()
}

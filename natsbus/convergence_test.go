package natsbus

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/stores/replica"
)

// After a store is dropped and recreated, the old store answers no question about the new one, and the
// new store does.
func TestAnOldStoreDoesNotStandForANewOne(t *testing.T) {
	b, m, open := lone(t)
	first := open("orders", 1)
	long, end := context.WithTimeout(t.Context(), time.Minute)
	defer end()
	for incarnation, want := range map[uint64]bool{1: true, 2: false} {
		if got := owns(b, route.Store{Name: "orders", Incarnation: incarnation}); got != want {
			t.Errorf("the route of incarnation 1 stands for incarnation %d: %v", incarnation, got)
		}
	}
	if leader, err := b.config.awaitServing(long, storeOf(first)); err != nil || leader != b.node.cfg.ServerID {
		t.Errorf("incarnation 1 is led by %q, %v", leader, err)
	}
	ctx, cancel := context.WithTimeout(long, 3*askAgain)
	defer cancel()
	if _, err := b.config.awaitServing(ctx, route.Store{Name: "orders", Incarnation: 2}); !errors.Is(err,
		context.DeadlineExceeded) {
		t.Errorf("incarnation 2 is said to serve before it is there: %v", err)
	}
	serves := make(chan error, 1)
	go func() { // ends when incarnation 2 serves, or the time is over
		_, err := b.config.awaitServing(long, route.Store{Name: "orders", Incarnation: 2})
		serves <- err
	}()
	m.Follow(nil, []string{first.Name()})
	if owns(b, storeOf(first)) {
		t.Error("the route of a dropped store stands for it")
	}
	second, err := m.Open(replica.Spec{Name: "orders", ID: 1, Incarnation: 2, Members: first.Members()})
	if err != nil {
		t.Fatal(err)
	}
	if err := <-serves; err != nil {
		t.Errorf("incarnation 2 does not serve: %v", err)
	}
	// Before a leader has the write subscription, writes reach it through their client's node.
	reply, err := b.Server.Clients.Request("es.orders.write.append.a", []byte(`{"events":[{"type":"T"}]}`), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if version, err := second.LastVersion("a"); err != nil || version != 0 {
		t.Errorf("incarnation 2 serves, and has not taken the append: version %d, %v; the reply is %s",
			version, err, reply.Data)
	}
	await(t, func() bool { return owns(b, storeOf(second)) }, "incarnation 2 never gets the write subscription")
}

// A write that reached the write subscription of a dropped store is not written to a later store of the same
// name, because another node may already have replied that the store does not exist.
func TestAWriteToADroppedStoreIsNotForTheNext(t *testing.T) {
	b, m, open := lone(t)
	old := open(api.ConfigStore, 1) // the store config is used because it exists without a record
	ws := b.node.routes.Get(old.Name())
	m.Follow(nil, []string{old.Name()})
	open(old.Name(), 2)
	if b.node.routes.Get(old.Name()) == ws {
		t.Fatal("the old route is still there")
	}
	r, reply := asked(t, b, "es.config.write.put.orders", "")
	b.writes.Write(r.msg, false, ws)
	if got := reply().Data; !errors.Is(form.ErrorOf(got), api.ErrNotReady) {
		t.Errorf("replied %s", got)
	}
}

// A node is asked again as long as it replies that it needs more time. A node that refuses, hangs or is
// absent is left out.
func TestAwaitNodes(t *testing.T) {
	b := alone(t)
	answers := map[string][]string{
		"ready": {"yes"}, "slow": {"later", "later", "yes"}, "damaged": {"later", "the disk is broken", "yes"},
		"hangs": nil, "hangs-too": nil,
	}
	for id, texts := range answers {
		if _, err := b.Server.Peers.Subscribe("node."+id+"."+askReaches, func(m *nats.Msg) {
			if len(texts) > 0 {
				m.Respond([]byte(texts[0]))
				texts = texts[1:]
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Server.Peers.Flush(t.Context()); err != nil { // otherwise a node seems to be absent
		t.Fatal(err)
	}
	yes := b.config.awaitNodes(t.Context(), []string{"hangs", "hangs-too", "absent", "damaged", "slow", "ready"},
		askReaches, route.Store{})
	if !slices.Equal(yes, []string{"slow", "ready"}) {
		t.Errorf("%v have said yes", yes)
	}
}

// A node replies that it needs more time before the asking node stops listening.
func TestOrLater(t *testing.T) {
	over, cancel := context.WithCancel(t.Context())
	cancel()
	answer, damaged := orLater(func(_ context.Context, result error) error { return result }), errors.New("damaged")
	if late, refused, yes := answer(over, over.Err()), answer(t.Context(), damaged),
		answer(over, nil); late != errLater || refused != damaged || yes != nil {
		t.Errorf("answered %v, %v and %v", late, refused, yes)
	}
	if laterAfter+time.Second/2 > silentFor {
		t.Error("a node that takes longer counts as silent")
	}
}

package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// mailbox sends several requests at once and collects the answers.
type mailbox struct {
	t       testing.TB
	nc      *nats.Conn
	answers map[string]chan *nats.Msg // by subject
}

func (b *mailbox) ask(subject, payload string) {
	b.t.Helper()
	c := make(chan *nats.Msg, 1)
	sub, err := b.nc.ChanSubscribe(nats.NewInbox(), c)
	if err == nil {
		err = b.nc.PublishRequest(subject, sub.Subject, []byte(payload))
	}
	if err != nil {
		b.t.Fatal(err)
	}
	b.answers[subject] = c
}

// answer returns the reply to the request on the subject. There may be none, because NATS delivers at most
// once, and the routes of a paused node may have broken.
func (b *mailbox) answer(subject string, into any) (failed *api.Error, came bool) {
	b.t.Helper()
	select {
	case m := <-b.answers[subject]:
		if len(m.Data) == 0 { // no responders
			return nil, false
		}
		b.t.Logf("%s: %s", subject, m.Data)
		var head api.Reply
		if err := json.Unmarshal(m.Data, &head); err != nil {
			b.t.Fatal(err)
		}
		if err := json.Unmarshal(m.Data, into); err != nil {
			b.t.Fatal(err)
		}
		return head.Error, true
	case <-time.After(e2e.RequestTimeout):
		return nil, false
	}
}

// TestPausedLeaderAnswersNothingOld: requests wait at a paused leader while a new leader takes over. When the
// old leader resumes, it sees the requests before it learns of its successor, and must not answer them from
// its outdated state.
func TestPausedLeaderAnswersNothingOld(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		for try := 1; ; try++ {
			if answered := askPausedLeader(t, c, fmt.Sprint("orders", try)); answered >= 4 {
				return
			} else if try == 3 {
				t.Fatalf("%d requests were answered: the test has seen too little", answered)
			}
		}
	})
}

func askPausedLeader(t *testing.T, c *testcluster.Cluster, store string) (answered int) {
	cl := c.Client()
	if _, failed := e2e.Request[api.ConfigPutResponse](t, cl.Conn(), "es.config.write.put."+store,
		`{"options":{"limits":{"max_streams":2}}}`); failed != nil {
		t.Fatal(failed)
	}
	old := c.Node(c.Leader(cl, store).Leader)
	// Another store is transferred back. As that store's real leader, the node may apply old limits until it
	// has caught up with the configuration.
	other := store + "-moved"
	c.CreateStore(cl, other)
	term := e2e.Lead(t, c, cl, other, old.Name)
	ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
	defer cancel()
	if _, err := cl.Transfer(ctx, api.ConfigStore, old.Name); err != nil {
		t.Fatal(err)
	}
	var rest *nats.Conn
	for _, node := range c.Nodes {
		if node != old {
			rest = node.Connect()
		}
	}
	write := "es." + store + ".write."
	for _, stream := range []string{"a", "b"} {
		if _, failed := e2e.Request[api.AppendResponse](t, cl.Conn(), write+"append."+stream,
			`{"events":[{"type":"T"}]}`); failed != nil {
			t.Fatal(failed)
		}
	}
	known := e2e.Subscription{T: t, NC: rest, Store: store, Name: "known"}
	known.Create(`{}`)
	known.Fetch(`{"limit":1}`)
	known.Ack(`{"positions":[1]}`)
	box := &mailbox{t: t, nc: old.Connect(), answers: map[string]chan *nats.Msg{}}

	old.Signal(syscall.SIGSTOP)
	defer old.Signal(syscall.SIGCONT)
	done := func(subject, payload string) {
		testcluster.Eventually(t, subject, func() error {
			m, err := rest.Request(subject, []byte(payload), e2e.RequestTimeout)
			if err != nil {
				return err
			}
			if code := m.Header.Get(api.HeaderErrorCode); code != "" {
				return errors.New(string(m.Data))
			}
			return nil
		})
	}
	done(write+"append.a", `{"events":[{"type":"T","id":"third"}]}`)
	done("es."+other+".write.append.a", `{"events":[{"type":"T"}]}`)
	done("es.config.write.put."+store, `{"options":{"limits":{"max_streams":3}}}`)
	later := e2e.Subscription{T: t, NC: rest, Store: store, Name: "later"}
	done(later.Subject("create"), `{}`)
	done("es.config.write.put."+store+"-new", `{}`)
	var third uint64
	testcluster.Eventually(t, "the third event is delivered", func() error {
		for _, e := range known.Fetch(`{"wait_ms":100}`) {
			if e.ID == "third" {
				third = e.Position
				return nil
			}
		}
		return errors.New("it is not there")
	})

	// All of these wait in the paused node's socket.
	ack, fetch, room, drop := known.Subject("ack"), later.Subject("fetch"), write+"append.c",
		"es.config.write.delete."+store+"-new"
	nack := later.Subject("nack")
	box.ask(ack, fmt.Sprintf(`{"positions":[%d]}`, third))
	box.ask(fetch, `{"wait_ms":100}`)
	box.ask(nack, `{"positions":[1]}`)
	box.ask(room, `{"events":[{"type":"T"}]}`)
	box.ask(drop, ``)
	transfer := "es.cluster.write.transfer." + other
	box.ask(transfer, fmt.Sprintf(`{"to":%q}`, old.Name))
	if err := box.nc.FlushTimeout(10 * time.Millisecond); err == nil {
		t.Fatal("the node answers a ping, though it stands still")
	}
	old.Signal(syscall.SIGCONT)

	var acked api.SubscriptionAckResponse
	if failed, came := box.answer(ack, &acked); came {
		answered++
		info, ferr := e2e.Request[api.SubscriptionResponse](t, rest, "es."+store+".read.subscription.known", "")
		if ferr != nil {
			t.Fatal(ferr)
		}
		// acked.Done may be 0, because the ack may have been tried twice.
		if failed != nil && !failed.Retryable() || failed == nil && info.Acked < 2 {
			t.Errorf("the ack: %v, done %d; of the subscription %d are acknowledged", failed, acked.Done, info.Acked)
		}
	}
	for _, subject := range []string{fetch, nack, room, drop} {
		if failed, came := box.answer(subject, &struct{}{}); came {
			answered++
			if failed != nil && !failed.Retryable() {
				t.Errorf("%s was refused for what the old leader remembers: %v", subject, failed)
			}
		}
	}
	var moved api.TransferResponse
	if failed, came := box.answer(transfer, &moved); came {
		answered++
		if failed != nil && !failed.Retryable() || failed == nil && (moved.Leader != old.Name || moved.Term <= term) {
			t.Errorf("the transfer to the old leader, which led in term %d: %v %+v", term, failed, moved)
		}
	}
	c.WaitReady()
	return answered
}

// TestPausedLeaderPublishesNothingOld: the entries of a paused leader are committed by the next leader, which
// then writes more. When the old leader resumes, it must not publish its entries as live events, since they
// would arrive after newer ones.
func TestPausedLeaderPublishesNothingOld(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		old, rest := c.Nodes[0], c.Nodes[1:]
		// Lead waits for the end of the hand-over, during which a leader holds writes back until all nodes
		// have answered.
		e2e.Lead(t, c, cl, "orders", old.Name)
		subs := map[string]*nats.Subscription{}
		for _, node := range c.Nodes {
			nc := node.Connect()
			sub, err := nc.SubscribeSync("es.orders.event.>")
			if err == nil {
				err = nc.Flush()
			}
			if err != nil {
				t.Fatal(err)
			}
			subs[node.Name] = sub
		}
		atOld, atRest := old.Connect(), rest[0].Connect()
		publish := func(nc *nats.Conn, id string) func() error {
			return func() error {
				m, err := nc.Request("es.orders.write.append.s",
					[]byte(fmt.Sprintf(`{"events":[{"type":"T","id":%q}]}`, id)), e2e.RequestTimeout)
				if err == nil && m.Header.Get(api.HeaderErrorCode) != "" {
					err = errors.New(string(m.Data))
				}
				return err
			}
		}
		testcluster.Eventually(t, "an append", publish(atOld, "first"))

		// The followers read the old leader's entries from their sockets only after it has been paused, so it
		// does not see their answers.
		for _, node := range rest {
			node.Signal(syscall.SIGSTOP)
		}
		for i := range 20 {
			if err := atOld.Publish("es.orders.write.append.s",
				[]byte(fmt.Sprintf(`{"events":[{"type":"T","id":"held-%d"}]}`, i))); err != nil {
				t.Fatal(err)
			}
		}
		if err := atOld.Flush(); err != nil {
			t.Fatal(err)
		}
		testcluster.Eventually(t, "the leader has one in its log, and sends it", func() error {
			files, err := filepath.Glob(filepath.Join(old.Data, "raft-*.wal"))
			if err != nil {
				return err
			}
			for _, file := range files {
				if raw, err := os.ReadFile(file); err != nil || bytes.Contains(raw, []byte("held-")) {
					return err
				}
			}
			return errors.New("there is none")
		})
		old.Signal(syscall.SIGSTOP)
		for _, node := range rest {
			node.Signal(syscall.SIGCONT)
		}
		testcluster.Eventually(t, "the next leader goes on", publish(atRest, "newer"))
		old.Signal(syscall.SIGCONT)
		testcluster.Eventually(t, "the old leader is back", publish(atOld, "last"))
		c.WaitSame("orders")
		for name, sub := range subs {
			last, order := 0, ""
			for {
				m, err := sub.NextMsg(time.Second)
				if err != nil {
					break
				}
				position, err := strconv.Atoi(m.Header.Get("ce-position"))
				if err != nil {
					t.Fatal(err)
				}
				order += fmt.Sprintf(" %d(%s)", position, m.Header.Get("ce-id"))
				if position <= last {
					t.Errorf("%s: %d came behind %d", name, position, last)
				}
				last = position
			}
			t.Logf("%s:%s", name, order)
		}
	})
}

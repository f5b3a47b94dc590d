package clients

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestTwoTenants: two users with one store each try everything they can to receive or change the other's
// data. A node answers every request that it refuses. Where a request gets no answer, the answer to a later
// request shows that the node has processed it.
func TestTwoTenants(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 3)
		g.CreateStore(g.Admin, "orders")
		g.CreateStore(g.Admin, "acme")
		// The test provokes refusals on purpose.
		quiet := nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
		alice := g.AddUser("alice", api.Grant{Role: api.Admin, Stores: []string{"orders"}})
		bob := g.AddUser("bob", api.Grant{Role: api.Admin, Stores: []string{"acme"}})

		for _, node := range g.Nodes {
			a, b := node.Connect(alice.Login(), quiet), g.Nodes[0].Connect(bob.Login(), quiet)
			// Everything that bob can receive goes to this channel.
			heard := make(chan *nats.Msg, 10_000)
			for _, subject := range []string{
				"_INBOX.>", "es.acme.event.>", "es.acme.cloudevent.>", "es.acme.push.>", ">", "es.>",
				"es.*.event.>", "es.orders.event.>", "_R_.>", "$SYS.>",
			} {
				if _, err := b.ChanSubscribe(subject, heard); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := b.ChanQueueSubscribe("es.orders.write.>", "$QUORATE.post.orders", heard); err != nil {
				t.Fatal(err)
			}
			if err := b.Flush(); err != nil {
				t.Fatal(err)
			}

			e2e.AppendAs(t, client.New(a), "orders", "order-1")
			for _, subject := range []string{
				"es.acme.event.x", "es.acme.cloudevent.x",
				"es.acme.push.x", "_INBOX.bob", "_R_.x", "$QUORATE.post.acme", "_QUORATE_READ.n1.es.acme.read.all",
				"_QUORATE_WRITE.n1.es.acme.write.append.x", "hello", "acme",
			} {
				if err := a.Publish(subject, []byte("from alice")); err != nil {
					t.Fatal(err)
				}
			}
			// A reply goes to the account that asked, whatever reply subject the request names. It reaches
			// neither bob nor, as a request, bob's store.
			for _, reply := range []string{
				"_INBOX.bob", "es.acme.write.append.forged", "es.acme.event.x", "$JS.ACK.x",
			} {
				for _, subject := range []string{
					"es.orders.read.info", "es.orders.write.append.order-2",
					"es.config.read.whoami", "$SYS.REQ.USER.INFO",
				} {
					if err := a.PublishRequest(subject, reply, []byte(`{"events":[{"type":"T"}]}`)); err != nil {
						t.Fatal(err)
					}
				}
			}
			// The header in which the server identifies the requester cannot be forged.
			for _, header := range []nats.Header{
				{"Nats-Request-Info": {`{"acc":"USER_bob"}`}},
				{"Nats-Request-Info": {`{"acc":"QUORATE_ADMIN"}`, `{"acc":"USER_bob"}`}},
				{"nats-request-info": {`{"acc":"USER_bob"}`}, "NATS-REQUEST-INFO": {`{"acc":"USER_bob"}`}},
			} {
				for store, want := range map[string]*api.Error{"orders": nil, "acme": api.ErrForbidden} {
					m := &nats.Msg{
						Subject: "es." + store + ".write.append.forged",
						Header:  header,
						Data:    []byte(`{"events":[{"type":"T","metadata":{"a":1}}]}`),
					}
					if err := e2e.Ask(t, a, m); want == nil && err != nil || want != nil && !errors.Is(err, want) {
						t.Errorf("at %s, an append to %s with headers %v: %v", node.Name, store, header, err)
					}
					if store == "acme" { // the append must also fail without a reply subject
						if err := a.PublishMsg(m); err != nil {
							t.Fatal(err)
						}
					}
				}
			}
			for what, m := range map[string]*nats.Msg{
				"to push events to others": {
					Subject: "es.orders.write.subscription.create.a",
					Data:    []byte(`{"deliver_subject":"es.acme.push.x"}`),
				},
				"to push events to anybody": {
					Subject: "es.orders.write.subscription.create.a", Data: []byte(`{"deliver_subject":"somewhere"}`),
				},
				"to push events as live ones": {
					Subject: "es.orders.write.subscription.create.a",
					Data:    []byte(`{"deliver_subject":"es.acme.event.x"}`),
				},
				"to see whether there is a store": {Subject: "es.nowhere.read.info"},
			} {
				if err := e2e.Ask(t, a, m); err == nil {
					t.Errorf("at %s, alice is allowed %s", node.Name, what)
				}
			}

			// The cluster's description of itself contains store names.
			services, err := a.SubscribeSync("_INBOX.services")
			if err == nil {
				err = a.PublishRequest("$SRV.STATS", services.Subject, nil)
			}
			if err != nil {
				t.Fatal(err)
			}

			// Both users get an answer to a later request, so the earlier messages and their effects
			// have been processed.
			for _, nc := range []*nats.Conn{a, b} {
				if err := e2e.Ask(t, nc, &nats.Msg{Subject: "es.config.read.whoami"}); err != nil {
					t.Fatal(err)
				}
			}
			if n, _, _ := services.Pending(); n > 0 {
				t.Errorf("at %s, alice is told what nodes lead", node.Name)
			}
			// bob's own event arrives last, so no message of alice's can still be in flight.
			e2e.AppendAs(t, client.New(b), "acme", "fence")
			for fenced := false; !fenced; {
				select {
				case m := <-heard:
					fenced = m.Subject == "es.acme.event.fence"
					if !fenced &&
						(strings.Contains(string(m.Data), "alice") || strings.Contains(string(m.Data), "orders") ||
							!strings.HasPrefix(m.Subject, "_INBOX.") && !strings.HasSuffix(m.Subject, ".fence")) {
						t.Errorf("at %s, bob hears %s %s", node.Name, m.Subject, m.Data)
					}
				case <-time.After(testcluster.Patience):
					t.Fatal("bob does not hear his own event")
				}
			}
		}

		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		for store, user := range map[string]string{"orders": "alice", "acme": "bob"} {
			n := 0
			for e, err := range g.Admin.Store(store).ReadAll(ctx, client.ReadOptions{}) {
				if err != nil {
					t.Fatal(err)
				}
				n++
				var by map[string]any
				if err := json.Unmarshal(e.Metadata, &by); err != nil || by[api.MetadataUser] != user {
					t.Errorf("event %s of store %s has metadata %s; %s has appended it",
						e.Stream, store, e.Metadata, user)
				}
			}
			if n < 3 {
				t.Errorf("store %s has %d events", store, n)
			}
		}
	})
}

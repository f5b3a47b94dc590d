package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestSleep: all that a store does works when it sleeps, and only work wakes it.
func TestSleep(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		tests := map[string]func(*sleepers, string){"transfer": transferAsleep, "erase": eraseAsleep}
		for name, test := range map[string]func(*sleepers, *client.Store){
			"reads": readAsleep, "waits": waitAsleep, "waits-in-vain": waitInVainAsleep, "followers": followAsleep,
			"postponed": postponeAsleep, "max-age": ageAsleep, "push": pushAsleep, "anew": recreateAsleep, "limits": limitAsleep,
		} {
			for _, replicas := range []int{1, 3} {
				tests[fmt.Sprint(name, "-", replicas)] = func(s *sleepers, store string) {
					test(s, s.create(store, api.StoreOptions{Replicas: replicas}))
				}
			}
		}
		sleepTogether(t, testcluster.Start(t, 3, sleepSoon...), tests)
	})
}

func readAsleep(s *sleepers, st *client.Store) {
	s.must(st.Subscription("s").Create(patiently(s.t), api.SubscriptionConfig{}))
	s.must(st.PutSnapshot(patiently(s.t), "s", api.SnapshotPutRequest{Data: []byte(`{}`)}))
	payloads := map[string]string{"event": `{"position":1}`, "outcomes": `{"position":1}`, "query": `{"query":{"items":[{"types":["T"]}]}}`}
	s.sleepThrough("reads", func() {
		s.have(1, st.Name())
		for _, n := range s.Nodes {
			for _, v := range api.Verbs {
				if v.Scope != api.ScopeStore || v.Class != api.ClassRead || v.Verb == "backup" || v.Verb == "backup_keys" {
					continue
				}
				subject := st.Name() + ".read." + v.Verb
				if v.Name != "" {
					subject += ".s"
				}
				s.asks(n, subject, payloads[v.Verb])
			}
			s.asks(n, st.Name()+".read.all", `{"consistency":"local","min_position":1}`)
			s.must(client.New(s.at(n)).Store(st.Name()).Backup(patiently(s.t), io.Discard, client.BackupOptions{}))
		}
	}, st.Name())
}

// begin sends a request. The function that it returns waits for the answer, and wants these events.
func (s *sleepers) begin(n *testcluster.Node, subject, payload string) (gets func(positions ...uint64)) {
	sub, err := s.at(n).SubscribeSync(nats.NewInbox())
	s.must(sub, err)
	s.must(nil, s.at(n).PublishRequest("es."+subject, sub.Subject, []byte(payload)))
	return func(want ...uint64) {
		s.t.Helper()
		m, err := sub.NextMsg(testcluster.Patience) // less than the longest wait_ms
		if err != nil {
			s.t.Fatalf("%s %s at %s: %v", subject, payload, n.Name, err)
		}
		var res api.ReadResponse
		var got []uint64
		err = json.Unmarshal(m.Data, &res)
		for _, e := range res.Events {
			got = append(got, e.Position)
		}
		if err != nil || res.Error != nil || fmt.Sprint(got) != fmt.Sprint(want) {
			s.t.Errorf("%s %s at %s: %s, want positions %v", subject, payload, n.Name, m.Data, want)
		}
	}
}

// subscribeEach makes a subscription for each node, under its name.
func (s *sleepers) subscribeEach(st *client.Store) {
	for _, n := range s.Nodes {
		s.must(st.Subscription(n.Name).Create(patiently(s.t), api.SubscriptionConfig{FromEnd: true}))
	}
}

// waitEverywhere begins each kind of request that waits, at each node.
func (s *sleepers) waitEverywhere(store string, after uint64, ms int) (get func(positions ...uint64)) {
	var all []func(...uint64)
	for _, n := range s.Nodes {
		all = append(all,
			s.begin(n, store+".read.all", fmt.Sprintf(`{"after":%d,"wait_ms":%d}`, after, ms)),
			s.begin(n, store+".read.stream.s", fmt.Sprintf(`{"from":%d,"wait_ms":%d}`, after, ms)),
			s.begin(n, store+".write.subscription.fetch."+n.Name, fmt.Sprintf(`{"wait_ms":%d}`, ms)))
	}
	return func(positions ...uint64) {
		s.t.Helper()
		for _, gets := range all {
			gets(positions...)
		}
	}
}

// waitAsleep begins to wait while the store is awake, and then while it sleeps.
func waitAsleep(s *sleepers, st *client.Store) {
	s.subscribeEach(st)
	get := s.waitEverywhere(st.Name(), 1, api.MaxWait)
	s.closed(st.Name())
	s.write(st.Name())
	get(2)
	for _, n := range s.Nodes {
		s.must(st.Subscription(n.Name).Ack(patiently(s.t), 2))
	}
	s.sleepThrough("requests that wait", func() { get = s.waitEverywhere(st.Name(), 2, api.MaxWait) }, st.Name())
	s.write(st.Name())
	get(3)
}

func waitInVainAsleep(s *sleepers, st *client.Store) {
	s.subscribeEach(st)
	s.waitEverywhere(st.Name(), 1, 1500)()
	s.sleepThrough("requests that get nothing", func() {
		s.waitEverywhere(st.Name(), 1, 0)()
		s.waitEverywhere(st.Name(), 1, 200)()
	}, st.Name())
}

// followAsleep has a follower of all, one of a stream, a consumer and a view at each node.
func followAsleep(s *sleepers, st *client.Store) {
	s.subscribeEach(st)
	ctx, cancel := context.WithCancel(s.t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	got := map[string]chan any{}
	start := func(name string, follow func(tell func(uint64)) error) {
		told := make(chan any, 100)
		got[name] = told
		wg.Go(func() { told <- follow(func(position uint64) { told <- position }) }) // ends with ctx
	}
	for _, n := range s.Nodes {
		at, o := client.New(s.at(n)).Store(st.Name()), client.ReadOptions{From: 1, Follow: true}
		for name, events := range map[string]func(func(api.Event, error) bool){"all": at.ReadAll(ctx, o), "a stream": at.ReadStream(ctx, "s", o)} {
			start("the follower of "+name+" at "+n.Name, func(tell func(uint64)) error {
				for e, err := range events {
					if err != nil {
						return err
					}
					tell(e.Position)
				}
				return nil
			})
		}
		start("the consumer at "+n.Name, func(tell func(uint64)) error {
			for m, err := range at.Subscription(n.Name).Messages(ctx, client.ConsumeOptions{}) {
				if err == nil {
					tell(m.Position)
					err = m.Ack()
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		start("the view at "+n.Name, func(tell func(uint64)) error {
			view := client.View{Store: at, Name: "view-" + n.Name, Apply: func(_ context.Context, b client.Batch) error {
				for _, e := range b.Events {
					if e.Position > 1 {
						tell(e.Position)
					}
				}
				return nil
			}}
			return view.Run(ctx)
		})
	}
	for want := uint64(2); want <= 3; want++ {
		s.closed(st.Name())
		s.write(st.Name())
		for name, told := range got {
			select {
			case position := <-told:
				if position != want {
					s.t.Fatalf("%s has got %v, want %d", name, position, want)
				}
			case <-time.After(testcluster.Patience):
				s.t.Fatalf("%s has not got %d", name, want)
			}
		}
	}
}

// dueIn is when something is due, so that the store falls asleep first.
const dueIn = 5 * time.Second

func postponeAsleep(s *sleepers, st *client.Store) {
	began := time.Now()
	var all []func(...uint64)
	for _, n := range s.Nodes {
		sub, fetch := st.Subscription(n.Name), st.Name()+".write.subscription.fetch."+n.Name
		s.must(sub.Create(patiently(s.t), api.SubscriptionConfig{}))
		s.begin(n, fetch, `{"wait_ms":60000}`)(1)
		s.must(sub.Nack(patiently(s.t), api.SubscriptionNackRequest{Positions: []uint64{1}, LaterMS: api.Delays{dueIn.Milliseconds()}}))
		all = append(all, s.begin(n, fetch, `{"wait_ms":60000}`))
	}
	for _, gets := range all {
		if gets(1); time.Since(began) < dueIn {
			s.t.Error("the event has come before it was due")
		}
	}
}

func ageAsleep(s *sleepers, st *client.Store) {
	s.must(st.SetStreamMetadata(patiently(s.t), "s", api.StreamMetadataRequest{MaxAge: uint64(dueIn / time.Second)}))
	term := s.asleep(st.Name())[0]
	if len(s.events(s.Nodes[0], st.Name())) == 0 {
		return // on a busy machine it was too old before the store slept
	}
	testcluster.Eventually(s.t, "the store wakes by itself", func() error {
		info, err := st.Info(patiently(s.t))
		if err == nil && info.Term == term {
			err = fmt.Errorf("%+v", info)
		}
		return err
	})
	s.asleep(st.Name())
	s.have(0, st.Name())
}

// pushAsleep: a listener comes later, at each node in turn. At last it puts its event off.
func pushAsleep(s *sleepers, st *client.Store) {
	sub := st.Subscription("mail")
	s.must(sub.Create(patiently(s.t), api.SubscriptionConfig{DeliverSubject: "mail." + st.Name(), FromEnd: true}))
	for i, n := range s.Nodes {
		s.write(st.Name())
		s.closed(st.Name())
		listener, err := s.at(n).SubscribeSync("mail." + st.Name())
		s.must(listener, err)
		s.must(listener.NextMsg(testcluster.Patience))
		position := uint64(i + 2)
		if i == len(s.Nodes)-1 {
			s.must(sub.Nack(patiently(s.t), api.SubscriptionNackRequest{Positions: []uint64{position}, LaterMS: api.Delays{dueIn.Milliseconds() - 1500}}))
			s.must(listener.NextMsg(testcluster.Patience))
		}
		s.must(nil, listener.Unsubscribe())
		s.asks(n, st.Name()+".write.subscription.ack.mail", fmt.Sprintf(`{"positions":[%d]}`, position))
	}
}

func recreateAsleep(s *sleepers, st *client.Store) {
	s.write(st.Name())
	s.closed(st.Name())
	s.must(s.cl.DeleteStore(patiently(s.t), st.Name(), api.ConfigDeleteRequest{}))
	s.refuses(st.Name()+".write.append.s", `{"events":[{"type":"T"}]}`, api.ErrStoreNotFound)
	s.refuses(st.Name()+".read.all", `{"after":2}`, api.ErrStoreNotFound)
	s.create(st.Name(), api.StoreOptions{})
	s.closed(st.Name())
	s.have(1, st.Name())
}

// refuses wants the error from each node.
func (s *sleepers) refuses(subject, payload string, want error) {
	s.t.Helper()
	for _, n := range s.Nodes {
		if err := ask(s.t, s.at(n), &nats.Msg{Subject: "es." + subject, Data: []byte(payload)}); !errors.Is(err, want) {
			s.t.Errorf("%s at %s: %v, want %v", subject, n.Name, err, want)
		}
	}
}

func limitAsleep(s *sleepers, st *client.Store) {
	record, err := s.cl.StoreRecord(patiently(s.t), st.Name())
	s.must(record, err)
	s.closed(st.Name())
	o := api.StoreOptions{Replicas: record.Options.Replicas, Limits: api.Limits{MaxStreams: 1}}
	s.must(s.cl.CreateStore(patiently(s.t), st.Name(), api.ConfigPutRequest{Options: &o}))
	for range 2 {
		s.refuses(st.Name()+".write.append.another", `{"events":[{"type":"T"}]}`, api.ErrStoreFull)
		s.closed(st.Name())
	}
	s.write(st.Name())
}

func transferAsleep(s *sleepers, store string) {
	s.create(store, api.StoreOptions{})
	for _, n := range s.Nodes {
		s.closed(store)
		res, err := s.cl.Transfer(patiently(s.t), store, n.Name)
		if err != nil || res.Leader != n.Name {
			s.t.Fatalf("transfer to %s: %+v, %v", n.Name, res, err)
		}
		s.write(store)
	}
	s.have(4, store)
	s.asks(s.Nodes[0], "config.write.put."+store, `{"options":{"leaders":["n1"]}}`)
	testcluster.Eventually(s.t, "the preferred node leads after a wake", func() error {
		s.closed(store)
		s.write(store)
		info, err := s.cl.Store(store).Info(patiently(s.t))
		if err == nil && info.Leader != "n1" {
			err = fmt.Errorf("it is led by %q", info.Leader)
		}
		return err
	})
}

func eraseAsleep(s *sleepers, store string) {
	st, x := s.create(store, api.StoreOptions{}), newEraser(s.t, s.Cluster)
	x.person(store, "SLEEPER")
	s.closed(store)
	if len(x.search("SLEEPER", s.Nodes[0])) == 0 {
		s.t.Fatal("the search finds nothing of a stream that is there")
	}
	s.must(st.EraseStream(patiently(s.t), "SLEEPER_name_", api.EraseRequest{}))
	x.awaitGone(store, "SLEEPER")
	s.closed(store)
	x.awaitGone(store, "SLEEPER")
}

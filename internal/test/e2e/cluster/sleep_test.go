package cluster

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
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestSleep: every feature of a store works while the store sleeps, and only real work wakes it.
func TestSleep(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		tests := map[string]func(*sleepers, string){"transfer": transferAsleep, "erase": eraseAsleep}
		for name, test := range map[string]func(*sleepers, *client.Store){
			"reads": readAsleep, "waits": waitAsleep, "waits-in-vain": waitInVainAsleep, "followers": followAsleep,
			"postponed": postponeAsleep, "max-age": ageAsleep, "push": pushAsleep,
			"anew": recreateAsleep, "limits": limitAsleep,
		} {
			for _, replicas := range []int{1, 3} {
				tests[fmt.Sprint(name, "-", replicas)] = func(s *sleepers, store string) {
					test(s, s.Create(store, api.StoreOptions{Replicas: replicas}))
				}
			}
		}
		sleepTogether(t, testcluster.Start(t, 3, e2e.SleepSoon...), tests)
	})
}

func readAsleep(s *sleepers, st *client.Store) {
	s.Must(st.Subscription("s").Create(e2e.Patiently(s.T), api.SubscriptionConfig{}))
	s.Must(st.PutSnapshot(e2e.Patiently(s.T), "s", api.SnapshotPutRequest{Data: []byte(`{}`)}))
	payloads := map[string]string{
		"event": `{"position":1}`, "outcomes": `{"position":1}`, "query": `{"query":{"items":[{"types":["T"]}]}}`,
	}
	s.SleepThrough("reads", func() {
		s.have(1, st.Name())
		for _, n := range s.Nodes {
			for _, v := range api.Verbs {
				if v.Scope != api.ScopeStore || v.Class != api.ClassRead ||
					v.Verb == "backup" || v.Verb == "backup_keys" {
					continue
				}
				subject := st.Name() + ".read." + v.Verb
				if v.Name != "" {
					subject += ".s"
				}
				s.Asks(n, subject, payloads[v.Verb])
			}
			s.Asks(n, st.Name()+".read.all", `{"consistency":"local","min_position":1}`)
			s.Must(client.New(s.At(n)).Store(st.Name()).Backup(e2e.Patiently(s.T), io.Discard, client.BackupOptions{}))
		}
	}, st.Name())
}

// begin sends a request. The function that it returns waits for the answer, and checks that it has the events
// at these positions.
func (s *sleepers) begin(n *testcluster.Node, subject, payload string) (gets func(positions ...uint64)) {
	sub, err := s.At(n).SubscribeSync(nats.NewInbox())
	s.Must(sub, err)
	s.Must(nil, s.At(n).PublishRequest("es."+subject, sub.Subject, []byte(payload)))
	return func(want ...uint64) {
		s.T.Helper()
		m, err := sub.NextMsg(testcluster.Patience) // less than the longest wait_ms
		if err != nil {
			s.T.Fatalf("%s %s at %s: %v", subject, payload, n.Name, err)
		}
		var res api.ReadResponse
		var got []uint64
		err = json.Unmarshal(m.Data, &res)
		for _, e := range res.Events {
			got = append(got, e.Position)
		}
		if err != nil || res.Error != nil || fmt.Sprint(got) != fmt.Sprint(want) {
			s.T.Errorf("%s %s at %s: %s, want positions %v", subject, payload, n.Name, m.Data, want)
		}
	}
}

// subscribeEach creates a subscription for each node, named after the node.
func (s *sleepers) subscribeEach(st *client.Store) {
	for _, n := range s.Nodes {
		s.Must(st.Subscription(n.Name).Create(e2e.Patiently(s.T), api.SubscriptionConfig{FromEnd: true}))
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
		s.T.Helper()
		for _, gets := range all {
			gets(positions...)
		}
	}
}

// waitAsleep tests requests that wait for events. They are sent first while the store is awake, and then
// while it sleeps.
func waitAsleep(s *sleepers, st *client.Store) {
	s.subscribeEach(st)
	get := s.waitEverywhere(st.Name(), 1, api.MaxWait)
	s.Closed(st.Name())
	s.Write(st.Name())
	get(2)
	for _, n := range s.Nodes {
		s.Must(st.Subscription(n.Name).Ack(e2e.Patiently(s.T), 2))
	}
	s.SleepThrough("requests that wait", func() { get = s.waitEverywhere(st.Name(), 2, api.MaxWait) }, st.Name())
	s.Write(st.Name())
	get(3)
}

func waitInVainAsleep(s *sleepers, st *client.Store) {
	s.subscribeEach(st)
	s.waitEverywhere(st.Name(), 1, 1500)()
	s.SleepThrough("requests that get nothing", func() {
		s.waitEverywhere(st.Name(), 1, 0)()
		s.waitEverywhere(st.Name(), 1, 200)()
	}, st.Name())
}

// followAsleep runs a follower of the whole store, a follower of one stream, a consumer and a view at each node.
func followAsleep(s *sleepers, st *client.Store) {
	s.subscribeEach(st)
	ctx, cancel := context.WithCancel(s.T.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	got := map[string]chan any{}
	start := func(name string, follow func(tell func(uint64)) error) {
		told := make(chan any, 100)
		got[name] = told
		wg.Go(func() { told <- follow(func(position uint64) { told <- position }) }) // exits when ctx is done
	}
	for _, n := range s.Nodes {
		at, o := client.New(s.At(n)).Store(st.Name()), client.ReadOptions{From: 1, Follow: true}
		for name, events := range map[string]func(func(api.Event, error) bool){
			"all": at.ReadAll(ctx, o), "a stream": at.ReadStream(ctx, "s", o),
		} {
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
			view := client.View{
				Store: at,
				Name:  "view-" + n.Name,
				Apply: func(_ context.Context, b client.Batch) error {
					for _, e := range b.Events {
						if e.Position > 1 {
							tell(e.Position)
						}
					}
					return nil
				},
			}
			return view.Run(ctx)
		})
	}
	for want := uint64(2); want <= 3; want++ {
		s.Closed(st.Name())
		s.Write(st.Name())
		for name, told := range got {
			select {
			case position := <-told:
				if position != want {
					s.T.Fatalf("%s has got %v, want %d", name, position, want)
				}
			case <-time.After(testcluster.Patience):
				s.T.Fatalf("%s has not got %d", name, want)
			}
		}
	}
}

// dueIn is the delay until something is due. It is long enough for the store to fall asleep first.
const dueIn = 5 * time.Second

func postponeAsleep(s *sleepers, st *client.Store) {
	began := time.Now()
	var all []func(...uint64)
	for _, n := range s.Nodes {
		sub, fetch := st.Subscription(n.Name), st.Name()+".write.subscription.fetch."+n.Name
		s.Must(sub.Create(e2e.Patiently(s.T), api.SubscriptionConfig{}))
		s.begin(n, fetch, `{"wait_ms":60000}`)(1)
		s.Must(sub.Nack(e2e.Patiently(s.T),
			api.SubscriptionNackRequest{Positions: []uint64{1}, LaterMS: api.Delays{dueIn.Milliseconds()}}))
		all = append(all, s.begin(n, fetch, `{"wait_ms":60000}`))
	}
	for _, gets := range all {
		gets(1)
		if time.Since(began) < dueIn {
			s.T.Error("the event has come before it was due")
		}
	}
}

func ageAsleep(s *sleepers, st *client.Store) {
	s.Must(st.SetStreamMetadata(e2e.Patiently(s.T),
		"s", api.StreamMetadataRequest{MaxAge: uint64(dueIn / time.Second)}))
	term := s.Asleep(st.Name())[0]
	if len(s.events(s.Nodes[0], st.Name())) == 0 {
		return // on a busy machine, the event expired before the store slept
	}
	testcluster.Eventually(s.T, "the store wakes by itself", func() error {
		info, err := st.Info(e2e.Patiently(s.T))
		if err == nil && info.Term == term {
			err = fmt.Errorf("%+v", info)
		}
		return err
	})
	s.Asleep(st.Name())
	s.have(0, st.Name())
}

// pushAsleep: a subscriber connects later, at each node in turn. Finally it postpones its event.
func pushAsleep(s *sleepers, st *client.Store) {
	sub := st.Subscription("mail")
	s.Must(sub.Create(e2e.Patiently(s.T), api.SubscriptionConfig{DeliverSubject: "mail." + st.Name(), FromEnd: true}))
	for i, n := range s.Nodes {
		s.Write(st.Name())
		s.Closed(st.Name())
		listener, err := s.At(n).SubscribeSync("mail." + st.Name())
		s.Must(listener, err)
		s.Must(listener.NextMsg(testcluster.Patience))
		position := uint64(i + 2)
		if i == len(s.Nodes)-1 {
			s.Must(sub.Nack(e2e.Patiently(s.T), api.SubscriptionNackRequest{
				Positions: []uint64{position},
				LaterMS:   api.Delays{dueIn.Milliseconds() - 1500},
			}))
			s.Must(listener.NextMsg(testcluster.Patience))
		}
		s.Must(nil, listener.Unsubscribe())
		s.Asks(n, st.Name()+".write.subscription.ack.mail", fmt.Sprintf(`{"positions":[%d]}`, position))
	}
}

func recreateAsleep(s *sleepers, st *client.Store) {
	s.Write(st.Name())
	s.Closed(st.Name())
	s.Must(s.Cl.DeleteStore(e2e.Patiently(s.T), st.Name(), api.ConfigDeleteRequest{}))
	s.refuses(st.Name()+".write.append.s", `{"events":[{"type":"T"}]}`, api.ErrStoreNotFound)
	s.refuses(st.Name()+".read.all", `{"after":2}`, api.ErrStoreNotFound)
	s.Create(st.Name(), api.StoreOptions{})
	s.Closed(st.Name())
	s.have(1, st.Name())
}

// refuses checks that each node replies with the error.
func (s *sleepers) refuses(subject, payload string, want error) {
	s.T.Helper()
	for _, n := range s.Nodes {
		if err := e2e.Ask(s.T, s.At(n),
			&nats.Msg{Subject: "es." + subject, Data: []byte(payload)}); !errors.Is(err, want) {
			s.T.Errorf("%s at %s: %v, want %v", subject, n.Name, err, want)
		}
	}
}

func limitAsleep(s *sleepers, st *client.Store) {
	record, err := s.Cl.StoreRecord(e2e.Patiently(s.T), st.Name())
	s.Must(record, err)
	s.Closed(st.Name())
	o := api.StoreOptions{Replicas: record.Options.Replicas, Limits: api.Limits{MaxStreams: 1}}
	s.Must(s.Cl.CreateStore(e2e.Patiently(s.T), st.Name(), api.ConfigPutRequest{Options: &o}))
	for range 2 {
		s.refuses(st.Name()+".write.append.another", `{"events":[{"type":"T"}]}`, api.ErrStoreFull)
		s.Closed(st.Name())
	}
	s.Write(st.Name())
}

func transferAsleep(s *sleepers, store string) {
	s.Create(store, api.StoreOptions{})
	for _, n := range s.Nodes {
		s.Closed(store)
		res, err := s.Cl.Transfer(e2e.Patiently(s.T), store, n.Name)
		if err != nil || res.Leader != n.Name {
			s.T.Fatalf("transfer to %s: %+v, %v", n.Name, res, err)
		}
		s.Write(store)
	}
	s.have(4, store)
	s.Asks(s.Nodes[0], "config.write.put."+store, `{"options":{"leaders":["n1"]}}`)
	testcluster.Eventually(s.T, "the preferred node leads after a wake", func() error {
		s.Closed(store)
		s.Write(store)
		info, err := s.Cl.Store(store).Info(e2e.Patiently(s.T))
		if err == nil && info.Leader != "n1" {
			err = fmt.Errorf("it is led by %q", info.Leader)
		}
		return err
	})
}

func eraseAsleep(s *sleepers, store string) {
	st, x := s.Create(store, api.StoreOptions{}), newEraser(s.T, s.Cluster)
	x.person(store, "SLEEPER")
	s.Closed(store)
	if len(x.search("SLEEPER", s.Nodes[0])) == 0 {
		s.T.Fatal("the search finds nothing of a stream that is there")
	}
	s.Must(st.EraseStream(e2e.Patiently(s.T), "SLEEPER_name_", api.EraseRequest{}))
	x.awaitGone(store, "SLEEPER")
	s.Closed(store)
	x.awaitGone(store, "SLEEPER")
}

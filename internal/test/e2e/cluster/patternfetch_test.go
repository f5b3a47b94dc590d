package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// looper is the consumer mail of a pattern, as a program in any language would write it.
type looper struct {
	t       *testing.T
	pattern string
	config  string // of the subscriptions; empty for the defaults
	send    func(subject, body string, reply any) error
}

// roundRobin returns a looper that sends each request to the next running node.
func roundRobin(s *sleepers, pattern string) looper {
	sent := 0
	return looper{s.T, pattern, "", func(subject, body string, reply any) error {
		sent++
		return e2e.Call(s.At(s.Running()[sent%len(s.Running())]), "es."+subject, body, reply)
	}}
}

func looperOf(t *testing.T, nc *nats.Conn, pattern string) looper {
	return looper{t, pattern, "", func(subject, body string, reply any) error {
		return e2e.Call(nc, "es."+subject, body, reply)
	}}
}

// ask repeats a request until it succeeds.
func (l looper) ask(verb, body string, reply any) {
	l.t.Helper()
	testcluster.Eventually(l.t, verb, func() error { return l.send("cluster.write."+verb+".mail", body, reply) })
}

func (l looper) fetch(waitMS int) (res api.FetchResponse) {
	l.t.Helper()
	l.ask("fetch", fmt.Sprintf(`{"stores":%q,"erasures":true,"wait_ms":%d,"config":%s}`,
		l.pattern, waitMS, cmp.Or(l.config, "null")), &res)
	return res
}

func (l looper) ack(events ...api.FetchedEvent) (res api.AckResponse) {
	l.t.Helper()
	var r api.AckRequest
	for _, e := range events {
		r.Receipts = append(r.Receipts, e.Receipt)
	}
	body, _ := json.Marshal(r) // it has only strings
	l.ask("ack", string(body), &res)
	return res
}

// gets fetches until it has as many events as wanted. They are given as store/position, or store/type for a notice.
func (l looper) gets(want ...string) (events []api.FetchedEvent) {
	l.t.Helper()
	var got []string
	testcluster.Eventually(l.t, "the events", func() error {
		for _, e := range l.fetch(500).Events {
			name := fmt.Sprint(e.Store, "/", e.Position)
			if e.Position == 0 {
				name = e.Store + "/" + e.Type
			}
			events, got = append(events, e), append(got, name)
		}
		if len(got) < len(want) {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
	if slices.Sort(got); !slices.Equal(got, want) {
		l.t.Fatalf("got %v, want %v", got, want)
	}
	return events
}

// TestPatternFetchAtAnyNode: a consumer needs no particular node, and wakes only the stores that have work.
func TestPatternFetchAtAnyNode(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		stores := append(s.CreateMany("t", 2, api.StoreOptions{}),
			s.Create("t-far", api.StoreOptions{Nodes: "n3"}).Name())
		s.Create("other", api.StoreOptions{})
		s.Create("t-gone", api.StoreOptions{}) // a new consumer gets no $dropped for it
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-gone", api.StoreEraseRequest{}))
		l := roundRobin(s, "t-*")
		if res := l.ack(l.gets("t-0/1", "t-1/1", "t-far/1")...); res.Done != 3 || len(res.Failed) > 0 {
			t.Errorf("the acknowledgement: %+v", res)
		}
		idle := func() {
			for range s.Nodes {
				if res := l.fetch(1000); len(res.Events) > 0 || res.Stores != 3 || res.Lag+uint64(res.Stuck) > 0 {
					t.Errorf("there is nothing to do, and the reply is %+v", res)
				}
			}
			s.Prints("follower list", 0, "mail t-* consumer - 3 0 0 0 0")
		}
		s.SleepThrough("an idle consumer", idle, stores...)
		s.SleepThrough("the work of another store", func() {
			s.Write("t-0", "other")
			l.ack(l.gets("t-0/2")...)
		}, stores[1:]...)

		s.Write("t-0")
		held := l.gets("t-0/3")
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-0", api.StoreEraseRequest{}))
		s.Create("t-0", api.StoreOptions{})
		l.gets() // neither the notice nor the new store may overtake the event
		l.gets()
		s.Prints("store erased t-0 --followers --wait 1s", 1, "mail", "owing")
		l.ack(held...)
		held = l.gets("t-0/$dropped")
		for _, n := range s.Nodes { // one consumer has the notice, whichever node leads
			s.Must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, n.Name))
			l.gets()
		}
		l.ack(held...)
		l.ack(l.gets("t-0/1")...)
		s.Prints("store erased t-0 --followers --wait 30s", 0, "mail")
		s.SleepThrough("an idle consumer, after an erasure", idle, stores...)
	})
}

// TestPatternFetchWithoutAcknowledgements: with ack none, only the events of a reply count as delivered.
func TestPatternFetchWithoutAcknowledgements(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		large := api.NewEvent{Type: "T", DataBase64: make([]byte, 700_000)}
		for _, store := range s.CreateMany("t", 24, api.StoreOptions{}) { // they do not fit into one reply
			s.Must(s.Cl.Store(store).Append(e2e.Patiently(t), "s", []api.NewEvent{large}, client.Any))
		}
		l, seen := roundRobin(s, "t-*"), 0
		testcluster.Eventually(t, "all events are delivered", func() error {
			var res api.FetchResponse
			l.ask("fetch", `{"stores":"t-*","limit":1000,"config":{"ack":"none"}}`, &res)
			seen += len(res.Events)
			if len(res.Events) > 0 || res.Lag > 0 {
				return fmt.Errorf("the lag is %d after %d events", res.Lag, seen)
			}
			return nil
		})
		if seen != 48 {
			t.Errorf("the replies had %d events", seen)
		}
	})
}

// TestPatternFetchOverHTTP runs the same loop behind what a round-robin proxy would do.
func TestPatternFetchOverHTTP(t *testing.T) {
	t.Parallel()
	c := testcluster.New(t, 3)
	c.ServeAPI()
	c.StartAll()
	s, sent := newSleepers(t, c), 0
	s.CreateMany("t", 2, api.StoreOptions{})
	l := looper{t, "t-*", "", func(subject, body string, reply any) error {
		sent++
		a := e2e.CallerAt(t, s.Nodes[sent%len(s.Nodes)]).Ask(subject, body)
		if a.Error != nil {
			return a.Error
		}
		return json.Unmarshal([]byte(a.Body), reply)
	}}
	l.ack(l.gets("t-0/1", "t-1/1")...)
	s.Must(s.Cl.Store("t-1").EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
	erasure := l.gets("t-1/$erased")
	l.ask("nack", fmt.Sprintf(`{"receipts":[%q]}`, erasure[0].Receipt), new(api.AckResponse))
	l.ack(l.gets("t-1/$erased")...)
	s.Prints("stream erased t-1 s --followers --wait 30s", 0, "subscription mail done")
	e2e.CallerAt(t, s.Nodes[0]).Gets(400, "cluster.write.ack.mail", `{"receipts":["1"]}`, "is not a receipt")
}

// TestPatternFetchThroughKills compares two consumers with a ledger, while nodes die and streams and stores are
// erased. A consumer writes its batch down one step after it has fetched it, so the other could overtake it.
func TestPatternFetchThroughKills(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, random := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...)), rand.New(rand.NewPCG(1, 2))
		type key struct{ store, stream, id string }
		ledger, model := map[key]bool{}, map[key]bool{}
		forget := func(from map[key]bool, store, hash string) {
			for k := range from {
				if k.store == store && (hash == "" || hash == fmt.Sprintf("%x", api.StreamHash(k.stream))) {
					delete(from, k)
				}
			}
		}
		l := roundRobin(s, "t-*")
		var held [2][]api.FetchedEvent
		consume := func(i int) api.FetchResponse {
			for _, e := range held[i] {
				switch e.Type {
				case api.ErasedType:
					forget(model, e.Store, e.Stream)
				case api.DroppedType:
					forget(model, e.Store, "")
				default:
					model[key{e.Store, e.Stream, e.ID}] = true
				}
			}
			if len(held[i]) > 0 {
				l.ack(held[i]...)
			}
			var res api.FetchResponse
			l.ask("fetch", `{"stores":"t-*","erasures":true,"limit":3,"wait_ms":50,"config":{"ack_wait_ms":25000}}`, &res)
			held[i] = res.Events
			return res
		}
		create := func(store string) { s.Must(s.Cl.CreateStore(e2e.Patiently(t), store, api.ConfigPutRequest{})) }
		for i := range 4 {
			create(fmt.Sprint("t-", i))
		}
		for step, streams := 0, [4]int{}; step < 150; step++ {
			n := random.IntN(len(streams))
			store, stream := fmt.Sprint("t-", n), fmt.Sprint("s-", streams[n])
			switch dice := random.IntN(30); {
			case dice < 3:
				_, err := s.Cl.Store(store).EraseStream(e2e.Patiently(t), stream, api.EraseRequest{})
				if !errors.Is(err, api.ErrStreamNotFound) {
					s.Must(nil, err)
				}
				forget(ledger, store, fmt.Sprintf("%x", api.StreamHash(stream)))
				streams[n]++
			case dice == 3:
				s.Must(s.Cl.EraseStore(e2e.Patiently(t), store, api.StoreEraseRequest{}))
				forget(ledger, store, "")
				create(store)
			case dice == 4:
				node := s.Nodes[n%len(s.Nodes)]
				node.Kill()
				consume(0)
				consume(1)
				node.Start()
				s.WaitReady()
				delete(s.Conns, node)
			default:
				id := fmt.Sprint(step)
				s.Must(s.Cl.Store(store).Append(e2e.Patiently(t), stream, []api.NewEvent{{ID: id, Type: "T"}},
					client.Any))
				ledger[key{store, stream, id}] = true
			}
			consume(step % 2)
		}
		for tries := 0; ; tries++ { // each try takes at least 100 ms, and a dead leader's deliveries 25 s
			consume(0)
			consume(1)
			all, err := s.Cl.Followers(e2e.Patiently(t))
			if err == nil && len(all) == 1 && all[0].Lag == 0 && all[0].Owed+all[0].Unsure == 0 {
				break
			} else if tries == 2000 {
				t.Fatalf("the consumer is not done: %+v, %v", all, err)
			}
		}
		if got, want := fmt.Sprint(model), fmt.Sprint(ledger); got != want || len(ledger) < 10 {
			t.Errorf("the cluster says that the consumer is done. It has\n%s\nand should have\n%s", got, want)
		}
	})
}

// TestATenantsFollower: a follower has the rights of its user, and concerns only that user's stores.
func TestATenantsFollower(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 3)
		s := newSleepers(t, g.Cluster)
		s.CreateMany("t", 3, api.StoreOptions{})
		tenant := g.AddUser("tenant", e2e.GrantOf(api.Writer, "t-0", "t-2"))
		var nc *nats.Conn
		testcluster.Eventually(t, "the user may connect", func() (err error) {
			nc, err = nats.Connect(s.Nodes[0].URL(), tenant.Login())
			return err
		})
		defer nc.Close()
		l := looperOf(t, nc, "t-*")
		l.ack(l.gets("t-0/1", "t-2/1")...)

		other := s.Cl.Store("t-1")
		s.Must(other.Subscription("mail").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		var theirs api.FetchResponse
		looperOf(t, s.Cl.Conn(), "t-1").ask("fetch", `{"stores":"t-1"}`, &theirs)
		if res := l.ack(theirs.Events...); res.Done > 0 || len(res.Failed) != 1 ||
			!errors.Is(res.Failed[0].Error, api.ErrForbidden) {
			t.Errorf("the receipt of another tenant: %+v", res)
		}
		if err := l.send("cluster.write.fetch.mail", `{"stores":"t-1"}`, &theirs); !errors.Is(err, api.ErrForbidden) {
			t.Errorf("the fetch of another tenant's store: %v", err)
		}
		waitsFor := func(store, want string) {
			t.Helper()
			s.Must(s.Cl.Store(store).EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
			res, err := s.Cl.Store(store).Erased(e2e.Patiently(t), api.ErasedRequest{})
			s.Must(res, err)
			got := ""
			for _, f := range res.Followers {
				got += f.Name + " " + f.State
			}
			if got != want {
				t.Errorf("the proof of %s has the followers %q, want %q", store, got, want)
			}
		}
		waitsFor("t-1", "")

		s.Must(g.Admin.PutUser(e2e.Patiently(t), "tenant", api.UserPutRequest{
			Keys: []string{tenant.Key}, Grants: []api.Grant{e2e.GrantOf(api.Writer, "t-0")},
		}))
		waitsFor("t-2", "mail owing")
		testcluster.Eventually(t, "the store without a role is stuck", func() error {
			if res := l.fetch(100); res.Stuck != 1 || res.StuckStores[0].Store != "t-2" {
				return fmt.Errorf("the reply is %+v", res)
			}
			return nil
		})

		admin := " --creds " + e2e.CredsOf(t, g.Boss)
		s.Prints("follower delete mail"+admin, 0, "is retired, and its subscription is deleted in 2 stores")
		s.Must(other.Subscription("mail").Info(e2e.Patiently(t)))
		s.Prints("stream erased t-2 s --followers --wait 30s"+admin, 0)
		s.Prints("follower delete mail"+admin, 1, "no such follower")
	})
}

// TestTwinsProveNothing: acknowledgements go by name, so those of two views of one name count for neither, even
// after one is retired.
func TestTwinsProveNothing(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		st := s.Create("t-eu", api.StoreOptions{})
		run := func(pattern string) {
			s.Must(nil, (&client.Views{
				Stores: s.Cl.Across(pattern), Name: "people",
				Apply: func(context.Context, client.StoreBatch) error { return nil },
				Erase: func(context.Context, string, []api.Erasure, client.ErasureMark) error { return nil },
			}).CatchUp(e2e.Patiently(t)))
		}
		const proof = "stream erased t-eu s --followers --wait 5s"
		run("t-*")
		s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		run("t-e*")
		s.Prints(proof, 1, "two destinations share this name")
		all, err := s.Cl.Followers(e2e.Patiently(t))
		s.Must(all, err)
		s.Prints("follower delete people --id "+all[1].ID, 0, "t-e* is retired", "deleted in 0 stores")
		s.Prints(proof, 1, "a retired follower")
		run("t-*")
		s.Prints(proof, 0, "view people done")
	})
}

// TestConsumerWithTheNameOfAView: each learns of a store's erasure, whichever of them is first.
func TestConsumerWithTheNameOfAView(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		view := func() {
			s.Must(nil, (&client.Views{
				Stores: s.Cl.Across("t-*"), Name: "mail",
				Apply: func(context.Context, client.StoreBatch) error { return nil },
				Purge: func(context.Context, api.StoreErasure) error { return nil },
			}).CatchUp(e2e.Patiently(t)))
		}
		view()
		for _, store := range []string{"t-1", "t-2"} {
			s.Create(store, api.StoreOptions{})
			s.Must(s.Cl.EraseStore(e2e.Patiently(t), store, api.StoreEraseRequest{}))
		}
		first, second := roundRobin(s, "t-1"), roundRobin(s, "t-2")
		first.ack(first.gets("t-1/$dropped")...)
		proof, err := s.Cl.StoreErased(e2e.Patiently(t), "t-1", api.StoreErasedRequest{ListOnly: true})
		if err != nil || len(proof.Awaited) != 1 || proof.Awaited[0].State != api.FollowerOwing {
			t.Fatalf("before the view has run, the proof is %+v, %v", proof, err)
		}
		view()
		second.ack(second.gets("t-2/$dropped")...)
		for _, l := range []looper{first, second} {
			var again api.FetchResponse // it fails once nothing is owed for the store
			_ = l.send("cluster.write.fetch.mail",
				fmt.Sprintf(`{"stores":%q,"erasures":true,"wait_ms":2000}`, l.pattern), &again)
			if len(again.Events) > 0 {
				t.Errorf("after its ack, the consumer gets %+v", again.Events)
			}
		}
	})
}

// TestAFollowerThroughAnUpgrade: a consumer takes over the subscriptions of the last release without a repeat or
// a gap. It waits while a node runs that release, and is registered once the upgrade is finished.
func TestAFollowerThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c := testcluster.New(t, 3)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	s.CreateMany("t", 2, api.StoreOptions{})
	mail := s.Cl.Store("t-0").Subscription("mail")
	s.Must(mail.Create(e2e.Patiently(t), api.SubscriptionConfig{}))
	s.Must(s.Cl.Store("t-0").AckErased(e2e.Patiently(t), "mail", api.ErasedAckRequest{}))
	s.Must(mail.Ack(e2e.Patiently(t), 1))
	s.Write("t-0")

	c.Use(testcluster.Binary(t))
	s.RestartEach(c.Nodes[:1], func(*testcluster.Node) {})
	c.WaitOld(c.Nodes[0], "n2", "n3")
	err := e2e.Call(c.Nodes[0].Connect(), "es.cluster.write.fetch.mail", `{"stores":"t-*"}`, new(api.FetchResponse))
	if !errors.Is(err, api.ErrFeature) || !strings.Contains(err.Error(), "n2, n3") {
		t.Fatalf("a fetch while two nodes run the last release: %v", err)
	}
	s.RestartEach(c.Nodes[1:], func(*testcluster.Node) {})
	l := roundRobin(s, "t-*")
	l.ack(l.gets("t-0/2", "t-1/1")...)
	s.Must(s.Cl.Store("t-0").EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
	s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-1", api.StoreEraseRequest{}))
	l.ack(l.gets("t-0/$erased", "t-1/$dropped")...)
	if res := l.fetch(0); !errors.Is(res.Unregistered, api.ErrFeature) {
		t.Errorf("before the upgrade is finished, the reply is %+v", res)
	}
	s.Prints("stream erased t-0 s --followers --wait 30s", 0, "subscription mail done", "other followers unknown")
	s.Prints("follower list", 1, "cluster upgrade finish")

	c.Use(old) // nothing has been written that it cannot read
	s.RestartEach(c.Nodes[:1], func(*testcluster.Node) {})
	c.Use(testcluster.Binary(t))
	s.RestartEach(c.Nodes[:1], func(*testcluster.Node) {})
	clear(s.Conns)
	testcluster.Eventually(t, "the upgrade is finished", func() error {
		_, err := s.Cl.FinishUpgrade(e2e.Patiently(t), api.FinishUpgradeRequest{})
		return err
	})
	testcluster.Eventually(t, "the consumer is registered", func() error {
		if res := l.fetch(0); res.Unregistered != nil || len(res.Events) > 0 {
			return fmt.Errorf("the reply is %+v", res)
		}
		return nil
	})
	s.Prints("follower list", 0, "mail t-* consumer - 1 0 0 0 0")
}

// TestAConsumerThatIsNotRegisteredYet: the cluster cannot know what it has had before the upgrade is finished, so it
// is told of each erasure that may concern it.
func TestAConsumerThatIsNotRegisteredYet(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c := testcluster.New(t, 1)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	st := s.Create("t-0", api.StoreOptions{})
	c.Use(testcluster.Binary(t))
	s.RestartEach(c.Nodes, func(*testcluster.Node) {})
	l := roundRobin(s, "t-*")
	l.ack(l.gets("t-0/1")...)

	backup := filepath.Join(t.TempDir(), "backup")
	s.Prints("backup t-0 "+backup, 0)
	s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-0", api.StoreEraseRequest{}))
	s.Must(s.Cl.AckStoreErased(e2e.Patiently(t), "t-0", api.StoreErasedAckRequest{Follower: "mail", Incarnation: 1}))
	s.Prints("restore t-0 "+backup, 0)
	l.ack(l.gets("t-0/1")...)

	s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
	s.Must(st.Subscription("mail").Delete(e2e.Patiently(t)))
	l.ack(l.gets("t-0/$erased")...)

	s.Must(s.Cl.FinishUpgrade(e2e.Patiently(t), api.FinishUpgradeRequest{}))
	s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-0", api.StoreEraseRequest{}))
	s.Create("t-1", api.StoreOptions{})
	// The notice may wait for ack_wait_ms, after which an event that is not acknowledged would come again.
	var got []string
	testcluster.Eventually(t, "the notice and the event", func() error {
		for _, e := range l.fetch(500).Events {
			l.ack(e)
			got = append(got, fmt.Sprint(e.Store, " ", e.Position, " ", e.Type == "$dropped"))
		}
		if slices.Sort(got); !slices.Equal(got, []string{"t-0 0 true", "t-1 1 false"}) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

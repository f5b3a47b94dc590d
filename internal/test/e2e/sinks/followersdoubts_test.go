package sinks

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	server "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestWhatAFollowerMustNotBelieve has the cases in which the ledger of TestFollowers has too few parties: a second
// cluster, a second destination, or a second accident.
func TestWhatAFollowerMustNotBelieve(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, h := testcluster.Start(t, 1), newJetStream(t).Start()
		for _, row := range []struct {
			name string
			test func(*feedShop)
		}{
			{"rewinds", eachRewindIsRepaired}, {"unanswered", anUnansweredMessageCannotLandLater},
			{"guest", anotherClusterAtTheStream}, {"moved", twoStreamsOfOneName}, {"denied", aDeniedSubjectIsRefused},
			{"copy", aRestoredCopyHasLag}, {"taken", aDefaultNameThatIsTaken}, {"settings", eachNewConfigApplies},
			{"namesake", aNamesakeOfOneStoreProvesNothing}, {"skipped", aDeletedStoreInBetweenOvertakes},
			{"gap", aRepairOutlivesItsProcess}, {"foreign", aRepairSkipsAnotherClustersMessages},
			{"replay", aFetchOfOneStoreGetsWhatThePatternOwes}, {"retired", aRestoreBringsNoRetiredCursor},
			{"abroad", aBackupOfAnotherClusterReplacesAnErasedStore}, {"narrowed", aFeedOfOneStoreKeepsAPatternsFilter},
		} {
			t.Run(row.name, func(t *testing.T) { row.test(newFeedShop(t, c, row.name).use(h.URL())) })
		}
	})
}

// proves waits until the proof of the store's erased streams shows the follower in the state.
func (s *feedShop) proves(name, state string) {
	s.Helper()
	awaitProof(s.T, s.store, name, state)
}

func awaitProof(t *testing.T, store *client.Store, name, state string) {
	t.Helper()
	testcluster.Eventually(t, name+" is "+state+" in "+store.Name(), func() error {
		proof, err := store.Erased(t.Context(), api.ErasedRequest{})
		if err == nil && !slices.ContainsFunc(proof.Followers, func(f api.ErasureFollower) bool {
			return f.Name == name && f.State == state
		}) {
			err = fmt.Errorf("the proof lists %+v", proof.Followers)
		}
		return err
	})
}

// eachRewindIsRepaired: also under one process, and while another store is stuck.
func eachRewindIsRepaired(s *feedShop) {
	a, stuck, b := s.tenant("a", "x A 1", "y A 2"), s.tenant("stuck", "x A 1"), new(broker)
	b.onStuck = func(string, error) {}
	b.run(s, func(ctx context.Context, batch client.StoreBatch) error {
		if batch.Store == stuck.name {
			return errors.New("refused")
		}
		return b.write(ctx, batch)
	})
	a.erase("x")
	for range 3 {
		a.proves("late", api.FollowerDone)
		repeated := make(chan struct{})
		b.with(func() { b.mark, b.removed = 0, func() { close(repeated) } })
		select {
		case <-repeated:
		case <-time.After(testcluster.Patience):
			s.Fatal("the erasure is not repeated")
		}
	}
	a.proves("late", api.FollowerDone)
}

func anUnansweredMessageCannotLandLater(s *feedShop) {
	a, b := s.tenant("a", "x A 1"), s.tenant("b", "x A 1")
	s.feedAll().Says("caught up")
	config := s.stream().CachedInfo().Config
	stalled, err := s.js.Conn().SubscribeSync(s.name + ".*.late")
	s.must(err)
	s.must(s.js.DeleteStream(s.Context(), s.name))
	b.add("late A 3")
	s.ok(stalled.NextMsg(testcluster.Patience))
	b.erase("x")
	a.add("late A 2")
	m, err := stalled.NextMsg(testcluster.Patience)
	for err == nil && !strings.Contains(m.Subject, a.name) {
		m, err = stalled.NextMsg(testcluster.Patience)
	}
	s.must(errors.Join(err, stalled.Unsubscribe()))
	a.erase("late")
	s.ok(s.js.CreateStream(s.Context(), config))
	a.proves(s.name, api.FollowerDone)
	m.Reply = ""
	if ack, err := s.js.PublishMsg(s.Context(), m); err != nil || !ack.Duplicate {
		s.Errorf("the erased event is stored after the proof: %+v, %v", ack, err)
	}
	s.published(b, "late 3") // it was not erased
}

// anotherClusterAtTheStream: its ids are its own, and its erasures leave the first cluster's tenants alone.
func anotherClusterAtTheStream(s *feedShop) {
	a, b := s.tenant("a", "x A 1"), s.tenant("b", "x A 2")
	s.feedAll().Says("caught up").Kill()
	other := newFeedShop(s.T, testcluster.Start(s.T, 1), s.name).use(s.url)
	other.tenant("a", "x A 3").eraseStore(api.StoreEraseRequest{})
	otherB := other.tenant("b", "x A 4")
	other.feedAll().Says("first fed from another cluster", "so they stay")
	s.published(a, "x 1")
	s.published(b, "x 2", "x 4")
	otherB.eraseStore(api.StoreEraseRequest{})
	s.published(b)
}

func twoStreamsOfOneName(s *feedShop) {
	a := s.tenant("a", "x A 1")
	s.feedAll().Says("caught up").Kill()
	s.use(newJetStream(s.T).Start().URL()).feedAll().Says("writes to another destination")
	a.erase("x")
	a.proves(s.name, api.FollowerUnknown)
	testcluster.Eventually(s.T, "the list doubts both", func() error {
		all, err := s.cl.Followers(s.Context())
		all = slices.DeleteFunc(all, func(f api.FollowerProgress) bool { return f.Name != s.name })
		if err == nil && (len(all) != 2 || all[0].Unknown != 1 || all[1].Unknown != 1) {
			err = fmt.Errorf("it has %+v", all)
		}
		return err
	})
}

// aDeniedSubjectIsRefused: waiting for an answer instead would hold up the other stores.
func aDeniedSubjectIsRefused(s *feedShop) {
	h := newJetStream(s.T)
	h.Opts.NoAuthUser, h.Opts.Users = "feed", []*server.User{{Username: "feed", Permissions: &server.Permissions{
		Publish: &server.SubjectPermission{Deny: []string{s.name + "." + s.name + "-a.>"}},
	}}}
	s.tenant("a", "x A 1")
	s.use(h.Start().URL()).feedAll().Says("to stream " + s.name + ": nats: permissions violation")
	s.published(s.tenant("b", "x A 2"), "x 2")
}

// aRestoredCopyHasLag: the backup has the entry of a view that has never read the copy.
func aRestoredCopyHasLag(s *feedShop) {
	a, backup := s.tenant("a", "x A 1", "x A 2"), filepath.Join(s.dir, "backup")
	run := s.feedAll().Says("caught up")
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
	s.quorate("backup", a.name, backup).Ends(0)
	s.quorate("restore", s.name+"-copy", backup).Ends(0)
	if info, err := s.cl.Store(s.name + "-copy").Subscription(s.name).Info(s.Context()); err != nil || info.Lag != 2 {
		s.Errorf("the feed's entry in the copy: %+v, %v", info, err)
	}
}

func aDefaultNameThatIsTaken(s *feedShop) {
	url := strings.Replace(s.url, "nats", "http", 1)
	a := s.tenant("a", "x A 1")
	s.ok(a.store.Subscription("webhook").Create(s.Context(), api.SubscriptionConfig{Description: "webhooks to b"}))
	s.ok(s.cl.ReportFollower(s.Context(), "webhook",
		api.FollowerReport{Stores: s.all().name}))
	s.all().webhooks(url, "--erasures").Ends(1, "serves another address")

	a.eraseStore(api.StoreEraseRequest{})
	s.ok(s.cl.ReportFollower(s.Context(), "webhook",
		api.FollowerReport{Stores: s.all().name, Description: "webhooks to b"}))
	s.all().webhooks(url, "--erasures").Ends(1, "serves another address")
}

func eachNewConfigApplies(s *feedShop) {
	s.add(slices.Repeat([]string{"x A 1"}, 5)...)
	for attempts := 5; attempts <= 7; attempts++ {
		res, failed := e2e.Request[api.FetchResponse](s.T, s.cl.Conn(), "es.cluster.write.fetch.mail",
			fmt.Sprintf(`{"stores":%q,"limit":1,"config":{"max_attempts":%d}}`, s.name, attempts))
		if failed != nil || res.Lag != 5 || len(res.Events) != 1 {
			s.Errorf("%+v, %v", res, failed)
		}
	}
}

// aNamesakeOfOneStoreProvesNothing: the pattern's view is down, and still has the data.
func aNamesakeOfOneStoreProvesNothing(s *feedShop) {
	a := s.tenant("a", "x A 1")
	s.ok(s.cl.ReportFollower(s.Context(), s.name, api.FollowerReport{
		Stores: s.all().name, View: true, Erasures: true, Dropped: true,
	}))
	a.erase("x")
	err := a.store.Report(s.Context(), s.name, client.Report{
		Incarnation: 1, Position: 1,
		Erased: client.ErasureMark{Incarnation: 1, Number: 1},
	})
	if !errors.Is(err, api.ErrSubscriptionExists) {
		s.Errorf("its report: %v", err)
	}
	a.eraseStore(api.StoreEraseRequest{})
	s.must(a.store.SettleErased(s.Context(), s.name, func(api.StoreErasure) error { return nil }))
	s.consumes(a.name, api.DroppedType)
	proof, err := s.cl.StoreErased(s.Context(), a.name, api.StoreErasedRequest{ListOnly: true})
	if err != nil || len(proof.Awaited) != 1 {
		s.Errorf("the proof is %+v, %v", proof, err)
	}
}

// aDeletedStoreInBetweenOvertakes: the consumer has events of the second store, which may yet be restored.
func aDeletedStoreInBetweenOvertakes(s *feedShop) {
	fetch := func() []api.FetchedEvent {
		res, err := s.cl.Fetch(s.Context(), s.name, api.FetchRequest{
			Stores: s.all().name, Erasures: true, WaitMS: 500,
		})
		s.must(err)
		for _, e := range res.Events {
			s.ok(s.cl.Ack(s.Context(), s.name, e.Receipt))
		}
		return res.Events
	}
	for range 2 {
		a := s.tenant("a", "x A 1")
		for len(fetch()) == 0 {
		}
		a.deleteStore()
	}
	a := s.tenant("a")
	a.eraseStore(api.StoreEraseRequest{Incarnation: 1})
	testcluster.Eventually(s.T, "the notice is given up", func() error {
		if got := fetch(); len(got) > 0 {
			s.Fatalf("the consumer gets %+v", got)
		}
		proof, err := s.cl.StoreErased(s.Context(), a.name, api.StoreErasedRequest{ListOnly: true})
		if err == nil && (len(proof.Awaited) != 1 || proof.Awaited[0].State != api.FollowerUnknown) {
			err = fmt.Errorf("the proof awaits %+v", proof.Awaited)
		}
		return err
	})
}

// consumes fetches and acknowledges as the consumer s.name, until it has had messages of exactly these types.
func (s *feedShop) consumes(stores string, want ...string) {
	s.Helper()
	var got []string
	testcluster.Eventually(s.T, "the consumer gets "+strings.Join(want, ", "), func() error {
		res, err := s.cl.Fetch(s.Context(), s.name, api.FetchRequest{
			Stores: stores, Erasures: true, WaitMS: 500,
			Config: &api.SubscriptionConfig{AckWaitMS: 1000},
		})
		for i := 0; err == nil && i < len(res.Events); i++ {
			got = append(got, res.Events[i].Type)
			s.ok(s.cl.Ack(s.Context(), s.name, res.Events[i].Receipt))
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("it has got %v: %w", got, err)
		}
		return nil
	})
}

// rewind stops the feed, and replaces its stream with one that has only these messages and the further metadata.
func (s *feedShop) rewind(feed *testcluster.Command, metadata map[string]string, kept ...*jetstream.RawStreamMsg) {
	feed.Signal(syscall.SIGTERM)
	feed.Ends(0)
	config := s.stream().CachedInfo().Config
	maps.Copy(config.Metadata, metadata)
	s.must(s.js.DeleteStream(s.Context(), s.name))
	s.ok(s.js.CreateStream(s.Context(), config))
	for _, m := range kept {
		s.ok(s.js.PublishMsg(s.Context(), &nats.Msg{Subject: m.Subject, Header: m.Header, Data: m.Data}))
	}
}

// aRepairOutlivesItsProcess: the third event has revealed the loss of the second to a process that has ended.
func aRepairOutlivesItsProcess(s *feedShop) {
	a, run := s.tenant("a", "x A 1", "x A 2", "x A 3"), s.feedAll().Says("caught up")
	all := s.published(a, "x 1", "x 2", "x 3")
	s.rewind(run, map[string]string{"quorate.intact": "2"}, all[0], all[2])
	run = s.feedAll()
	s.published(a, "x 1", "x 3", "x 2")
	testcluster.Eventually(s.T, "the repair has ended", func() error {
		if intact := s.stream().CachedInfo().Config.Metadata["quorate.intact"]; intact != "0" {
			return errors.New("quorate.intact is " + intact)
		}
		return nil
	})

	// The next backup is from before the repair, and counts more purges than the repaired stream.
	a.add("x A 4")
	s.published(a, "x 1", "x 3", "x 2", "x 4")
	s.rewind(run, map[string]string{"quorate.repaired": "0", "quorate.purges": "9"}, all...)
	s.feedAll().Says("being repaired")
	s.published(a, "x 1", "x 2", "x 3", "x 4")
}

func aRepairSkipsAnotherClustersMessages(s *feedShop) {
	a := s.tenant("a", "x A 1")
	s.feedAll().Says("caught up").Kill()
	other := newFeedShop(s.T, testcluster.Start(s.T, 1), s.name).use(s.url)
	other.tenant("a", "x A 2")
	run := other.feedAll().Says("caught up")
	s.rewind(run, nil, s.published(a, "x 1", "x 2")[0])
	other.feedAll()
	s.published(a, "x 1", "x 2")
}

func aFetchOfOneStoreGetsWhatThePatternOwes(s *feedShop) {
	a := s.tenant("a", "x A 1")
	s.consumes(s.all().name, "A")
	a.erase("x")
	s.ok(a.store.Subscription(s.name).Delete(s.Context()))
	s.consumes(a.name, api.ErasedType)
}

func aRestoreBringsNoRetiredCursor(s *feedShop) {
	a, backup := s.tenant("a", "x A 1"), filepath.Join(s.dir, "backup")
	s.consumes(s.all().name, "A")
	s.quorate("backup", a.name, backup).Ends(0)
	a.deleteStore()
	s.quorate("follower", "delete", s.name).Ends(0)
	s.quorate("restore", a.name, backup).Ends(0, "from its first event: "+s.name)
	s.consumes(s.all().name, "A")
}

// aBackupOfAnotherClusterReplacesAnErasedStore: the backup's incarnation is higher than the erased one.
func aBackupOfAnotherClusterReplacesAnErasedStore(s *feedShop) {
	other, backup := newFeedShop(s.T, testcluster.Start(s.T, 1), s.name), filepath.Join(s.dir, "backup")
	other.tenant("a").deleteStore()
	theirs := other.tenant("a", "x A 1")
	other.consumes(s.all().name, "A")
	other.quorate("backup", theirs.name, backup).Ends(0)
	a := s.tenant("a", "x B 1")
	s.consumes(s.all().name, "B")
	a.eraseStore(api.StoreEraseRequest{})
	s.consumes(s.all().name, api.DroppedType)
	s.quorate("restore", a.name, backup).Ends(0)
	s.consumes(s.all().name, "A")
}

func aFeedOfOneStoreKeepsAPatternsFilter(s *feedShop) {
	a := s.tenant("a", "x A 1")
	s.consumes(s.all().name, "A")
	for _, one := range []*feedShop{a, s.tenant("unreached")} {
		one.webhooks(strings.Replace(s.url, "nats", "http", 1), "--name", s.name, "--type", "B").Ends(1, "miss events")
	}
}

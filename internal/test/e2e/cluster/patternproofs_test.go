package cluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestANoticeWaitsForWorkThatHasTimedOut: a receiver that has not answered may still write the event.
func TestANoticeWaitsForWorkThatHasTimedOut(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		const ackWait = 20 * time.Second
		for i, reason := range []error{fmt.Errorf("no answer: %w", client.ErrOutcomeUnknown), context.Canceled} {
			st, began := s.Create(fmt.Sprint("t", i, "-0"), api.StoreOptions{}), time.Now()
			mail := s.Cl.Across(fmt.Sprint("t", i, "-*")).Subscription("mail",
				api.SubscriptionConfig{AckWaitMS: int(ackWait.Milliseconds())})
			for m, err := range mail.Messages(t.Context(), client.ConsumeOptions{Erasures: true}) {
				s.Must(nil, err)
				if m.Position == 0 {
					break
				}
				s.Must(nil, m.Fail(time.Hour, reason))
				s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
			}
			if took := time.Since(began); (took >= ackWait) != (i == 0) {
				t.Errorf("after the failure %q, the notice takes %v", reason, took)
			}
		}
	})
}

// TestAStoresProofListsAFollowerThatIsNotRegistered: as after a restore into a new cluster.
func TestAStoresProofListsAFollowerThatIsNotRegistered(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Second)
		st := s.Create("t-0", api.StoreOptions{})
		s.Must(st.Subscription("mail").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		s.Must(st.Subscription("plain").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		s.Must(st.AckErased(e2e.Patiently(t), "mail", api.ErasedAckRequest{}))
		s.Prints("store erase t-0 --followers --wait 3s", 1, "subscription mail", "has not acknowledged this erasure")
		l.ack(l.gets("t-0/$dropped")...)
		s.Prints("store erased t-0 --followers --wait 30s", 0)
	})
}

// TestAFollowerThatOwesOutlivesItsSubscriptions: people delete those to have everything sent again.
func TestAFollowerThatOwesOutlivesItsSubscriptions(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Second)
		stores := s.CreateMany("t", 2, api.StoreOptions{})
		l.ack(l.gets("t-0/1", "t-1/1")...)
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), stores[0], api.StoreEraseRequest{}))
		s.Prints("subscription delete t-* mail", 0, "stays, since it owes erasures in 1 store")
		l.ack(l.gets("t-0/$dropped", "t-1/1")...)
		s.Prints("subscription delete t-* mail", 0, "is retired")
	})
}

// TestARestoreByATenantBringsNoRetiredCursor: its user cannot list the followers of others.
func TestARestoreByATenantBringsNoRetiredCursor(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		s, backup := newSleepers(t, g.Cluster), filepath.Join(t.TempDir(), "backup")
		tenant := " --creds " + e2e.CredsOf(t,
			g.AddUser("tenant", e2e.GrantOf(api.Admin, "t-0"), e2e.GrantOf(api.Provisioner, "t-0")))
		s.Create("t-0", api.StoreOptions{})
		l := looperOf(t, s.Cl.Conn(), "t-*")
		l.ack(l.gets("t-0/1")...)
		s.Prints("backup t-0 "+backup+tenant, 0)
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "t-0", api.ConfigDeleteRequest{}))
		s.Prints("follower delete mail --creds "+e2e.CredsOf(t, g.Boss), 0)
		l.gets()
		s.Prints("restore t-0 "+backup+tenant, 0, "from its first event: mail")
		l.gets("t-0/1")
	})
}

// TestAViewThatStartsEmptyHasLag: it has been caught up before.
func TestAViewThatStartsEmptyHasLag(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		s.Create("t-0", api.StoreOptions{})
		looperOf(t, s.Cl.Conn(), "other-*").fetch(1000) // the store is older than the report
		spec := api.FollowerSpec{Stores: "t-*", View: true}
		for _, c := range []struct {
			report api.FollowerReport
			lag    uint64
		}{
			{api.FollowerReport{Resumes: true, CaughtUpMS: 1}, 0}, {api.FollowerReport{Resumes: true}, 0},
			{api.FollowerReport{}, 1},
		} {
			c.report.FollowerSpec = spec
			s.Must(s.Cl.ReportFollower(e2e.Patiently(t), "people", c.report))
			all, err := s.Cl.Followers(e2e.Patiently(t))
			if s.Must(all, err); all[1].Lag != c.lag {
				t.Errorf("after %+v, the view is %+v", c.report, all[1])
			}
		}
	})
}

// TestAStoresProofDoubtsWhatItCouldNotSee: the store's only node is down, or its view has followed no erasure yet.
func TestAStoresProofDoubtsWhatItCouldNotSee(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		s := newSleepers(t, c)
		s.Must(s.Create("viewed", api.StoreOptions{}).ReportView(e2e.Patiently(t), "people", api.ViewRequest{}))
		s.Prints("store erase viewed --followers --wait 3s", 1, "people", "has not acknowledged this erasure")

		s.Create("plain", api.StoreOptions{})
		s.Prints("store create away --nodes n3", 0)
		s.Write("away")
		c.Nodes[2].Kill()
		s.Write("plain")
		for _, store := range []string{"plain", "away"} {
			testcluster.Eventually(t, "the store is erased", func() error {
				_, err := s.Cl.EraseStore(e2e.Patiently(t), store, api.StoreEraseRequest{})
				return err
			})
		}
		c.Nodes[2].Start()
		s.Prints("store erased plain --followers --wait 1m", 0)
		s.Prints("store erased away --followers --wait 10s", 1, "unseen-followers")
		s.Asks(c.Nodes[0], "config.write.erased_ack.away", `{"follower":"unseen-followers","incarnation":1}`)
		s.Prints("store erased away --followers --wait 1m", 0)
	})
}

// listed returns the followers that a client sees.
func listed(t *testing.T, cl *client.Client) []api.FollowerProgress {
	t.Helper()
	all, err := cl.Followers(e2e.Patiently(t))
	e2e.Succeeds(t)(all, err)
	return all
}

// TestARebuildCountsForTheUserOfTheView: it may come before the first run, and have more roles.
func TestARebuildCountsForTheUserOfTheView(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		s := newSleepers(t, g.Cluster)
		s.CreateMany("t", 2, api.StoreOptions{})
		userOf := func(name, stores string) *client.Client {
			return client.New(g.Nodes[0].Connect(g.AddUser(name, e2e.GrantOf(api.Writer, stores)).Login()))
		}
		wide, narrow := userOf("wide", "t-*"), userOf("narrow", "t-0")
		report := func(cl *client.Client, view string, rebuilt bool) {
			s.Must(cl.ReportFollower(e2e.Patiently(t), view, api.FollowerReport{
				Stores: "t-*", View: true, Erasures: true, Destination: "db at host:1",
				Rebuilt: rebuilt,
			}))
		}
		report(s.Cl, "first", true)
		report(wide, "first", false)
		report(narrow, "later", false)
		s.Must(s.Cl.ReportFollower(e2e.Patiently(t), "later", api.FollowerReport{
			Stores: "t-*", View: true, Destination: "db at tunnel:1", Rebuilt: true,
		}))
		s.Create("t-new", api.StoreOptions{})
		var got []string
		for _, f := range listed(t, s.Cl) {
			got = append(got, fmt.Sprint(f.Name, " ", f.User, " ", f.Covers))
		}
		if want := []string{"first wide 3", "later narrow 2"}; !slices.Equal(got, want) {
			t.Errorf("the followers are %q, want %q", got, want)
		}

		// No store has an entry for either view, so none reports what they owe.
		s.Prints("cluster set --threshold erasure_owed=2s --creds "+e2e.CredsOf(t, g.Boss), 0)
		alerts := s.erasureAlerts(g.Nodes[0])
		s.Must(s.Cl.Store("t-1").EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		if e := s.nextAlert(alerts, time.Minute, "raised"); !slices.Equal(e.Stores, []string{"t-1"}) {
			t.Errorf("the alert is %+v", e)
		}
	})
}

// TestFollowersShareANameOnlyInCommonStores: a tenant may use the default name, as others do.
func TestFollowersShareANameOnlyInCommonStores(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		s := newSleepers(t, g.Cluster)
		s.CreateMany("t", 2, api.StoreOptions{})
		follow := func(user, stores string, gets ...string) *client.Client {
			nc := g.Nodes[0].Connect(g.AddUser(user, e2e.GrantOf(api.Admin, stores)).Login())
			looperOf(t, nc, "t-*").gets(gets...)
			return client.New(nc)
		}
		first := follow("first", "t-0", "t-0/1")
		follow("second", "t-1", "t-1/1")
		if listed(t, first)[0].Shared {
			t.Error("followers without a common store share their subscriptions")
		}
		follow("both", "t-*")
		if !listed(t, first)[0].Shared {
			t.Error("followers with a common store do not share its subscription")
		}
	})
}

// TestARestoreByAStoresAdminKeepsItsFollowers: the configuration takes the store for a new one.
func TestARestoreByAStoresAdminKeepsItsFollowers(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		s, backup := newSleepers(t, g.Cluster), filepath.Join(t.TempDir(), "backup")
		boss := " --creds " + e2e.CredsOf(t, g.Boss)
		tenant := " --creds " + e2e.CredsOf(t, g.AddUser("tenant", e2e.GrantOf(api.Admin, "t-0")))
		s.Create("t-0", api.StoreOptions{})
		worker := client.New(g.Nodes[0].Connect(g.AddUser("worker", e2e.GrantOf(api.Writer, "t-*")).Login()))
		s.Must(worker.ReportFollower(e2e.Patiently(t), "people",
			api.FollowerReport{Stores: "t-*", View: true, Erasures: true}))
		s.Prints("backup t-0 "+backup+tenant, 0)
		s.Prints("auth grant worker --role writer --store t-1 --only"+boss, 0)
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "t-0", api.ConfigDeleteRequest{}))
		s.Prints("store create t-0"+boss, 0)
		s.Prints("restore t-0 "+backup+tenant, 0)
		s.Prints("stream erase t-0 s --followers --wait 3s"+tenant, 1, "people")
	})
}

// TestARestoreToAPointBringsNoRetiredCursor: only the earlier file of the backup names the consumer.
func TestARestoreToAPointBringsNoRetiredCursor(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Second)
		backup := filepath.Join(t.TempDir(), "backup")
		s.Create("t-0", api.StoreOptions{})
		l.ack(l.gets("t-0/1")...)
		s.Prints("backup t-0 "+backup, 0)
		s.Prints("follower delete mail", 0)
		s.Write("t-0")
		s.Prints("backup --continue "+backup, 0)
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "t-0", api.ConfigDeleteRequest{}))
		s.Prints("restore t-0 "+backup+" --up-to 1", 0, "from its first event: mail")
		l.gets("t-0/1")
	})
}

// TestAViewKeepsTheStoresThatItHasRead: its user has lost a role, and it moves, or its former user is removed.
func TestAViewKeepsTheStoresThatItHasRead(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		s, boss := newSleepers(t, g.Cluster), " --creds "+e2e.CredsOf(t, g.Boss)
		s.CreateMany("t", 2, api.StoreOptions{})
		userOf := func(name string, grants ...api.Grant) *client.Client {
			return client.New(g.Nodes[0].Connect(g.AddUser(name, grants...).Login()))
		}
		report := func(cl *client.Client, view, destination string, rebuilt bool) string {
			res, err := cl.ReportFollower(e2e.Patiently(t), view, api.FollowerReport{Rebuilt: rebuilt,
				Stores: "t-*", View: true, Destination: destination})
			s.Must(res, err)
			return res.ID
		}
		former := userOf("former", e2e.GrantOf(api.Writer, "t-0"))
		worker := userOf("worker", e2e.GrantOf(api.Writer, "t-*"))
		report(former, "handed", "", false)
		report(worker, "handed", "", false)
		old := report(worker, "moved", "old", false)
		s.Prints("auth grant worker --role writer --store t-0 --only"+boss, 0)
		s.Prints("auth remove former"+boss, 0)
		report(worker, "handed", "", false)
		report(worker, "moved", "new", false)
		s.Must(s.Cl.DeleteFollower(e2e.Patiently(t), "moved", api.FollowerDeleteRequest{ID: old}))
		report(userOf("reader", e2e.GrantOf(api.Reader, "t-*"), e2e.GrantOf(api.Consumer, "t-0")), "read", "", true)
		var got []string
		for _, f := range listed(t, s.Cl) {
			got = append(got, fmt.Sprint(f.Name, " ", f.Covers))
		}
		if want := []string{"handed 2", "moved 2", "read 2"}; !slices.Equal(got, want) {
			t.Errorf("the followers are %q, want %q", got, want)
		}
	})
}

// TestAViewKeepsItsStoresUnderANarrowerUser: its earlier entry is retired, and its tables keep their rows.
func TestAViewKeepsItsStoresUnderANarrowerUser(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		s := newSleepers(t, g.Cluster)
		s.CreateMany("t", 2, api.StoreOptions{})
		report := func(user, stores string) string {
			cl := client.New(g.Nodes[0].Connect(g.AddUser(user, e2e.GrantOf(api.Writer, stores)).Login()))
			res, err := cl.ReportFollower(e2e.Patiently(t), "people", api.FollowerReport{
				Stores: "t-*", View: true, Erasures: true, Destination: "db",
			})
			s.Must(res, err)
			return res.ID
		}
		wide := report("wide", "t-*")
		report("narrow", "t-0")
		s.Must(s.Cl.DeleteFollower(e2e.Patiently(t), "people", api.FollowerDeleteRequest{ID: wide}))
		if all := listed(t, s.Cl); len(all) != 1 || all[0].Covers != 2 {
			t.Errorf("the followers are %+v", all)
		}
	})
}

// TestAnotherClusterLearnsOfAViewFromTheBackup: the view has never reported to the store.
func TestAnotherClusterLearnsOfAViewFromTheBackup(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, backup := newSleepers(t, testcluster.Start(t, 1)), filepath.Join(t.TempDir(), "backup")
		s.Create("t-0", api.StoreOptions{})
		s.Must(s.Cl.ReportFollower(e2e.Patiently(t), "people",
			api.FollowerReport{Stores: "t-*", View: true, Erasures: true}))
		s.Prints("backup t-0 "+backup, 0)
		other := newSleepers(t, testcluster.Start(t, 1))
		other.Prints("restore t-0 "+backup, 0)
		other.Prints("stream erase t-0 s --followers --wait 3s", 1, "people")
	})
}

// TestAFetchFromOneStoreSkipsNoErasureOfAPatternsConsumer: the store has lost the subscription that they share.
func TestAFetchFromOneStoreSkipsNoErasureOfAPatternsConsumer(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Second)
		st := s.Create("t-0", api.StoreOptions{})
		l.ack(l.gets("t-0/1")...)
		s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		s.Must(st.Subscription("mail").Delete(e2e.Patiently(t)))
		s.Must(st.Subscription("mail").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		var res api.SubscriptionFetchResponse
		s.Must(nil, e2e.Call(s.Cl.Conn(), "es.t-0.write.subscription.fetch.mail",
			`{"erasures":true,"wait_ms":1500}`, &res))
		if len(res.Events) != 1 || res.Events[0].Type != api.ErasedType {
			t.Errorf("the fetch gets %+v", res.Events)
		}
	})
}

// TestARestoredViewStaysUnknownAfterAnotherErasure: it cannot repeat the erasure that it has acknowledged.
func TestARestoredViewStaysUnknownAfterAnotherErasure(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		st := s.Create("t-0", api.StoreOptions{})
		e2e.AppendAs(t, s.Cl, "t-0", "other")
		viewOf := func(kept map[string]client.Progress, erased error) *client.Views {
			return &client.Views{
				Stores: s.Cl.Across("t-*"), Name: "people", OnStuck: func(string, error) {},
				Load:  func(context.Context) (map[string]client.Progress, error) { return kept, nil },
				Apply: func(context.Context, client.StoreBatch) error { return nil },
				Erase: func(context.Context, string, []api.Erasure, client.ErasureMark) error { return erased },
			}
		}
		s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		s.Must(nil, viewOf(nil, nil).CatchUp(e2e.Patiently(t)))
		s.Prints("stream erased t-0 s --followers --wait 3s", 0)

		s.Must(st.EraseStream(e2e.Patiently(t), "other", api.EraseRequest{}))
		yesterday := map[string]client.Progress{"t-0": {Checkpoint: client.Checkpoint{Incarnation: 1, Position: 2}}}
		if viewOf(yesterday, errors.New("a row is still referenced")).CatchUp(e2e.Patiently(t)) == nil {
			t.Fatal("the view is not stuck")
		}
		s.Prints("stream erased t-0 s --followers --wait 3s", 1, "restored from a backup")
	})
}

// TestARestoreAfterFollowersHaveChanged: a consumer is started over while it owes an erasure, and a view is retired.
func TestARestoreAfterFollowersHaveChanged(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Second)
		backup := filepath.Join(t.TempDir(), "backup")
		s.CreateMany("t", 2, api.StoreOptions{})
		l.ack(l.gets("t-0/1", "t-1/1")...)
		s.Must(s.Cl.ReportFollower(e2e.Patiently(t), "people",
			api.FollowerReport{Stores: "t-*", View: true}))
		s.Must(s.Cl.Store("t-0").ReportView(e2e.Patiently(t), "people", api.ViewRequest{}))
		s.Prints("backup t-0 "+backup, 0)
		remove := func() { s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "t-0", api.ConfigDeleteRequest{})) }
		remove()
		s.Prints("restore t-0 "+backup, 0, "continue where the backup has them: mail")

		remove()
		s.Prints("follower delete people", 0)
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-1", api.StoreEraseRequest{}))
		s.Prints("subscription delete t-* mail", 0, "stays")
		s.Prints("restore t-0 "+backup, 0, "from its first event: mail")
		if subs, err := s.Cl.Store("t-0").Subscriptions(e2e.Patiently(t)); len(subs) != 1 || subs[0].Lag != 1 {
			t.Errorf("the store lists %+v, %v", subs, err)
		}
		newSleepers(t, testcluster.Start(t, 1)).Prints("restore t-0 "+backup, 0, "do not wait for the views")
	})
}

// TestARestoreKeepsAViewThatHasLostItsRole: it is not retired, and has yet to follow the store's erasure.
func TestARestoreKeepsAViewThatHasLostItsRole(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		s, boss := newSleepers(t, g.Cluster), " --creds "+e2e.CredsOf(t, g.Boss)
		backup := filepath.Join(t.TempDir(), "backup")
		s.Create("t-0", api.StoreOptions{})
		worker := client.New(g.Nodes[0].Connect(g.AddUser("worker", e2e.GrantOf(api.Writer, "t-*")).Login()))
		s.Must(worker.ReportFollower(e2e.Patiently(t), "people", api.FollowerReport{
			Stores: "t-*", View: true, Erasures: true, Dropped: true,
		}))
		s.Must(worker.Store("t-0").ReportView(e2e.Patiently(t), "people", api.ViewRequest{}))
		s.Prints("backup t-0 "+backup+boss, 0)
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), "t-0", api.StoreEraseRequest{}))
		s.Prints("auth grant worker --role writer --store t-1 --only"+boss, 0)
		s.Prints("restore t-0 "+backup+boss, 0)
		if subs, err := s.Cl.Store("t-0").Subscriptions(e2e.Patiently(t)); len(subs) != 1 {
			t.Errorf("the store lists %+v, %v", subs, err)
		}
	})
}

package sinks

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestADestinationThatGoesBack has the cases in which only a mark, or the view itself, can show a restore.
func TestADestinationThatGoesBack(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		for _, row := range []struct {
			name string
			test func(*feedShop)
		}{
			{"saved", theMarkIsSavedBeforeTheProof}, {"behind", aRestoredModelHasLag},
			{"empty", anErasureThatPurgesNothingRaisesTheMark}, {"down", aRepairAwaitsAStoreThatIsDown},
			{"quiet", aRepairCountsOnlyRealPurges},
		} {
			t.Run(row.name, func(t *testing.T) { row.test(newFeedShop(t, c, row.name)) })
		}
	})
}

// markedModel is a read model without rows, which begins as it was in a backup.
type markedModel struct {
	backup map[string]client.Progress
	mark   atomic.Uint64
	slow   bool // Apply never ends
}

func (m *markedModel) run(s *feedShop) (_ *client.Views, stop func()) {
	v := &client.Views{
		Stores: s.cl.Across(s.all().name), Name: s.name, Mark: m.mark.Load, OnStuck: func(string, error) {},
		Load: func(context.Context) (map[string]client.Progress, error) { return m.backup, nil },
		Apply: func(ctx context.Context, _ client.StoreBatch) error {
			if m.slow {
				<-ctx.Done()
			}
			return ctx.Err()
		},
		Erase: func(context.Context, string, []api.Erasure, client.ErasureMark) error { m.mark.Add(1); return nil },
		Drop:  func(context.Context, string) error { m.mark.Add(1); return nil },
	}
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = v.Run(ctx) }) // ends with ctx
	stop = func() { cancel(); running.Wait() }
	s.Cleanup(stop)
	return v, stop
}

func atFirstEvent(s *feedShop) map[string]client.Progress {
	return map[string]client.Progress{s.name: {Checkpoint: client.Checkpoint{Incarnation: 1, Position: 1}}}
}

// registered returns the follower s.name, which is the zero value if there is none.
func (s *feedShop) registered() (f api.FollowerProgress) {
	all, err := s.cl.Followers(s.Context())
	s.must(err)
	if i := slices.IndexFunc(all, func(f api.FollowerProgress) bool { return f.Name == s.name }); i >= 0 {
		f = all[i]
	}
	return f
}

func (s *feedShop) awaitRegistered(what string, is func(api.FollowerProgress) bool) {
	s.Helper()
	testcluster.Eventually(s.T, "the follower "+what, func() error {
		if f := s.registered(); f.Name == "" || !is(f) {
			return fmt.Errorf("it is %+v", f)
		}
		return nil
	})
}

// theMarkIsSavedBeforeTheProof: the view may die at that moment.
func theMarkIsSavedBeforeTheProof(s *feedShop) {
	a, m := s.tenant("a", "x A 1", "y A 1"), new(markedModel)
	v, _ := m.run(s)
	s.must(v.WaitCaughtUp(s.Context()))
	for i, erase := range []func(){
		func() { a.erase("x"); a.proves(s.name, api.FollowerDone) },
		func() { a.eraseStore(api.StoreEraseRequest{}); a.acknowledged(s.name) },
	} {
		erase()
		if f := s.registered(); f.Mark != uint64(i+1) {
			s.Errorf("after %d erasures the cluster has the mark %d", i+1, f.Mark)
		}
	}
}

func aRestoredModelHasLag(s *feedShop) {
	a := s.tenant("a", "x A 1", "x A 2", "x A 3")
	hasLag := func(lag uint64) {
		s.awaitRegistered(fmt.Sprint("has the lag ", lag), func(f api.FollowerProgress) bool { return f.Lag == lag })
	}
	_, stop := new(markedModel).run(s)
	hasLag(0)
	stop()
	_, stop = (&markedModel{backup: atFirstEvent(a), slow: true}).run(s)
	hasLag(2)
	stop()
	(&markedModel{backup: atFirstEvent(a)}).run(s)
	hasLag(0)
}

// anErasureThatPurgesNothingRaisesTheMark: a backup of the stream may have messages that have been consumed since.
func anErasureThatPurgesNothingRaisesTheMark(s *feedShop) {
	a := s.use(newJetStream(s.T).Start().URL()).tenant("a", "x A 1")
	s.feedAll().Says("caught up")
	s.awaitRegistered("has a mark", func(f api.FollowerProgress) bool { return f.Mark == 1 })
	s.must(s.stream().Purge(s.Context()))
	a.eraseStore(api.StoreEraseRequest{})
	a.acknowledged(s.name)
	if f := s.registered(); f.Mark <= 1 {
		s.Errorf("the mark is still %d", f.Mark)
	}
}

// aRepairCountsOnlyRealPurges: with two processes, each write of the count may look like a further restore.
func aRepairCountsOnlyRealPurges(s *feedShop) {
	a := s.use(newJetStream(s.T).Start().URL()).tenant("a", "x A 1", "x A 2")
	b, run := s.tenant("b", "x A 1"), s.feedAll().Says("caught up")
	b.eraseStore(api.StoreEraseRequest{})
	b.acknowledged(s.name)
	s.rewind(run, map[string]string{"quorate.purges": "0"}, s.published(a, "x 1", "x 2")[0])
	s.feedAll().Says("being repaired")
	s.published(a, "x 1", "x 2")
	if purges := s.stream().CachedInfo().Config.Metadata["quorate.purges"]; purges != "0" {
		s.Errorf("the repair has counted %s purges", purges)
	}
}

func aRepairAwaitsAStoreThatIsDown(s *feedShop) {
	node := s.c.Nodes[2]
	s.ok(s.cl.CreateStore(s.Context(), s.name+"-a",
		api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: api.NodeNames(node.Name)}}))
	a := s.tenant("a", "x A 1")
	_, stop := new(markedModel).run(s)
	a.erase("x")
	a.proves(s.name, api.FollowerDone)
	stop()
	node.Stop()
	_, stop = (&markedModel{backup: atFirstEvent(a)}).run(s)
	s.awaitRegistered("is stuck", func(f api.FollowerProgress) bool { return f.Stuck > 0 })
	stop()
	node.Start()
	a.proves(s.name, api.FollowerUnknown)
	(&markedModel{backup: atFirstEvent(a)}).run(s)
	a.proves(s.name, api.FollowerDone)
}

// TestAViewChangesItsUserOrAddress: the entry that is retired passes on what the cluster knows of the destination.
func TestAViewChangesItsUserOrAddress(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, must := e2e.StartGuarded(t, 1), e2e.Answered(t)
		as := func(user string) *client.Client {
			return client.New(g.Nodes[0].Connect(g.AddUser(user, e2e.GrantOf(api.Writer, "t-*")).Login()))
		}
		old, heir, ctx, store := as("old"), as("heir"), e2e.Patiently(t), g.Admin.Store("t-a")
		must(g.Admin.CreateStore(ctx, store.Name(), api.ConfigPutRequest{}))
		must(store.Append(ctx, "x", []api.NewEvent{{Type: "A"}}, client.Any))
		must(store.EraseStream(ctx, "x", api.EraseRequest{}))
		for name, c := range map[string]struct {
			destination string
			mark        uint64
			doubt       string
		}{"same": {"db", 5, ""}, "restored": {"db", 4, "restored"}, "moved": {"other", 5, "retired"}} {
			spec := api.FollowerSpec{Stores: "t-*", View: true, Erasures: true, Destination: "db"}
			first, err := old.ReportFollower(ctx, name, api.FollowerReport{FollowerSpec: spec, Mark: 5})
			must(first, err)
			spec.Destination = c.destination
			must(heir.ReportFollower(ctx, name, api.FollowerReport{FollowerSpec: spec, Mark: c.mark}))
			must(g.Admin.DeleteFollower(ctx, name, api.FollowerDeleteRequest{ID: first.ID}))
			proof, err := store.Erased(ctx, api.ErasedRequest{})
			must(proof, err)
			i := slices.IndexFunc(proof.Followers, func(f api.ErasureFollower) bool { return f.Name == name })
			if f := proof.Followers[i]; !strings.Contains(f.Reason, c.doubt) || (f.Reason == "") != (c.doubt == "") {
				t.Errorf("the proof has %+v", f)
			}
		}

		// Under a new user, a view learns the mark that its destination must have, until it reports a lower one.
		spec := api.FollowerSpec{Stores: "t-*", View: true, Destination: "db"}
		must(old.ReportFollower(ctx, "new", api.FollowerReport{FollowerSpec: spec, Mark: 5}))
		for i, step := range []struct {
			report api.FollowerReport
			mark   uint64
		}{{mark: 5}, {api.FollowerReport{Mark: 3}, 5}, {report: api.FollowerReport{Rewound: new(true)}}, {}} {
			step.report.FollowerSpec = spec
			if res, err := heir.ReportFollower(ctx, "new", step.report); err != nil || res.Mark != step.mark {
				t.Errorf("report %d of the new user gets %+v, %v", i, res, err)
			}
		}
		res, err := old.ReportFollower(ctx, "new", api.FollowerReport{FollowerSpec: spec})
		if err != nil || !res.Rewound {
			t.Errorf("under the old user, the view is %+v, %v", res, err)
		}

		spec = api.FollowerSpec{Stores: "t-*", View: true, Destination: "db of server 1 at a"}
		must(heir.ReportFollower(ctx, "sql", api.FollowerReport{FollowerSpec: spec, Mark: 5}))
		restored := api.FollowerReport{Checks: true, Mark: 4, Rewound: new(true)}
		rebuilt := api.FollowerReport{Rebuilt: true, Ends: true}
		for i, c := range []struct {
			by          *client.Client
			destination string
			report      api.FollowerReport
			rewound     bool
		}{
			{old, "db of server 2 at b", restored, false}, {old, "db of server 1 at b", restored, true},
			{old, "db of server 1 at a", rebuilt, true}, {g.Admin, "db of server 1 at b", rebuilt, true},
			{heir, "db of server 1 at a", rebuilt, false}, {old, "db of server 2 at a", restored, false},
			{g.Admin, "db of server 2 at a", restored, true}, {g.Admin, "db of server 1 at a", rebuilt, false},
		} {
			spec.Destination = c.destination
			c.report.FollowerSpec = spec
			must(c.by.ReportFollower(ctx, "sql", c.report))
			all, err := g.Admin.Followers(ctx)
			must(all, err)
			all = slices.DeleteFunc(all, func(f api.FollowerProgress) bool { return f.Name != "sql" })
			if len(all) != 1 || all[0].Rewound != c.rewound {
				t.Errorf("after report %d, the followers are %+v", i, all)
			}
		}
	})
}

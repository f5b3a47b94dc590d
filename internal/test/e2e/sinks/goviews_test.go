package sinks

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// roll is the read model of a job that calls CatchUp. It keeps deleted stores, unless it has a Drop.
type roll struct {
	*feedShop
	rows     map[string]uint64 // the incarnation of each "store/stream"
	progress map[string]client.Progress
	drops    bool
	keeps    string // a stream that it cannot remove
}

func newRoll(s *feedShop) *roll {
	return &roll{feedShop: s, rows: map[string]uint64{}, progress: map[string]client.Progress{}}
}

func (r *roll) remove(store string, upTo uint64) error {
	maps.DeleteFunc(r.rows, func(row string, of uint64) bool { return strings.HasPrefix(row, store+"/") && of <= upTo })
	if r.progress[store].Incarnation <= upTo {
		delete(r.progress, store)
	}
	return nil
}

// has runs the job, and expects these rows, without the shop's name.
func (r *roll) has(want ...string) {
	r.Helper()
	v := &client.Views{
		Stores: r.cl.Across(r.all().name), Name: "roll",
		Load: func(context.Context) (map[string]client.Progress, error) { return maps.Clone(r.progress), nil },
		Apply: func(_ context.Context, b client.StoreBatch) error {
			for _, e := range b.Events {
				r.rows[b.Store+"/"+e.Stream] = b.To.Incarnation
			}
			r.progress[b.Store] = client.Progress{Checkpoint: b.To, Erased: r.progress[b.Store].Erased}
			return nil
		},
		Erase: func(_ context.Context, store string, erased []api.Erasure, to client.ErasureMark) error {
			for _, e := range erased {
				if e.Hash == api.StreamHash(r.keeps) {
					return client.ErrKept
				}
				maps.DeleteFunc(r.rows, func(row string, _ uint64) bool {
					return api.StreamHash(strings.TrimPrefix(row, store+"/")) == e.Hash
				})
			}
			r.progress[store] = client.Progress{Checkpoint: r.progress[store].Checkpoint, Erased: to}
			return nil
		},
		Purge: func(_ context.Context, e api.StoreErasure) error { return r.remove(e.Store, e.Incarnation) },
	}
	if r.drops {
		v.Drop = func(_ context.Context, store string) error { return r.remove(store, 1<<62) }
	}
	r.must(v.CatchUp(e2e.Patiently(r.T)))
	got := strings.ReplaceAll(fmt.Sprint(slices.Sorted(maps.Keys(r.rows))), r.name+"-", "")
	if got != fmt.Sprint(want) {
		r.Errorf("the model has %s, want %s", got, want)
	}
}

func TestGoViewsThatKeepDeletedStores(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 1)
		t.Run("a model from yesterday", func(t *testing.T) {
			r := newRoll(newFeedShop(t, c, "yesterday"))
			a := r.tenant("a", "x A 1")
			r.has("a/x")
			rows, progress := maps.Clone(r.rows), maps.Clone(r.progress)
			a.eraseStore(api.StoreEraseRequest{})
			r.has()
			a.provesFollower("roll")
			r.rows, r.progress = rows, progress
			r.has()
		})
		for _, drops := range []bool{false, true} {
			t.Run(fmt.Sprint("the store before a restore is erased, drops ", drops), func(t *testing.T) {
				r := newRoll(newFeedShop(t, c, fmt.Sprint("restored", drops)))
				a, backup := r.tenant("a", "x A 1"), filepath.Join(r.dir, "backup")
				r.drops = drops
				r.has("a/x")
				r.quorate("backup", a.name, backup).Ends(0)
				a.deleteStore()
				r.quorate("restore", a.name, backup).Ends(0)
				a.add("y A 2")
				r.has("a/x", "a/y")
				a.eraseStore(api.StoreEraseRequest{Deleted: true})
				r.has("a/x", "a/y")
			})
		}
		t.Run("an erasure that was refused is tried again", func(t *testing.T) {
			r := newRoll(newFeedShop(t, c, "kept"))
			a := r.tenant("a", "x A 1", "y A 2")
			r.has("a/x", "a/y")
			r.keeps = "x"
			a.erase("x")
			r.has("a/x", "a/y")
			a.proves("roll", api.FollowerOwing)
			r.keeps = ""
			r.has("a/y")
			a.proves("roll", api.FollowerDone)
		})
	})
}

// TestTheMarkOfALostErasure: the view has followed erasure 1, which a recovery has lost. Another has its number.
func TestTheMarkOfALostErasure(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		r := newRoll(newFeedShop(t, testcluster.Start(t, 1), "shop"))
		a, lost := r.tenant("a", "x A 1", "y A 2"), client.ErasureMark{Incarnation: 1, Number: 1}
		r.has("a/x", "a/y")
		r.progress[a.name] = client.Progress{Checkpoint: r.progress[a.name].Checkpoint, Erased: lost}
		a.erase("y")
		r.has("a/x")

		calls := 0
		one := &client.View{
			Store: a.store, Name: "one", Erased: lost, Apply: func(context.Context, client.Batch) error { return nil },
			Erase: func(context.Context, []api.Erasure, client.ErasureMark) error { calls++; return nil },
		}
		r.must(one.CatchUp(e2e.Patiently(t)))
		r.must(one.CatchUp(e2e.Patiently(t)))
		if a.proves("one", api.FollowerDone); calls != 1 {
			t.Errorf("the view of one store has got the erasure %d times", calls)
		}

		// An idle view that has reconnected still acknowledges, here for an entry that was deleted.
		nc := r.c.Connect()
		one.Store = client.New(nc).Store(a.name)
		e2e.Background(t, func(ctx context.Context) { one.Run(ctx) })
		r.must(one.WaitCaughtUp(e2e.Patiently(t)))
		r.ok(a.store.Subscription("one").Delete(t.Context()))
		r.must(nc.ForceReconnect())
		a.proves("one", api.FollowerDone)
	})
}

// TestALostErasureWithoutReports: only the saved time shows whether the erasure at the mark was followed.
func TestALostErasureWithoutReports(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newFeedShop(t, testcluster.Start(t, 1), "shop")
		a := s.tenant("a", "x A 1", "y A 2")
		a.erase("x")
		erased, err := a.store.EraseStream(t.Context(), "y", api.EraseRequest{})
		s.must(err)
		a.add("z A 3")
		at := erased.Erasure.Time
		for saved, want := range map[time.Time]int{at: 0, {}: 0, at.Add(-time.Second): 2} {
			got, p := 0, client.Progress{ErasedTime: saved}
			p.Incarnation, p.Position, p.Erased = 1, 2, client.ErasureMark{Incarnation: 1, Number: 2}
			erase := func(some []api.Erasure) error { got += len(some); return nil }
			one := &client.View{
				Store: a.store, Erased: p.Erased, ErasedTime: saved,
				Load:  func(context.Context) (client.Checkpoint, error) { return p.Checkpoint, nil },
				Apply: func(context.Context, client.Batch) error { return nil },
				Erase: func(_ context.Context, some []api.Erasure, _ client.ErasureMark) error { return erase(some) },
			}
			all := &client.Views{
				Stores: s.cl.Across(s.all().name),
				Load: func(context.Context) (map[string]client.Progress, error) {
					return map[string]client.Progress{a.name: p}, nil
				},
				Apply: func(context.Context, client.StoreBatch) error { return nil },
				Erase: func(_ context.Context, _ string, some []api.Erasure, _ client.ErasureMark) error {
					return erase(some)
				},
			}
			for _, catchUp := range []func(context.Context) error{one.CatchUp, one.CatchUp, all.CatchUp} {
				s.must(catchUp(e2e.Patiently(t)))
			}
			if got != 2*want {
				t.Errorf("with the time %v, the two views have got %d erasures", saved, got)
			}
		}
	})
}

// TestAViewThatOnlyCatchesUp, as from cron, follows erasures as one that runs does.
func TestAViewThatOnlyCatchesUp(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		a := newFeedShop(t, testcluster.Start(t, 1), "shop").tenant("a", "x A 1")
		rows, kept := 0, client.ErrKept
		v := &client.View{
			Store: a.store, Name: "nightly",
			Apply: func(_ context.Context, b client.Batch) error { rows += len(b.Events); return nil },
			Erase: func(context.Context, []api.Erasure, client.ErasureMark) error { return kept },
			Drop:  func(context.Context) error { rows = 0; return nil },
		}
		a.must(v.CatchUp(e2e.Patiently(t)))
		a.erase("x")
		a.must(v.CatchUp(e2e.Patiently(t)))
		a.proves(v.Name, api.FollowerOwing)
		kept = nil
		a.must(v.CatchUp(e2e.Patiently(t)))
		a.proves(v.Name, api.FollowerDone)

		a.eraseStore(api.StoreEraseRequest{})
		if err := v.CatchUp(e2e.Patiently(t)); !errors.Is(err, api.ErrStoreNotFound) || rows != 0 {
			t.Errorf("without its store, the view has %d rows, and ends with %v", rows, err)
		}
		a.acknowledged(v.Name)
	})
}

// TestAReportDuringARestore is no refusal, after which the view would be silent for a minute.
func TestAReportDuringARestore(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newFeedShop(t, testcluster.Start(t, 1), "shop")
		begin := sync.OnceFunc(func() {
			if _, err := e2e.Request[api.RestoreResponse](t, s.cl.Conn(), "es.shop.write.restore",
				`{"restore":"r","step":"begin"}`); err != nil {
				t.Error(err)
			}
		})
		v := &client.View{
			Store: s.store, Name: "early", Parked: func() uint64 { begin(); return 0 },
			Apply: func(context.Context, client.Batch) error { return nil },
		}
		e2e.Background(t, func(ctx context.Context) { v.Run(ctx) })
		testcluster.Eventually(t, "the view waits for the restore", func() error {
			if status := v.Status(); !errors.Is(status.Err, api.ErrRestoring) || status.ReportErr != nil {
				return fmt.Errorf("it has %+v", status)
			}
			return nil
		})
	})
}

// TestAViewWarnsOfAStoreWhoseProofsOmitIt: a role that is lost is no such case.
func TestAViewWarnsOfAStoreWhoseProofsOmitIt(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newFeedShop(t, testcluster.Start(t, 1), "shop")
		a, b, c := s.tenant("a", "x A 1"), s.tenant("b", "x A 2"), s.tenant("c", "x A 3")
		kept := map[string]client.Progress{}
		warningWith := func(grants ...api.Grant) error {
			s.ok(s.cl.PutUser(s.Context(), "ann", api.UserPutRequest{
				Tokens: []string{fmt.Sprintf("%x", sha256.Sum256([]byte("secret")))}, Grants: grants,
			}))
			cl := client.New(s.c.Connect(nats.UserInfo("ann", "secret")))
			v := &client.Views{
				Stores: cl.Across(s.all().name), Name: "sums", OnStuck: func(string, error) {},
				Load: func(context.Context) (map[string]client.Progress, error) { return maps.Clone(kept), nil },
				Apply: func(_ context.Context, batch client.StoreBatch) error {
					kept[batch.Store] = client.Progress{Checkpoint: batch.To}
					return nil
				},
			}
			if err := v.CatchUp(e2e.Patiently(t)); !errors.As(err, new(*client.StuckError)) {
				s.must(err)
			}
			return v.Status().ReportErr
		}
		s.must(warningWith(e2e.GrantOf(api.Writer, a.name, b.name)))
		s.must(warningWith(e2e.GrantOf(api.Writer, a.name)))
		err := warningWith(e2e.GrantOf(api.Writer, a.name), e2e.GrantOf(api.Reader, c.name))
		if !errors.Is(err, api.ErrForbidden) || !strings.Contains(err.Error(), "has read store "+c.name) {
			t.Errorf("the view's warning is %v", err)
		}
	})
}

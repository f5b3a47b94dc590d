package client_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// tenants creates n stores that match one pattern.
func tenants(t *testing.T, n int) (*client.Client, *client.Across, []*client.Store) {
	t.Helper()
	stores++
	prefix := fmt.Sprintf("tenant%d", stores)
	var all []*client.Store
	for range n {
		all = append(all, newStore(t, prefix))
	}
	cl, closeIt := connect()
	t.Cleanup(closeIt)
	return cl, cl.Across(prefix + "-*"), all
}

// sums is a read model of several stores that outlives its Views.
type sums struct {
	mu      sync.Mutex // guards what is below
	of      map[string]int
	kept    map[string]client.Progress
	refuses string // Apply fails for the store of this name
	unsure  bool   // the next commit succeeds but returns an error
	loads   int
	erased  []string
}

func newSums() *sums { return &sums{of: map[string]int{}, kept: map[string]client.Progress{}} }

func (m *sums) with(do func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	do()
}

func (m *sums) views(a *client.Across) *client.Views {
	return &client.Views{
		Stores: a, BatchSize: 2, Apply: m.apply, OnStuck: func(string, error) {},
		Load: func(context.Context) (kept map[string]client.Progress, _ error) {
			m.with(func() { kept, m.loads = maps.Clone(m.kept), m.loads+1 })
			return kept, nil
		},
		Erase: func(_ context.Context, store string, erased []api.Erasure, to client.ErasureMark) error {
			m.with(func() {
				m.kept[store] = client.Progress{Checkpoint: m.kept[store].Checkpoint, Erased: to}
				m.erased = append(m.erased, fmt.Sprint(store, " ", len(erased)))
			})
			return nil
		},
		Drop: func(_ context.Context, store string) error {
			m.with(func() { delete(m.of, store); delete(m.kept, store) })
			return nil
		},
	}
}

func (m *sums) apply(_ context.Context, b client.StoreBatch) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	kept := m.kept[b.Store]
	if kept.Checkpoint != b.From {
		return client.ErrCheckpointMoved
	} else if b.Store == m.refuses {
		return errModel
	}
	for _, e := range b.Events {
		n, _ := client.Data[int](e)
		m.of[b.Store] += n
	}
	kept.Checkpoint = b.To
	m.kept[b.Store] = kept
	if m.unsure {
		m.unsure = false
		return errModel
	}
	return nil
}

// are returns an error unless the stores have these sums. A sum of -1 means that the model has nothing
// of that store.
func (m *sums) are(all []*client.Store, want ...int) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, st := range all {
		if got, has := m.of[st.Name()]; has != (want[i] >= 0) || has && got != want[i] {
			return fmt.Errorf("the sums are %v, want %v", m.of, want)
		}
	}
	return nil
}

func counts(numbers ...int) (events []api.NewEvent) {
	for _, n := range numbers {
		events = append(events, api.NewEvent{Type: "Counted", Data: fmt.Append(nil, n)})
	}
	return events
}

func runViews(t *testing.T, v *client.Views) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- v.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if !errors.Is(<-ended, context.Canceled) {
			t.Errorf("Run has ended by itself: %v", v.Status().Err)
		}
	})
	t.Cleanup(stop)
	noError(t, v.WaitCaughtUp(ctxFor(t)))
	return stop
}

func TestViewsFollowAPattern(t *testing.T) {
	cl, across, all := tenants(t, 3)
	appendTo(t, newStore(t, "other"), counts(1000)...)
	appendTo(t, all[0], counts(1, 2, 3, 4, 5)...)
	appendTo(t, all[1], counts(7)...)
	m := newSums()
	v := m.views(across)
	stop := runViews(t, v)
	noError(t, m.are(all, 15, 7, -1))

	all = append(all, newStore(t, strings.TrimSuffix(across.Pattern(), "-*")))
	noError(t, v.WaitFor(ctxFor(t), all[3].Name(), appendTo(t, all[3], counts(9)...)), m.are(all, 15, 7, -1, 9))
	if s := v.Status(); s.Stores != 4 || s.Events != 7 || s.Lag != 0 || len(m.of) != 3 {
		t.Errorf("the status is %+v, with the sums %v", s, m.of)
	}
	_, err := cl.DeleteStore(ctxFor(t), all[3].Name(), api.ConfigDeleteRequest{})
	noError(t, err)
	testcluster.Eventually(t, "the store is dropped", func() error { return m.are(all, 15, 7, -1, -1) })

	stop() // meanwhile one store is deleted, one is recreated and grows further, and one gets its first events
	_, err = cl.DeleteStore(ctxFor(t), all[0].Name(), api.ConfigDeleteRequest{})
	noError(t, err, recreate(ctxFor(t), all[1], counts(20, 30)))
	appendTo(t, all[2], counts(4)...)
	noError(t, m.views(across).CatchUp(ctxFor(t)), m.are(all, -1, 50, 4, -1))
}

func TestAStuckStoreHoldsUpNoOther(t *testing.T) {
	_, across, all := tenants(t, 2)
	m := newSums()
	m.refuses = all[0].Name()
	appendAndErase(t, all[0], "person-1")
	appendTo(t, all[0], counts(1)...)
	appendTo(t, all[1], counts(2)...)
	stuck, is := errors.AsType[*client.StuckError](m.views(across).CatchUp(ctxFor(t)))
	if !is || len(stuck.Stores) != 1 || stuck.Stores[0].Store != m.refuses || !errors.Is(stuck, errModel) {
		t.Fatalf("CatchUp returns %v", stuck)
	}
	noError(t, m.are(all, -1, 2))
	if len(m.erased) == 0 {
		t.Error("the stuck store's erasure was not followed")
	}

	v, said := m.views(across), make(chan error, 2)
	v.OnStuck = func(_ string, err error) { said <- err }
	runViews(t, v)
	noError(t, v.WaitFor(ctxFor(t), all[1].Name(), appendTo(t, all[1], counts(3)...)))
	if s := v.Status(); s.Stuck != 1 || s.Lag != 2 || !errors.Is(<-said, errModel) {
		t.Errorf("the status is %+v", s)
	}
	m.with(func() { m.refuses = "" })
	noError(t, <-said, m.are(all, 1, 5))
}

func TestViewsLoadAgainAfterACommitThatSeemedToFail(t *testing.T) {
	_, across, all := tenants(t, 1)
	m := newSums()
	v := m.views(across)
	runViews(t, v)
	m.with(func() { m.unsure = true })
	appendTo(t, all[0], counts(1)...)
	noError(t, v.WaitFor(ctxFor(t), all[0].Name(), appendTo(t, all[0], counts(2)...)), m.are(all, 3))
	m.with(func() {})
	if m.loads != 2 {
		t.Errorf("the checkpoints were loaded %d times", m.loads)
	}
}

func TestViewsWithoutDropKeepADeletedStore(t *testing.T) {
	cl, across, all := tenants(t, 1)
	appendTo(t, all[0], counts(1, 2)...)
	m := newSums()
	v := m.views(across)
	v.Load, v.Drop = nil, nil
	noError(t, v.CatchUp(ctxFor(t)))
	_, err := cl.DeleteStore(ctxFor(t), all[0].Name(), api.ConfigDeleteRequest{})
	noError(t, err, v.CatchUp(ctxFor(t)), m.are(all, 3))
	_, err = cl.CreateStore(ctxFor(t), all[0].Name(), api.ConfigPutRequest{})
	noError(t, err)
	appendTo(t, all[0], counts(10, 20, 30)...)
	if err := v.CatchUp(ctxFor(t)); !errors.Is(err, client.ErrStoreRecreated) {
		t.Errorf("CatchUp of a store that was recreated: %v", err)
	}
	noError(t, m.are(all, 3))
}

func TestViewsReportToStoresAndFollowErasures(t *testing.T) {
	cl, across, all := tenants(t, 2)
	appendTo(t, all[0], counts(1)...)
	appendTo(t, all[1], counts(2)...)
	m := newSums()
	v := m.views(across)
	v.Name = "sums"
	stop := runViews(t, v)
	appendAndErase(t, all[0], "person-1")
	testcluster.Eventually(t, "the erasure is acknowledged", func() error {
		return followersAre(t, all[0], "sums done 1")
	})
	if subs, err := all[1].Subscriptions(ctxFor(t)); err != nil || len(subs) != 1 || subs[0].ID != 0 {
		t.Errorf("a store that has not changed was told, or does not list the view: %v, %v", subs, err)
	}

	stop()
	last := appendTo(t, all[0], counts(3)...)
	noError(t, m.views(across).CatchUp(ctxFor(t))) // as if the view had died before its report
	_, err := cl.EraseStore(ctxFor(t), all[1].Name(), api.StoreEraseRequest{})
	noError(t, err)
	runViews(t, v)
	testcluster.Eventually(t, "the stores know how far the view is", func() error {
		info, err := all[0].Subscription("sums").Info(ctxFor(t))
		if err != nil || info.Cursor != last {
			return fmt.Errorf("%+v, %v", info, err)
		}
		proof, err := cl.StoreErased(ctxFor(t), all[1].Name(), api.StoreErasedRequest{ListOnly: true})
		if err != nil || fmt.Sprint(proof.Followers) != "[sums]" {
			return fmt.Errorf("%+v, %v", proof, err)
		}
		return nil
	})
	noError(t, m.are(all, 4, -1))
}

func TestViewsApplySeveralStoresTogether(t *testing.T) {
	_, across, all := tenants(t, 4)
	for i, st := range all {
		appendTo(t, st, counts(i+1)...)
	}
	m := newSums()
	m.refuses = all[2].Name()
	v := m.views(across)
	v.ApplyAll = func(ctx context.Context, batches []client.StoreBatch) error {
		for _, b := range batches {
			if b.Store == m.refuses {
				return errModel
			}
		}
		for _, b := range batches {
			noError(t, m.apply(ctx, b))
		}
		return nil
	}
	if stuck, is := errors.AsType[*client.StuckError](v.CatchUp(ctxFor(t))); !is || len(stuck.Stores) != 1 {
		t.Errorf("CatchUp returns %v", stuck)
	}
	noError(t, m.are(all, 1, 2, -1, 4))
}

func TestViewsDropNothingInAnotherCluster(t *testing.T) {
	_, across, _ := tenants(t, 0)
	m, store := newSums(), strings.Replace(across.Pattern(), "*", "never", 1)
	m.of[store], m.kept[store] = 5, client.Progress{Incarnation: 1, Position: 2}
	if err := m.views(across).CatchUp(ctxFor(t)); !strings.Contains(fmt.Sprint(err), "another cluster") ||
		m.of[store] != 5 {
		t.Errorf("CatchUp returns %v, and leaves %v", err, m.of)
	}
}

// In a cluster that is restored from a backup, a store may have a lower incarnation than the one that the model has.
func TestViewsAcknowledgeNoErasureOfAStoreThatTheyKeep(t *testing.T) {
	cl, across, all := tenants(t, 1)
	m, store := newSums(), all[0].Name()
	v := m.views(across)
	v.Name = "sums"
	noError(t, v.CatchUp(ctxFor(t)))
	m.of[store], m.kept[store] = 5, client.Progress{Incarnation: 7, Position: 2}
	_, err := cl.EraseStore(ctxFor(t), store, api.StoreEraseRequest{})
	noError(t, err)
	purging := m.views(across)
	purging.Name, purging.Drop = "sums", nil
	purging.Purge = func(context.Context, api.StoreErasure) error { return nil }
	for _, v := range []*client.Views{v, purging} {
		if err := v.CatchUp(ctxFor(t)); !strings.Contains(fmt.Sprint(err), "another cluster") {
			t.Errorf("CatchUp returns %v", err)
		}
	}
	proof, err := cl.StoreErased(ctxFor(t), store, api.StoreErasedRequest{ListOnly: true})
	if err != nil || len(proof.Followers) > 0 {
		t.Errorf("the model has %v, and the proof is %+v, %v", m.of, proof, err)
	}
}

func TestABadPatternIsRefused(t *testing.T) {
	cl, _, _ := tenants(t, 0)
	for _, pattern := range []string{"", "tenant.*", "tenant-?", "config", strings.Repeat("*", 1000)} {
		if err := newSums().views(cl.Across(pattern)).Run(ctxFor(t)); !errors.Is(err, api.ErrBadName) {
			t.Errorf("%.20q: %v", pattern, err)
		}
	}
}

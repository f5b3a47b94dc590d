package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// numbers is a read model that outlives its View: the numbers of the events, and the checkpoint.
type numbers struct {
	mu     sync.Mutex // guards what is below
	seen   []int
	at     client.Checkpoint
	resets int
	failAt int // the batch that contains this number fails
}

var errModel = errors.New("the model fails")

func (m *numbers) view(st *client.Store) *client.View {
	return &client.View{
		Store: st, BatchSize: 2, Query: &api.Query{Items: []api.QueryItem{{Types: []string{"Counted"}}}},
		Load:  func(context.Context) (client.Checkpoint, error) { return m.at, nil },
		Apply: m.apply,
		Reset: func(context.Context) error {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.seen, m.at, m.resets = nil, client.Checkpoint{}, m.resets+1
			return nil
		},
	}
}

func (m *numbers) apply(_ context.Context, b client.Batch) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if b.From != m.at || len(b.Events) > 2 {
		return fmt.Errorf("at %v comes %+v", m.at, b)
	}
	seen := m.seen
	for _, e := range b.Events {
		n, _ := client.Data[int](e)
		if n == m.failAt {
			return errModel
		}
		seen = append(seen, n)
	}
	m.seen, m.at = seen, b.To
	return nil
}

func (m *numbers) is(want string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if got := fmt.Sprintf("%v at %v, %d resets", m.seen, m.at, m.resets); got != want {
		return fmt.Errorf("the model is %s, want %s", got, want)
	}
	return nil
}

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func runView(t *testing.T, v *client.View) {
	var running sync.WaitGroup
	running.Go(func() { v.Run(t.Context()) })
	t.Cleanup(running.Wait)
}

func appendTo(t *testing.T, st *client.Store, events ...api.NewEvent) (position uint64) {
	t.Helper()
	res, err := st.Append(ctxFor(t), "a", events, client.Any)
	noError(t, err)
	return res.Position
}

func TestViewGoesOnAtItsCheckpoint(t *testing.T) {
	ctx, st, m := ctxFor(t), newStore(t, "view"), &numbers{failAt: 4}
	appendTo(t, st, numbered(1, 5)...)
	v := m.view(st)
	for _, err := range []error{v.Run(ctx), v.WaitFor(ctx, 3), v.WaitCaughtUp(ctx)} {
		if !errors.Is(err, errModel) {
			t.Errorf("got %v", err)
		}
	}
	noError(t, v.WaitFor(ctx, 2), m.is("[1 2] at {1 2}, 0 resets"))
	if s := v.Status(); s.Lag() != 3 || s.Events != 2 || s.CaughtUp {
		t.Errorf("status %+v", s)
	}
	m.failAt = 0
	noError(t, m.view(st).CatchUp(ctx), m.is("[1 2 3 4 5] at {1 5}, 0 resets"))
}

func TestViewPassesOverWhatItDoesNotSelect(t *testing.T) {
	ctx, st, m := ctxFor(t), newStore(t, "view"), &numbers{}
	v, other := m.view(st), client.Event("Other", 9)
	runView(t, v)
	noError(t, v.WaitCaughtUp(ctx))
	if v.Run(ctx) == nil {
		t.Error("it runs twice")
	}
	noError(t, v.WaitFor(ctx, appendTo(t, st, other)), m.is("[] at {1 1}, 0 resets"))
	noError(t, v.WaitFor(ctx, appendTo(t, st, client.Event("Other", 9))), m.is("[] at {1 2}, 0 resets"))
	noError(t, v.WaitFor(ctx, appendTo(t, st, numbered(1, 3)...)), m.is("[1 2 3] at {1 5}, 0 resets"))
	ended, cancel := context.WithCancel(ctx)
	cancel()
	if err := v.WaitFor(ended, 6); !errors.Is(err, context.Canceled) {
		t.Errorf("a position that is not there: %v", err)
	}
}

func TestViewOfAStoreThatIsMadeAnew(t *testing.T) {
	ctx, st, m, stops := ctxFor(t), newStore(t, "view"), &numbers{}, &numbers{}
	v, without := m.view(st), stops.view(st)
	without.Reset = nil
	runView(t, v)
	noError(t, v.WaitFor(ctx, appendTo(t, st, numbered(1, 2)...)), without.CatchUp(ctx),
		recreate(ctx, st, numbered(11, 3)))
	noError(t, v.WaitFor(ctx, 3), m.is("[11 12 13] at {2 3}, 1 resets"))
	for _, err := range []error{without.Run(ctx), without.WaitFor(ctx, 1)} {
		if !errors.Is(err, client.ErrStoreRecreated) {
			t.Errorf("without Reset: %v", err)
		}
	}
	if err := new(numbers).view(cluster.Client().Store("never")).Run(ctx); !errors.Is(err, api.ErrStoreNotFound) {
		t.Errorf("a store that never was: %v", err)
	}
}

func TestViewOfARestoredStore(t *testing.T) {
	ctx, st, cl := ctxFor(t), newStore(t, "view"), cluster.Client()
	within, beyond := &numbers{}, &numbers{}
	appendTo(t, st, numbered(1, 2)...)
	backup := backupOf(t, st)
	noError(t, within.view(st).CatchUp(ctx))
	appendTo(t, st, numbered(3, 1)...)
	noError(t, beyond.view(st).CatchUp(ctx))
	_, err := cl.DeleteStore(ctx, st.Name(), api.ConfigDeleteRequest{})
	noError(t, err)

	v := within.view(st)
	runView(t, v)
	testcluster.Eventually(t, "the view says why it waits", func() error {
		if s := v.Status(); !errors.Is(s.Err, api.ErrStoreNotFound) {
			return fmt.Errorf("status %+v", s)
		}
		return nil
	})
	noError(t, cl.Restore(ctx, st.Name(), backup, client.RestoreOptions{}))
	noError(t, v.WaitFor(ctx, appendTo(t, st, numbered(13, 2)...)), within.is("[1 2 13 14] at {2 4}, 0 resets"))
	noError(t, beyond.view(st).CatchUp(ctx), beyond.is("[1 2 13 14] at {2 4}, 1 resets"))
}

func TestAggregateHasThePositionToWaitFor(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "view")
	appendTo(t, st, numbered(1, 3)...)
	counts := &client.Aggregates[int]{
		Store: st, SnapshotEvery: 2, Evolve: func(n int, _ api.Event) (int, error) { return n + 1, nil },
	}
	for want := uint64(4); want <= 6; want++ { // the second load uses only a snapshot
		saved, err := counts.Update(ctx, "b", func(int) ([]api.NewEvent, error) { return numbered(int(want), 1), nil })
		noError(t, err)
		loaded, err := counts.Load(ctx, "b")
		noError(t, err)
		if saved.Position != want || loaded.Position != want {
			t.Errorf("saved at %d, loaded at %d, want %d", saved.Position, loaded.Position, want)
		}
	}
}

func TestViewFollowsErasures(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "viewerased")
	for _, stream := range []string{"a", "b", "c", "a"} {
		_, err := st.Append(ctx, stream, []api.NewEvent{{Type: "T"}}, client.Any)
		noError(t, err)
	}
	erase := func(stream string) error { _, err := st.EraseStream(ctx, stream, api.EraseRequest{}); return err }
	model, heard, fails := map[api.Digest]int{}, 0, errModel
	v := &client.View{Store: st, BatchSize: 1}
	v.Apply = func(_ context.Context, b client.Batch) error {
		for _, e := range b.Events {
			model[api.StreamHash(e.Stream)]++
		}
		return erase("a")
	}
	v.Erase = func(_ context.Context, erased []api.Erasure, _ client.ErasureMark) (err error) {
		if err, fails = fails, nil; err == nil {
			for _, e := range erased {
				heard++
				delete(model, e.Hash)
			}
		}
		return err
	}
	if err := v.Run(ctx); !errors.Is(err, errModel) || v.Status().Position != 4 {
		t.Fatalf("got %v at %+v", err, v.Status())
	}
	noError(t, v.CatchUp(ctx), erase("b"), v.CatchUp(ctx), v.CatchUp(ctx))
	if len(model) != 1 || model[api.StreamHash("c")] != 1 || heard != 2 {
		t.Errorf("the model is %x after %d erasures", model, heard)
	}
}

package client_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// first returns the number in the first event that the reader gets, or the error.
func first(ctx context.Context, st *client.Store, o client.ReadOptions) (n int, err error) {
	for e, err := range st.ReadAll(ctx, o) {
		if err != nil {
			return 0, err
		}
		return client.Data[int](e)
	}
	return 0, nil
}

// TestReadersOfARestoredStore: a store is deleted and restored from a backup that is older than what readers
// have seen. A reader that had read no further than the backup continues; no reader mistakes new events for
// those that were lost.
func TestReadersOfARestoredStore(t *testing.T) {
	ctx, st, cl := ctxFor(t), newStore(t, "restored"), cluster.Client()
	appended := func(from, n int) {
		t.Helper()
		if _, err := st.Append(ctx, "a", numbered(from, n), client.Any); err != nil {
			t.Fatal(err)
		}
	}
	appended(1, 3)
	backup := backupOf(t, st)
	appended(4, 2) // lost by the restore
	if _, err := cl.DeleteStore(ctx, st.Name(), api.ConfigDeleteRequest{}); err != nil {
		t.Fatal(err)
	}
	if err := cl.Restore(ctx, st.Name(), backup, client.RestoreOptions{}); err != nil {
		t.Fatal(err)
	}
	// After this read, local reads see the whole restore too.
	if n, err := first(ctx, st, client.ReadOptions{}); n != 1 || err != nil {
		t.Fatalf("the restored store begins with %d, %v", n, err)
	}
	before, follow := client.ReadOptions{From: 5, Incarnation: 1}, client.ReadOptions{From: 5, Follow: true}
	for what, o := range map[string]client.ReadOptions{
		"a reader":                 {From: 5},
		"a follower":               follow,
		"a local follower":         {From: 5, Follow: true, Consistency: api.Local},
		"one that knows the store": before,
	} {
		if n, err := first(ctx, st, o); !errors.Is(err, client.ErrStoreRecreated) {
			t.Errorf("%s behind the end: %d, %v", what, n, err)
		}
	}
	appended(14, 5) // positions 4 to 8
	if n, err := first(ctx, st, before); !errors.Is(err, client.ErrStoreRecreated) {
		t.Errorf("who had read lost events goes on with %d, %v", n, err)
	}
	for _, follow := range []bool{false, true} {
		if n, err := first(ctx, st, client.ReadOptions{From: 3, Incarnation: 1, Follow: follow}); n != 14 ||
			err != nil {
			t.Errorf("who had read what is in the backup goes on with %d, %v; follow: %t", n, err, follow)
		}
	}

	// If the backup is restored under the name of another store, a reader that resumes at a position in that
	// other store must not continue in the restored events.
	other := newStore(t, "other")
	if _, err := other.Append(ctx, "b", numbered(100, 3), client.Any); err != nil {
		t.Fatal(err)
	}
	if _, err := cl.DeleteStore(ctx, other.Name(), api.ConfigDeleteRequest{}); err != nil {
		t.Fatal(err)
	}
	empty := newStore(t, "empty")
	for _, into := range []*client.Store{other, empty} {
		was, _ := into.Info(ctx)
		if err := cl.Restore(ctx, into.Name(), backup, client.RestoreOptions{}); err != nil {
			t.Fatal(err)
		}
		now, err := into.Info(ctx)
		if err != nil || now.Incarnation < 2 || was != nil && now.Incarnation <= was.Incarnation || now.Events != 3 {
			t.Errorf("%s: before %+v, restored %+v, %v", into.Name(), was, now, err)
		}
		if n, err := first(ctx, into,
			client.ReadOptions{From: 2, Incarnation: 1}); !errors.Is(err, client.ErrStoreRecreated) {
			t.Errorf("a reader of the old %s goes on with %d, %v", into.Name(), n, err)
		}
	}
}

// TestFollowersOfARestoredStore: a reader that is running while its store is restored continues if it has
// read no further than the backup.
func TestFollowersOfARestoredStore(t *testing.T) {
	ctx, st, cl := ctxFor(t), newStore(t, "under-way"), cluster.Client()
	if _, err := st.Append(ctx, "a", numbered(1, 4), client.Any); err != nil {
		t.Fatal(err)
	}
	backup := backupOf(t, st)
	slow := betweenPages(t, st, func() error {
		if _, err := cl.DeleteStore(ctx, st.Name(), api.ConfigDeleteRequest{}); err != nil {
			return err
		}
		if err := cl.Restore(ctx, st.Name(), backup, client.RestoreOptions{}); err != nil {
			return err
		}
		_, err := st.Append(ctx, "a", numbered(5, 1), client.Any)
		return err
	})
	next := 1
	var incarnations []uint64 // synchronized by the delivery of the following events
	told := func(n uint64) { incarnations = append(incarnations, n) }
	for e, err := range slow.ReadAll(ctx, client.ReadOptions{PageSize: 2, Follow: true, OnIncarnation: told}) {
		if n, _ := client.Data[int](e); err != nil || n != next {
			t.Fatalf("event %d: %+v, %v", next, e, err)
		}
		next++
		if next > 5 {
			break
		}
	}
	if !slices.Equal(incarnations, []uint64{1, 2}) {
		t.Errorf("told of the incarnations %v", incarnations)
	}
}

// TestChangesOfAnotherCluster: watching the configuration from a position that it has not reached returns an error.
func TestChangesOfAnotherCluster(t *testing.T) {
	ctx, cl := ctxFor(t), cluster.Client()
	for _, err := range cl.WatchStores(ctx, 1_000_000) {
		if !errors.Is(err, api.ErrPositionUnknown) {
			t.Errorf("behind the end: %v", err)
		}
		break
	}
	if _, err := cl.StoreChanges(ctx, api.ConfigChangesRequest{After: 1_000_000}); !errors.Is(err,
		api.ErrPositionUnknown) {
		t.Errorf("a page behind the end: %v", err)
	}
}

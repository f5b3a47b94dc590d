package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func described(text string) *api.StoreOptions { return &api.StoreOptions{Description: text} }

func versionOf(n int64) *int64 { return &n }

// awaitSubmission waits until the submission has left its waiting state, and returns what became of it.
func awaitSubmission(t *testing.T, cl *client.Client, id string) *api.SubmissionResponse {
	t.Helper()
	var res *api.SubmissionResponse
	testcluster.Eventually(t, "submission "+id+" is decided", func() (err error) {
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		if res, err = cl.Submission(ctx, id); err == nil && res.State == api.SubmissionWaiting {
			err = fmt.Errorf("it waits: %v", res.Reason)
		}
		return err
	})
	return res
}

// TestSubmissions: a node accepts changes of the configuration while it is alone. It is killed before they
// are delivered, and again after their delivery, before it has recorded the delivery. They take effect in
// their order, once.
func TestSubmissions(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "old")
		ctx, cancel := context.WithTimeout(context.Background(), 2*testcluster.Patience)
		defer cancel()
		alone, others := c.Nodes[0], c.Nodes[1:]
		for _, n := range others {
			n.Kill()
		}
		at := client.New(alone.Connect())
		put := func(store, id string, expected *int64, o *api.StoreOptions) {
			t.Helper()
			res, err := at.SubmitStore(ctx, store, api.ConfigSubmitPutRequest{
				ConfigPutRequest: api.ConfigPutRequest{Options: o, ExpectedVersion: expected}, RequestID: id,
			})
			if err != nil || res.State != api.SubmissionWaiting || res.Submission != id || res.Node != alone.Name {
				t.Fatalf("%+v, %v", res, err)
			}
		}
		put("new", "s0", versionOf(client.NoStream), described("first"))
		for i := 1; i < 10; i++ {
			put("new", fmt.Sprint("s", i), nil, described(fmt.Sprint("change ", i)))
		}
		put("old", "wrong", versionOf(7), nil)
		put("new", "s3", nil, described("change 3")) // a retry of a submission that exists
		if _, err := at.SubmitDeleteStore(ctx, "old", api.ConfigSubmitDeleteRequest{RequestID: "drop"}); err != nil {
			t.Fatal(err)
		}
		if _, err := at.SubmitDeleteStore(ctx, "new",
			api.ConfigSubmitDeleteRequest{RequestID: "s3"}); !errors.Is(err, api.ErrEventIDConflict) {
			t.Errorf("an id that was used for something else: %v", err)
		}
		files := filepath.Join(alone.Data, "submissions")
		kept := t.TempDir()
		if err := os.CopyFS(kept, os.DirFS(files)); err != nil {
			t.Fatal(err)
		}
		alone.Kill()
		for _, n := range others {
			n.Start()
		}
		c.WaitReady()
		far := client.New(others[1].Connect())
		short, stop := context.WithTimeout(ctx, testcluster.Patience/10)
		// The node that has the submission is down.
		if res, err := far.Submission(short, "s0"); !errors.Is(err, api.ErrNotReady) {
			t.Errorf("a submission of a node that is down: %+v, %v", res, err)
		}
		stop()
		alone.Start()
		check := func() {
			t.Helper()
			for i := range 10 {
				if res := awaitSubmission(t, far, fmt.Sprint("s", i)); res.State != api.SubmissionDone ||
					res.Version == nil || *res.Version != uint64(i) {
					t.Errorf("s%d: %+v", i, res)
				}
			}
			if res := awaitSubmission(t, far, "wrong"); res.State != api.SubmissionRefused ||
				!errors.Is(res.Reason, api.ErrWrongVersion) || res.Node != alone.Name {
				t.Errorf("wrong: %+v", res)
			}
			if res := awaitSubmission(t, far, "drop"); res.State != api.SubmissionDone || *res.Version != 1 {
				t.Errorf("drop: %+v", res)
			}
			history, err := far.StoreHistory(ctx, "new", api.ConfigHistoryRequest{})
			if err != nil || len(history.Changes) != 10 {
				t.Fatalf("%+v, %v", history, err)
			}
			for i, change := range history.Changes[1:] {
				if change.RequestID != fmt.Sprint("s", i+1) ||
					change.Options.Description != fmt.Sprint("change ", i+1) {
					t.Errorf("change %d is %+v", i+1, change)
				}
			}
		}
		check()
		// Restore the files from before the delivery, as a crash right after the delivery would leave them.
		alone.Kill()
		err := os.RemoveAll(files)
		if err == nil {
			err = os.CopyFS(files, os.DirFS(kept))
		}
		if err != nil {
			t.Fatal(err)
		}
		alone.Start()
		c.WaitReady()
		testcluster.Eventually(t, "the files of what is written are gone", func() error {
			left, err := os.ReadDir(files)
			if err == nil && len(left) != 1 {
				err = fmt.Errorf("%d are there", len(left))
			}
			return err
		})
		check()
		if _, err := far.Submission(ctx, "nosuch"); !errors.Is(err, api.ErrSubmissionNotFound) {
			t.Errorf("a submission that nobody made: %v", err)
		}
	})
}

// TestStoresChangeTogether: a transaction is written entirely or not at all, and each store follows its record.
func TestStoresChangeTogether(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		for _, name := range []string{"a", "b", "c"} {
			c.CreateStore(cl, name)
		}
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		before, err := cl.StoreChanges(ctx, api.ConfigChangesRequest{})
		if err != nil {
			t.Fatal(err)
		}
		changes := []api.StoreChange{
			{Store: "a", Put: &api.StorePut{Options: described("x")}, ExpectedVersion: versionOf(0)},
			{Store: "b", Delete: true, ExpectedVersion: versionOf(3)},
			{Store: "d", Put: &api.StorePut{}, ExpectedVersion: versionOf(client.NoStream)},
			{Store: "c", Put: &api.StorePut{}, ExpectedVersion: versionOf(client.NoStream)},
		}
		_, err = cl.ChangeStores(ctx, changes...)
		var refused *api.Error
		if !errors.As(err, &refused) || !errors.Is(err, api.ErrCondition) || len(refused.Failed) != 2 ||
			refused.Failed[0].Index != 1 || *refused.Failed[0].ActualVersion != 0 || refused.Failed[1].Index != 3 {
			t.Fatalf("%+v", err)
		}
		changes[1].ExpectedVersion, changes[3].ExpectedVersion = versionOf(0), nil
		missing := append(slices.Clone(changes), api.StoreChange{Store: "nosuch", Delete: true})
		if _, err = cl.ChangeStores(ctx, missing...); !errors.Is(err, api.ErrConfigNotFound) {
			t.Fatalf("a store that is not there is deleted: %v", err)
		}
		if now, err := cl.StoreChanges(ctx, api.ConfigChangesRequest{After: before.Next}); err != nil ||
			len(now.Changes) != 0 {
			t.Fatalf("refused transactions have written %+v, %v", now, err)
		}
		res, err := cl.ChangeStores(ctx, changes...)
		if err != nil || len(res.Changes) != 4 || res.Changes[1].Kind != "deleted" ||
			res.Changes[2].Kind != "created" || res.Changes[3].Version != 1 {
			t.Fatalf("%+v, %v", res, err)
		}
		if again, err := cl.Submission(ctx, res.RequestID); err != nil || again.Position != res.Position ||
			!slices.Equal(again.Changes, res.Changes) {
			t.Errorf("%+v, %v", again, err)
		}
		for _, n := range c.Nodes {
			at := client.New(n.Connect())
			if _, err := at.Store("d").Append(ctx, "s", []api.NewEvent{{Type: "T"}}, client.Any); err != nil {
				t.Error(err)
			}
			if _, err := at.Store("b").Info(ctx); !errors.Is(err, api.ErrStoreNotFound) {
				t.Errorf("the deleted store: %v", err)
			}
			page, err := at.StoreChanges(ctx, api.ConfigChangesRequest{After: before.Next, Limit: 1})
			// The limit of a page does not split a transaction.
			if err != nil || len(page.Changes) != 4 || page.Changes[0].More != 3 || page.Next != res.Position {
				t.Errorf("%+v, %v", page, err)
			}
		}
	})
}

// TestWatchingMissesNothing: while the leaders of the configuration are killed one after the other, watchers
// get every change once, and in order.
func TestWatchingMissesNothing(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "first")
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		var mu sync.Mutex // guards seen
		seen := make([][]api.ConfigEvent, 3)
		var watchers sync.WaitGroup
		for i := range seen {
			watcher := c.Client()
			watchers.Go(func() { // exits when ctx is done
				for change, err := range watcher.WatchStores(ctx, 0) {
					if ctx.Err() != nil {
						return
					}
					if err != nil {
						t.Error(err)
						return
					}
					mu.Lock()
					seen[i] = append(seen[i], change)
					mu.Unlock()
				}
			})
		}
		var last uint64
		writer := c.Client()
		for round := range 3 {
			leader := c.Node(c.Leader(cl, api.ConfigStore).Leader)
			killed := make(chan struct{})
			for i := range 8 {
				if i == 3 {
					go func() { leader.Kill(); close(killed) }() // exits when the process does
				}
				limit, stop := context.WithTimeout(ctx, testcluster.Patience)
				text := fmt.Sprintf("%d.%d", round, i)
				res, err := writer.ChangeStores(limit,
					api.StoreChange{Store: "first", Put: &api.StorePut{Options: described(text)}},
					api.StoreChange{Store: "second", Put: &api.StorePut{Options: described(text)}})
				stop()
				if err != nil {
					t.Fatal(err)
				}
				last = res.Position
			}
			<-killed
			leader.Start()
			c.WaitReady()
		}
		testcluster.Eventually(t, "all watchers have seen the last change", func() error {
			mu.Lock()
			defer mu.Unlock()
			for i, s := range seen {
				if len(s) == 0 || s[len(s)-1].Position < last {
					return fmt.Errorf("watcher %d has %d changes", i, len(s))
				}
			}
			return nil
		})
		cancel()
		watchers.Wait()
		for i, s := range seen {
			next := map[string]uint64{}
			for _, change := range s {
				if change.Version != next[change.Store] {
					t.Errorf("watcher %d: %s is at version %d, wanted %d",
						i, change.Store, change.Version, next[change.Store])
				}
				next[change.Store] = change.Version + 1
			}
			if next["first"] != 25 || next["second"] != 24 { // each transaction counts once, whichever node died
				t.Errorf("watcher %d: %v", i, next)
			}
		}
	})
}

// A transaction gets no reply if the leader dies while handling it. The client resends it as early as it
// would resend an append.
func TestATransactionAtALeaderThatDies(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl, leader := client.New(c.Nodes[0].Connect()), c.Nodes[1]
		if _, err := cl.Transfer(e2e.Patiently(t), api.ConfigStore, leader.Name); err != nil {
			t.Fatal(err)
		}
		leader.Signal(syscall.SIGSTOP)
		defer time.AfterFunc(10*time.Millisecond, leader.Kill).Stop() // virtual time; the request has arrived by then
		began := time.Now()
		res, err := cl.ChangeStores(e2e.Patiently(t), api.StoreChange{Store: "orders", Put: &api.StorePut{}})
		if err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 2*time.Second || res.Changes[0].Version != 0 {
			t.Errorf("after %v: %+v", took, res.Changes)
		}
	})
}

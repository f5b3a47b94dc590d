package client_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// backupOf backs the store up into memory and opens the backup.
func backupOf(t *testing.T, st *client.Store) *client.Backup {
	t.Helper()
	var file bytes.Buffer
	_, err := st.Backup(ctxFor(t), &file, client.BackupOptions{})
	noError(t, err)
	backup, err := client.OpenBackup(bytes.NewReader(file.Bytes()), int64(file.Len()))
	noError(t, err)
	return backup
}

// readyToRestore returns a client, and a backup of the store.
func readyToRestore(t *testing.T, st *client.Store) (*client.Client, *client.Backup) {
	t.Helper()
	backup := backupOf(t, st)
	nc, err := nats.Connect(serverURL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return client.New(nc), backup
}

// TestRestoreAgain: a store that was already restored from the backup is left alone, and the caller is informed.
func TestRestoreAgain(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "restored")
	if _, err := st.Append(ctx, "a", numbered(0, 5), client.Any); err != nil {
		t.Fatal(err)
	}
	cl, backup := readyToRestore(t, st)
	name, before := st.Name()+"-copy", 0
	for i := range 2 {
		if err := cl.Restore(ctx, name, backup,
			client.RestoreOptions{RestoredBefore: func() { before++ }}); err != nil || before != i {
			t.Errorf("restore %d: %v, it was told %d times that it was restored before", i, err, before)
		}
		if _, err := cl.Store(name).TruncateStream(ctx, "a", api.TruncateStreamRequest{Before: 5}); err != nil {
			t.Fatal(err)
		}
	}
	for e := range cl.Store(name).ReadAll(ctx, client.ReadOptions{}) {
		t.Errorf("%+v is back", e)
	}
}

// A restore drops the placement options that do not fit the cluster, and no others.
func TestRestoreWithAnotherClustersPlacement(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "placed")
	cl, backup := readyToRestore(t, st)
	limits := api.Limits{MaxBytes: 1 << 30}
	for i, c := range []struct {
		had, want api.StoreOptions
		dropped   []string
	}{
		{api.StoreOptions{Replicas: 1}, api.StoreOptions{Replicas: 1}, nil},
		{api.StoreOptions{Nodes: "gone", Replicas: 1}, api.StoreOptions{Replicas: 1}, []string{"nodes"}},
		{api.StoreOptions{Leaders: "gone", Limits: limits}, api.StoreOptions{Limits: limits}, []string{"leaders"}},
		{
			api.StoreOptions{Nodes: "a,b,c,d,e", Replicas: 5, Leaders: "a", Readers: "f", Description: "paid"},
			api.StoreOptions{Description: "paid"}, []string{"leaders", "nodes", "readers", "replicas"},
		},
	} {
		var dropped []string
		name := fmt.Sprint(st.Name(), "-", i)
		backup.Header.Options = c.had
		o := client.RestoreOptions{OptionDropped: func(option string, _ *api.Error) {
			dropped = append(dropped, option)
		}}
		if err := cl.Restore(ctx, name, backup, o); err != nil {
			t.Fatalf("with %+v: %v", c.had, err)
		}
		record, err := cl.StoreRecord(ctx, name)
		slices.Sort(dropped)
		if err != nil || record.Options != c.want || !slices.Equal(dropped, c.dropped) {
			t.Errorf("with %+v: dropped %v, and the record is %+v (%v)", c.had, dropped, record, err)
		}
	}
}

func TestRestoreIntoAStoreWithOnlyASubscription(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "subscribed")
	cl, backup := readyToRestore(t, st)
	if _, err := st.Subscription("mail").Create(ctx, api.SubscriptionConfig{}); err != nil {
		t.Fatal(err)
	}
	err := cl.Restore(ctx, st.Name(), backup, client.RestoreOptions{})
	if !errors.Is(err, api.ErrStoreNotEmpty) || !strings.Contains(err.Error(), "subscriptions") {
		t.Errorf("the refusal does not say what is in the way: %v", err)
	}
}

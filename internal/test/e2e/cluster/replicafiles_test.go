package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/stores/fsm"
)

// replicaFiles looks into the state files of a store. Asking a node would not work, because a node forwards a
// read to another node when its own replica fails.
type replicaFiles struct {
	t      *testing.T
	record *api.StoreRecord
}

func filesOfStore(t *testing.T, cl *client.Client, store string) (f replicaFiles) {
	t.Helper()
	f.t = t
	testcluster.Eventually(t, "the record of "+store+" is read", func() (err error) {
		f.record, err = cl.StoreRecord(e2e.Patiently(t), store)
		return err
	})
	return f
}

func (f replicaFiles) path(n *testcluster.Node) string {
	return filepath.Join(n.Data, "stores", fmt.Sprintf("%d-%d", f.record.ID, f.record.Incarnation), "store.db")
}

// flip changes one bit wherever one of the texts is in the node's file, and returns how many bits it changed.
func (f replicaFiles) flip(n *testcluster.Node, texts ...string) (flipped int) {
	f.t.Helper()
	file, err := os.OpenFile(f.path(n), os.O_RDWR, 0)
	if err != nil {
		f.t.Fatal(err)
	}
	defer file.Close()
	raw, err := os.ReadFile(file.Name())
	for _, text := range texts {
		for at := bytes.Index(raw, []byte(text)); at >= 0 && err == nil; at = bytes.Index(raw, []byte(text)) {
			raw[at] ^= 1
			_, err = file.WriteAt(raw[at:at+1], int64(at))
			flipped++
		}
	}
	if err := errors.Join(err, file.Sync()); err != nil {
		f.t.Fatal(err)
	}
	return flipped
}

// events verifies a copy of the node's file, and returns its events. A copy of a file that is being
// written may be torn, so an error is a reason to look again.
func (f replicaFiles) events(n *testcluster.Node) (events []api.Event, err error) {
	raw, err := os.ReadFile(f.path(n))
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "quorate-replica-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "store.db")
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		return nil, err
	}
	if err := fsm.VerifyFile(context.Background(), path, f.record.ID, f.record.Incarnation); err != nil {
		return nil, fmt.Errorf("%s at %s: %w", f.record.Store, n.Name, err)
	}
	machine, err := fsm.Open(fsm.Config{Path: path, Store: f.record.ID, Incarnation: f.record.Incarnation})
	if err != nil {
		return nil, err
	}
	defer machine.Close()
	for after := uint64(0); ; {
		page, err := machine.ReadAll(fsm.AllQuery{After: after, Limit: 1000, MaxBytes: api.MaxPageBytes})
		events, after = append(events, page.Events...), page.Next
		if err != nil || page.End {
			return events, err
		}
	}
}

// awaitEvents waits until each node's file is sound and has the given number of events. It asks no node.
func (f replicaFiles) awaitEvents(count int, nodes ...*testcluster.Node) {
	f.t.Helper()
	for _, n := range nodes {
		testcluster.Eventually(f.t, fmt.Sprintf("%s is sound at %s", f.record.Store, n.Name), func() error {
			events, err := f.events(n)
			if err == nil && len(events) != count {
				err = fmt.Errorf("it has %d events, want %d", len(events), count)
			}
			return err
		})
	}
}

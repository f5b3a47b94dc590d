package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/sim"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// replaceDisk gives a node that is down an empty disk, and admits it to the cluster.
func replaceDisk(t *testing.T, c *testcluster.Cluster, cl *client.Client, n *testcluster.Node) {
	n.Wipe()
	n.Start()
	says(t, n, "quorate cluster replace") // until then, replace may refer to the previous disk
	c.Change(cl, "replace", n.Name, api.MemberRequest{})
}

// cutLog erases a stream, after which a new replica is sent the state and not the log.
func (s *sleepers) cutLog(store *client.Store) {
	s.T.Helper()
	s.Must(store.Append(e2e.Patiently(s.T), "other", []api.NewEvent{{Type: "T"}}, client.Any))
	s.Must(store.EraseStream(e2e.Patiently(s.T), "other", api.EraseRequest{}))
	testcluster.Eventually(s.T, "all nodes have finished the erasure", func() error {
		res, err := store.Erased(e2e.Patiently(s.T), api.ErasedRequest{})
		if err == nil && !res.Gone {
			err = fmt.Errorf("%+v", res.Nodes)
		}
		return err
	})
}

// TestAFlippedBitIsNotCopied: the leader's file of a sleeping store has a wrong bit, and the other two disks
// are replaced, one after the other. No request hits the damage.
func TestAFlippedBitIsNotCopied(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		n1, stores := s.Nodes[0], []string{"event", "snapshot"}
		files := map[string]replicaFiles{}
		for _, name := range stores {
			store := s.Create(name, api.StoreOptions{Leaders: "n1"})
			s.Must(store.Append(e2e.Patiently(t),
				"s", []api.NewEvent{{Type: "T", Data: []byte(`"MARK-event"`)}}, client.Any))
			s.Must(store.PutSnapshot(e2e.Patiently(t), "s", api.SnapshotPutRequest{Data: []byte(`"MARK-snapshot"`)}))
			s.Must(s.Cl.Transfer(e2e.Patiently(t), name, "n1"))
			s.cutLog(store)
			files[name] = filesOfStore(t, s.Cl, name)
		}
		s.Closed(stores...)
		for name, f := range files {
			if f.flip(n1, "MARK-"+name) == 0 {
				t.Fatalf("the %s is not in the file", name)
			}
		}
		for _, n := range s.Nodes[1:] {
			n.Stop()
			replaceDisk(t, s.Cluster, s.Cl, n)
			for _, f := range files {
				f.awaitEvents(2, n)
			}
			s.WaitReady()
			s.Closed(stores...)
		}
		for _, f := range files {
			f.awaitEvents(2, n1) // n1 was asked for its state, and so has found the damage
		}
	})
}

// TestManyDamagedEventsOnTwoReplicas: one read at each of the two damaged replicas causes both to be copied
// from the third.
func TestManyDamagedEventsOnTwoReplicas(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		store, events, marks := s.Create("orders", api.StoreOptions{}), make([]api.NewEvent, 100), make([]string, 100)
		for i := range events {
			marks[i] = fmt.Sprintf("MARK-%d.", i)
			events[i] = api.NewEvent{Type: "T", Data: fmt.Appendf(nil, "%q", marks[i])}
		}
		s.Must(store.Append(e2e.Patiently(t), "s", events, client.Any))
		files := filesOfStore(t, s.Cl, "orders")
		s.Closed("orders")
		files.flip(s.Nodes[0], marks[:50]...)
		files.flip(s.Nodes[1], marks[50:]...)
		for _, n := range s.Nodes[:2] {
			// The answer does not matter.
			e2e.Call(s.At(n), "es.orders.read.all", `{"consistency":"local","limit":200}`, new(api.ReadResponse))
		}
		files.awaitEvents(101, s.Nodes...)
	})
}

// TestASleepingReplicaWithoutItsFile: two nodes start without the replica's state file, and no request comes.
func TestASleepingReplicaWithoutItsFile(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		s.cutLog(s.Create("orders", api.StoreOptions{}))
		files := filesOfStore(t, s.Cl, "orders")
		s.Closed("orders")
		for i, harm := range []func(string) error{
			os.Remove, func(path string) error { return os.Truncate(path, 5000) },
		} {
			n := s.Nodes[i]
			n.Stop()
			s.Must(nil, harm(files.path(n)))
			n.Start()
			files.awaitEvents(1, n)
			s.WaitReady()
			s.Closed("orders")
		}
	})
}

// keepOldDisk restarts a node, and returns a function that puts its disk back to this moment.
func keepOldDisk(t *testing.T, c *testcluster.Cluster, n *testcluster.Node) (putBack func()) {
	t.Helper()
	n.Kill()
	old := n.Data + "-old"
	testcluster.CopyDisk(t, n.Data, old)
	startRemembered(t, c, n)
	return func() {
		n.Kill()
		n.Wipe()
		if err := errors.Join(os.Rename(old, n.Data), syncTree(n.Data),
			disk.SyncDir(filepath.Dir(n.Data))); err != nil {
			t.Fatal(err)
		}
	}
}

// syncTree makes a copied folder survive a power cut. SyncDir works on files too.
func syncTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, disk.SyncDir(path))
	})
}

// hasCaughtUp returns an error unless a node whose disk went back in time takes part in the cluster and has
// fully caught up.
func hasCaughtUp(n *testcluster.Node) error {
	h, err := n.Health()
	if err == nil && (!h.Ready ||
		slices.ContainsFunc(h.Warnings, func(w string) bool { return strings.Contains(w, "catching up") })) {
		err = errors.New(h.Summary)
	}
	return err
}

// oneTakesPart starts two nodes whose disks were replaced by old copies, and waits until one has caught up
// and the other stays out of the cluster. The first by name takes part, unless the second hears from the
// third node too late to learn what its own disk lacks.
func oneTakesPart(t *testing.T, a, b *testcluster.Node) (in, out *testcluster.Node) {
	t.Helper()
	a.Start()
	b.Start()
	testcluster.Eventually(t, a.Name+" or "+b.Name+" has caught up", func() error {
		switch errA, errB := hasCaughtUp(a), hasCaughtUp(b); {
		case errA == nil:
			in, out = a, b
		case errB == nil:
			in, out = b, a
		default:
			return errors.Join(errA, errB)
		}
		return nil
	})
	says(t, out, "gone back in time")
	// The node may have learned late that its disk went back in time.
	testcluster.Eventually(t, in.Name+" has caught up", func() error { return hasCaughtUp(in) })
	return in, out
}

// TestSleepersCatchUpOnAnOldDisk: two disks are replaced by old copies, so one of them has to take part. Its
// stores sleep, and no request wakes them.
func TestSleepersCatchUpOnAnOldDisk(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		n2, stores := s.Nodes[1], s.CreateMany("tenant", 3, api.StoreOptions{})
		s.Closed(stores...)
		var putBack []func()
		for _, n := range s.Nodes[1:] {
			putBack = append(putBack, keepOldDisk(t, s.Cluster, n))
			s.WaitReady()
		}
		s.Write(stores...)
		stores = append(stores, s.Create("later", api.StoreOptions{}).Name())
		s.Write("later")
		var files []replicaFiles
		for _, store := range stores {
			files = append(files, filesOfStore(t, s.Cl, store))
			files[len(files)-1].awaitEvents(2, s.Nodes...)
		}
		s.Closed(stores...)
		for _, do := range putBack {
			do()
		}
		in, _ := oneTakesPart(t, n2, s.Nodes[2])
		if sim.Available() && in != n2 {
			t.Errorf("%s takes part, and not the first by name", in.Name)
		}
		for _, f := range files {
			f.awaitEvents(2, in)
		}
	})
}

// TestADiskRemembersThatItHasGoneBack: the only node that knows of the rollback is down, and the old disk
// meets a node that missed the last events. The two must not form a majority, even after a restart.
func TestADiskRemembersThatItHasGoneBack(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		n1, n2, n3 := s.Nodes[0], s.Nodes[1], s.Nodes[2]
		s.Create("orders", api.StoreOptions{})
		n2.Stop()
		s.Nodes = []*testcluster.Node{n1, n3}
		putBack := keepOldDisk(t, s.Cluster, n3)
		s.WaitReady()
		s.Write("orders")
		putBack()
		n3.Start()
		says(t, n3, "gone back in time")
		n1.Kill()
		n3.Kill()
		n3.Start()
		n2.Start()
		says(t, n2, "gone back in time")
		var page api.ReadResponse
		if err := e2e.Call(n2.Connect(), "es.orders.read.all", `{}`, &page); err == nil {
			t.Errorf("a linearizable read answers %d of 2 events", len(page.Events))
		}
		n1.Start()
		s.Nodes = []*testcluster.Node{n1, n2}
		s.WaitReady()
		filesOfStore(t, s.Cl, "orders").awaitEvents(2, n1, n2)
	})
}

package recovery

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores"
)

// disksOf runs a cluster of n nodes until n1 has the stores orders and letters with an event each,
// and returns their data directories. The nodes end as if killed.
func disksOf(t *testing.T, n int) (dirs []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
	defer cancel()
	ports := testcluster.FreePorts(t, 3*n)
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	nodes := make([]*node.Node, n)
	var wg sync.WaitGroup
	for i := range n {
		dirs = append(dirs, filepath.Join(t.TempDir(), fmt.Sprint("n", i+1)))
		cfg := node.Config{
			Name: fmt.Sprint("n", i+1), Data: dirs[i], Listen: addr(3 * i), ClusterListen: addr(3*i + 1),
			RaftListen: addr(3*i + 2), Expect: n,
			OnFatal: func(err error) { t.Error(err) },
		}
		for j := range n {
			if j != i {
				cfg.Join = append(cfg.Join, addr(3*j+1))
			}
		}
		wg.Go(func() { // ends when the node serves, or with ctx
			var err error
			if nodes[i], err = node.Start(ctx, cfg); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	defer func() {
		for _, n := range nodes {
			if n != nil {
				n.Kill()
			}
		}
	}()
	if t.Failed() {
		t.FailNow()
	}
	nc, err := nats.Connect("nats://" + addr(0))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	cl := client.New(nc)
	for _, store := range []string{"orders", "letters"} {
		if _, err := cl.CreateStore(ctx, store, api.ConfigPutRequest{}); err != nil {
			t.Fatal(err)
		}
		if _, err := cl.Store(store).Append(ctx, "s", []api.NewEvent{{Type: "A"}}, client.Any); err != nil {
			t.Fatal(err)
		}
		// The majority that acknowledged the event need not include n1.
		testcluster.Eventually(t, "n1 has the event of "+store, func() error {
			info, err := cl.Store(store).LocalInfo(ctx)
			if err != nil {
				return err
			}
			if info.Node != "n1" || info.Events != 1 {
				return fmt.Errorf("%s answers with %d events", info.Node, info.Events)
			}
			return nil
		})
	}
	return dirs
}

func open(t *testing.T, dir string) *Disk {
	t.Helper()
	d, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

func survey(t *testing.T, d *Disk) *Survey {
	t.Helper()
	s, err := d.Survey()
	if err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if err := s.Write(&file); err != nil {
		t.Fatal(err)
	}
	read, err := ReadSurvey(&file)
	if err != nil || !reflect.DeepEqual(read.Replicas, s.Replicas) || !reflect.DeepEqual(read.Stores, s.Stores) {
		t.Fatalf("%+v is read as %+v: %v", s, read, err)
	}
	return read
}

// content returns a digest of every file in the directory.
func content(t *testing.T, dir string) map[string][32]byte {
	t.Helper()
	files := map[string][32]byte{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		raw, err := os.ReadFile(path)
		files[path] = sha256.Sum256(raw)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// TestSurvey reads what a killed node has, with the names of its stores, and changes no byte.
func TestSurvey(t *testing.T) {
	dirs := disksOf(t, 3)
	before := content(t, dirs[0])
	d := open(t, dirs[0])
	s := survey(t, d)
	var stores []string
	for _, st := range s.Stores {
		stores = append(stores, st.Name)
		if r := s.replica(st.Group); r == nil || !r.sound() || len(r.Voters) != 3 || r.Last.Index < 2 {
			t.Errorf("of store %s it has %+v", st.Name, r)
		}
	}
	if !slices.Equal(stores, []string{"letters", "orders"}) || len(s.Replicas) != 3 || s.Disk != d.ServerID() {
		t.Errorf("the survey is %+v", s)
	}
	if _, err := d.Decide(nil, []string{"n2", "n3"}); err != nil {
		t.Error(err)
	}
	if after := content(t, dirs[0]); !reflect.DeepEqual(before, after) {
		t.Errorf("files were changed: %d before, %d now", len(before), len(after))
	}
	if _, err := Open(dirs[0]); err == nil || !strings.Contains(err.Error(), "is in use by another quorate process") {
		t.Errorf("a directory that is in use: %v", err)
	}
	empty := t.TempDir()
	if _, err := Open(empty); err == nil || !strings.Contains(err.Error(), "holds no node's data") {
		t.Errorf("an empty directory: %v", err)
	}
	if left := content(t, empty); len(left) > 0 {
		t.Errorf("an empty directory has %v now", left)
	}
}

// dyingLog accepts a limited number of writes, counted over all stores, and then fails.
type dyingLog struct {
	wal.Log
	left *atomic.Int64
}

var errDied = errors.New("the process has died")

func (l dyingLog) Open(id wal.GroupID) (wal.Store, error) {
	s, err := l.Log.Open(id)
	return dyingStore{s, l.left}, err
}

type dyingStore struct {
	wal.Store
	left *atomic.Int64
}

func (s dyingStore) do(write func() error) error {
	if s.left.Add(-1) < 0 {
		return errDied
	}
	return write()
}

func (s dyingStore) StoreLog(l *raft.Log) error {
	return s.do(func() error { return s.Store.StoreLog(l) })
}

func (s dyingStore) Set(key, val []byte) error {
	return s.do(func() error { return s.Store.Set(key, val) })
}

func (s dyingStore) SetUint64(key []byte, val uint64) error {
	return s.do(func() error { return s.Store.SetUint64(key, val) })
}

// TestRecoverDiesAtEveryWrite: wherever a recovery is interrupted, repeating the command completes it. The
// test alternates between the original survey and a new one.
func TestRecoverDiesAtEveryWrite(t *testing.T) {
	dirs := disksOf(t, 3)
	first := survey(t, open(t, dirs[0]))
	for step, died := int64(0), true; died; step++ {
		dir := filepath.Join(t.TempDir(), "n1")
		if err := os.CopyFS(dir, os.DirFS(dirs[0])); err != nil {
			t.Fatal(err)
		}
		d := open(t, dir)
		decide := func(done bool) *Decision {
			t.Helper()
			decision, err := d.Decide([]*Survey{first}[:step%2], []string{"n2", "n3"})
			if err != nil {
				t.Fatalf("after %d writes: %v", step, err)
			}
			if decision.Done != done {
				t.Fatalf("after %d writes it is done: %v", step, decision.Done)
			}
			return decision
		}
		decision := decide(false)
		if len(decision.Changes) != 3 || decision.Changes[0].Name != api.ConfigStore {
			t.Fatalf("decided %+v", decision)
		}
		left := new(atomic.Int64)
		left.Store(step)
		d.hookLog = func(l wal.Log) wal.Log { return dyingLog{l, left} }
		err := d.Recover(decision)
		died = errors.Is(err, errDied)
		if !died && err != nil {
			t.Fatal(err)
		}
		d.Close()
		d = open(t, dir)
		for _, done := range []bool{!died, true} {
			if err := d.Recover(decide(done)); err != nil {
				t.Fatalf("after %d writes: %v", step, err)
			}
		}
		for i, r := range survey(t, d).Replicas {
			before := first.Replicas[i]
			if r.Term != r.Last.Term || r.Last.Index != before.Last.Index+1 || r.Before != before.Last ||
				!slices.Equal(r.Voters, []string{d.ServerID()}) {
				t.Fatalf("after %d writes: %+v, before %+v", step, r, before)
			}
		}
		d.Close()
		os.RemoveAll(dir)
	}
}

// TestOldSurvey: a survey of this disk that does not match the disk's content is refused.
func TestOldSurvey(t *testing.T) {
	dirs := disksOf(t, 1)
	d := open(t, dirs[0])
	old := survey(t, d)
	old.Replicas[1].Last.Index--
	old.Replicas[1].Marked = "so that there is something to recover"
	if _, err := d.Decide([]*Survey{old}, nil); err == nil ||
		!strings.Contains(err.Error(), "its node was started since") {
		t.Errorf("got %v", err)
	}
}

// A first member without a folder would begin an empty store. So a replica is marked before its folder is
// moved aside, in case of a crash in between.
func TestAReplicaThatIsSetAsideIsMarkedFirst(t *testing.T) {
	dir := disksOf(t, 3)[0]
	d := open(t, dir)
	group := survey(t, d).Stores[0].Group
	log, err := d.openLog(false)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "removed"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if stores.SetAsideOnDisk(dir, log, group) == nil {
		t.Error("it has not been interrupted")
	}
	if r, err := stores.ReadOnDisk(dir, log, group); err != nil || !r.Joining {
		t.Errorf("it is %+v: %v", r, err)
	}
	if err := log.Close(); err != nil {
		t.Error(err)
	}
}

// The only remaining disk has damage in the state of a user's store or of the config store.
func TestRecoverADamagedReplica(t *testing.T) {
	mark := func(folder string) error {
		return os.WriteFile(filepath.Join(folder, "damaged.txt"), []byte("a bit is wrong\n"), 0o600)
	}
	cutShort := func(folder string) error { return os.Truncate(filepath.Join(folder, "store.db"), 5000) }
	for name, row := range map[string]struct {
		store    string
		harm     func(folder string) error
		wholeLog bool
	}{
		"marked":                   {"orders", mark, false},
		"marked, with a whole log": {"orders", mark, true},
		"cut short":                {"orders", cutShort, true},
		"config cut short":         {api.ConfigStore, cutShort, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := disksOf(t, 3)[0]
			d, group := open(t, dir), configGroup
			for _, store := range survey(t, d).Stores {
				if store.Name == row.store {
					group = store.Group
				}
			}
			if err := row.harm(filepath.Join(dir, "stores", group.String())); err != nil {
				t.Fatal(err)
			}
			s := survey(t, d)
			if r := s.replica(group); !r.WholeLog {
				t.Fatalf("the survey has %+v", r)
			}
			s.replica(group).WholeLog = row.wholeLog
			for _, done := range []bool{false, true} {
				decision, err := d.Decide([]*Survey{s}, []string{"n2", "n3"})
				if err != nil || decision.Done != done || slices.Contains(decision.Damaged, row.store) == row.wholeLog {
					t.Fatalf("decided %+v: %v", decision, err)
				}
				if err := d.Recover(decision); err != nil {
					t.Fatal(err)
				}
			}
			d.Close()
			continuesAfterItsEvent(t, dir)
		})
	}
}

// The config store was recovered to an earlier position, so the next store will get the id of a forgotten
// one.
func TestAForgottenStoreLeavesNoReplica(t *testing.T) {
	dir := disksOf(t, 3)[0]
	d := open(t, dir)
	forgotten := filepath.Join(dir, "removed", fmt.Sprint(survey(t, d).Position+1, "-1-20270101T000000.000000000"))
	if err := os.MkdirAll(forgotten+".moved", 0o750); err != nil {
		t.Fatal(err)
	}
	live := fmt.Sprint(survey(t, d).Position+2, "-1")
	if err := os.MkdirAll(filepath.Join(dir, "stores", live), 0o750); err != nil {
		t.Fatal(err)
	}
	surveys := []*Survey{survey(t, d)}
	decision, err := d.Decide(surveys, []string{"n2", "n3"})
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Recover(decision); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(forgotten); err != nil {
		t.Errorf("the moved replica has not been renamed: %v", err)
	}
	if found, _ := filepath.Glob(filepath.Join(dir, "*", live+"*")); len(found) != 1 ||
		filepath.Base(filepath.Dir(found[0])) != "removed" {
		t.Errorf("the live replica is in %v", found)
	}
	if again, err := d.Decide(surveys, []string{"n2", "n3"}); err != nil || !again.Done {
		t.Errorf("once more: %+v, %v", again, err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "stores", live), 0o750); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Decide(surveys, []string{"n2", "n3"}); err == nil {
		t.Error("the old survey is accepted although a new store has the id")
	}
}

// continuesAfterItsEvent starts the node, and appends to the store orders, which must have exactly its first
// event.
func continuesAfterItsEvent(t *testing.T, dir string) {
	t.Helper()
	ports := testcluster.FreePorts(t, 3)
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	n, err := node.Start(t.Context(), node.Config{
		Name:          "n1",
		Data:          dir,
		Listen:        addr(0),
		ClusterListen: addr(1),
		RaftListen:    addr(2),
		OnFatal:       func(err error) { t.Error(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Kill()
	testcluster.Eventually(t, "all stores are open", func() error {
		if ready, reason := n.Ready(); !ready {
			return errors.New(reason)
		}
		return nil
	})
	nc, err := nats.Connect(n.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if _, err := client.New(nc).Store("orders").Append(t.Context(), "s", []api.NewEvent{{Type: "B"}}, 0); err != nil {
		t.Errorf("append: %v", err)
	}
}

package raftnode

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode/wal"
)

func openOnDisk(t *testing.T, m *member, readOnly bool) wal.Log {
	t.Helper()
	m.identify()
	log, err := wal.OpenSegments(wal.Config{
		Path: filepath.Join(m.dir, "raft.db"), NodeID: m.identity.DiskID, MustExist: true, ReadOnly: readOnly,
	})
	if err != nil {
		t.Fatal(err)
	}
	return log
}

func readOnDisk(t *testing.T, m *member, log wal.Log) *ReplicaOnDisk {
	t.Helper()
	dir := filepath.Join(m.dir, "group")
	applied, _ := openLines(t, filepath.Join(dir, "state")).Applied()
	r, err := ReadOnDisk(log, testGroup, dir, applied)
	if err != nil {
		t.Fatalf("%s: %v", m.name, err)
	}
	return r
}

// dyingLog accepts a given number of writes, and fails all later ones.
type dyingLog struct {
	wal.Log
	left int
}

var errDied = errors.New("the process has died")

func (l *dyingLog) write() error {
	if l.left == 0 {
		return errDied
	}
	l.left--
	return nil
}

func (l *dyingLog) Open(id wal.GroupID) (wal.Store, error) {
	s, err := l.Log.Open(id)
	return dyingStore{s, l}, err
}

type dyingStore struct {
	wal.Store
	log *dyingLog
}

func (s dyingStore) StoreLog(l *raft.Log) error {
	if err := s.log.write(); err != nil {
		return err
	}
	return s.Store.StoreLog(l)
}

func (s dyingStore) DeleteRange(lo, hi uint64) error {
	if err := s.log.write(); err != nil {
		return err
	}
	return s.Store.DeleteRange(lo, hi)
}

func (s dyingStore) Set(key, val []byte) error {
	if err := s.log.write(); err != nil {
		return err
	}
	return s.Store.Set(key, val)
}

func (s dyingStore) SetUint64(key []byte, val uint64) error {
	if err := s.log.write(); err != nil {
		return err
	}
	return s.Store.SetUint64(key, val)
}

// TestRecoverOnDisk: one or two of five members are left. The member with the better log gets a configuration of
// just those members, and crashes at every write on the way. Afterwards the members serve with all of its entries.
func TestRecoverOnDisk(t *testing.T) {
	sideBySide(t)
	for name, row := range map[string]struct {
		left int
		cut  bool // the logs are truncated, and begin after a snapshot
	}{
		"one is left":         {1, false},
		"one, with a cut log": {1, true},
		"two are left":        {2, false},
		"two, with cut logs":  {2, true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 5).start()
			for range 20 {
				c.mustTake(t, "a line")
			}
			leader := c.allTake(t, "the last line everywhere")
			if row.cut {
				for _, m := range c.members {
					compact(t, m, 2)
				}
			}
			left := slices.Clone(c.followers(leader)[:row.left])
			best := left[0]
			if row.left == 2 { // the other member misses some entries
				c.isolate(left[1], true)
				leader.mustWrite("not everywhere")
				eventually(t, "the better one has it", func() bool {
					return best.group.raft.LastIndex() == leader.group.raft.LastIndex()
				})
			}
			var ids []string
			for _, m := range left {
				ids = append(ids, m.identity.ServerID())
			}
			for _, m := range c.members {
				m.stop()
			}
			c.members = left

			log := openOnDisk(t, best, true)
			before := readOnDisk(t, best, log)
			if len(before.Voters) != 5 || before.Before != (EntryID{}) {
				t.Errorf("read %+v", before)
			}
			if err := RecoverOnDisk(log, testGroup, filepath.Join(best.dir, "group"), ids[0],
				EntryID{before.Last.Index + 1, before.Term + 1}, ids, nil); !errors.Is(err, wal.ErrReadOnly) {
				t.Errorf("a log that is open for reading: %v", err)
			}
			log.Close()
			best.identity.Close()

			log = openOnDisk(t, best, false)
			entry := EntryID{before.Last.Index + 1, before.Term + 1}
			recoverOn := func(log wal.Log, entry EntryID) error {
				return RecoverOnDisk(log, testGroup, filepath.Join(best.dir, "group"), ids[0], entry, ids, nil)
			}
			if err := recoverOn(log, EntryID{entry.Index + 1, entry.Term}); err == nil ||
				!strings.Contains(err.Error(), "the log ends with entry") {
				t.Errorf("an entry behind a gap: %v", err)
			}
			steps := 0
			for errors.Is(recoverOn(&dyingLog{log, steps}, entry), errDied) {
				steps++
				if now := readOnDisk(t, best, log); now.Last != before.Last ||
					!slices.Equal(now.Voters, before.Voters) {
					t.Fatalf("after %d writes: %+v, before %+v", steps-1, now, before)
				}
			}
			if steps < 3 {
				t.Errorf("it took %d writes: term, vote and entry are wanted", steps)
			}
			if err := recoverOn(&dyingLog{log, 0}, entry); err != nil {
				t.Errorf("a second time: %v", err)
			}
			if now := readOnDisk(t, best, log); now.Last != entry || now.Before != before.Last ||
				now.Term != entry.Term || !slices.Equal(now.Voters, ids) {
				t.Errorf("recovered: %+v, before %+v", now, before)
			}
			log.Close()

			for _, m := range left {
				m.start()
				c.isolate(m, false)
			}
			now := c.mustTake(t, "after")
			if now != best && row.left == 1 {
				t.Errorf("%s leads", now.name)
			}
			index, _ := now.machine.Applied()
			c.heard(t, now, index)
			for _, m := range left {
				lines := m.machine.all()
				if want := 22 + row.left - 1; len(lines) != want || row.left == 2 && lines[want-2] != "not everywhere" {
					t.Errorf("%s has %d lines, wanted %d: %q", m.name, len(lines), want, lines)
				}
			}
		})
	}
}

// TestReadOnDiskAfterAForeignEnd: entries that a start would remove from the log are ignored.
func TestReadOnDiskAfterAForeignEnd(t *testing.T) {
	log, err := wal.OpenSegments(wal.Config{Path: filepath.Join(t.TempDir(), "raft.db"), NodeID: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	members := configurationOf([]string{"n1~a", "n2~b"}, []string{"n3~c"})
	for name, row := range map[string]struct {
		marker, last EntryID // the log's entries have the terms 1 1 1 2 2
	}{
		"the snapshot's last entry is there":           {EntryID{4, 2}, EntryID{5, 2}},
		"it has another term: nothing behind it holds": {EntryID{3, 2}, EntryID{3, 2}},
		"the log ends before it":                       {EntryID{9, 3}, EntryID{9, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			if err := log.Remove(testGroup); err != nil {
				t.Fatal(err)
			}
			store, err := log.Open(testGroup)
			if err != nil {
				t.Fatal(err)
			}
			for i, term := range []uint64{1, 1, 1, 2, 2} {
				if err := store.StoreLog(&raft.Log{Index: uint64(i + 1), Term: term, Data: []byte("x")}); err != nil {
					t.Fatal(err)
				}
			}
			if err := errors.Join(store.SetUint64([]byte(currentTerm), 3), store.Close()); err != nil {
				t.Fatal(err)
			}
			dir := t.TempDir()
			if err := disk.WriteJSON(filepath.Join(dir, markerFile),
				marker{Format: 1, Index: row.marker.Index, Term: row.marker.Term, Configuration: members}); err != nil {
				t.Fatal(err)
			}
			r, err := ReadOnDisk(log, testGroup, dir, row.marker.Index)
			if err != nil || r.Last != row.last || len(r.Voters) != 2 || len(r.Learners) != 1 {
				t.Fatalf("got %+v %v, want the end %+v", r, err, row.last)
			}
			entry := EntryID{r.Last.Index + 1, 4}
			for range 2 {
				if err := RecoverOnDisk(log, testGroup, dir, "n1~a", entry, []string{"n1~a"}, nil); err != nil {
					t.Fatal(err)
				}
			}
			if r, err = ReadOnDisk(log, testGroup, dir, row.marker.Index); err != nil || r.Last != entry ||
				!slices.Equal(r.Voters, []string{"n1~a"}) || len(r.Learners) > 0 {
				t.Errorf("recovered: %+v %v", r, err)
			}
		})
	}
}

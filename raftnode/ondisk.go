package raftnode

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode/wal"
)

// This file reads the groups on a stopped node's disk, and replaces their members. It is for disasters;
// package recovery decides when and how.

// OpenStopped locks the data directory of a node that does not run, and reads its identity. It
// refuses a directory without one. The directory may be read-only, as after an error of its disk.
func OpenStopped(dir string) (*Identity, error) {
	id, err := readIdentity(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s holds no node's data: there is no %s in it; "+
			"name the directory that the node was started with", dir, identityFile)
	}
	if err != nil {
		return nil, err
	}
	id.dir = dir
	id.lock, err = lockDir(dir, os.O_CREATE|os.O_RDWR) // NFS locks only a file that is open for writing
	if errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission) {
		id.lock, err = lockDir(dir, os.O_RDONLY)
	}
	if err != nil {
		return nil, err
	}
	return id, nil
}

// EntryID names an entry of a group's log.
type EntryID struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

// Compare orders the ends of logs as Raft's votes do: the newer term, then the longer log.
func (e EntryID) Compare(f EntryID) int {
	switch {
	case e == f:
		return 0
	case e.Term > f.Term, e.Term == f.Term && e.Index > f.Index:
		return 1
	}
	return -1
}

// ReplicaOnDisk is what a stopped node's disk has of a group.
type ReplicaOnDisk struct {
	Partial  bool     // if it is being copied, its configuration may be obsolete; see newcomer
	Term     uint64   // the latest term that this replica has seen
	Last     EntryID  // the end of its log, or of its state if the log has no later entry
	Voters   []string // server ids, by the newest configuration here, committed or not
	Learners []string
	WholeLog bool // the log has every entry, so the state can be rebuilt from it
	// Before is the entry before the last one, if RecoverOnDisk has written the last one. Otherwise it is zero.
	Before EntryID
}

// ReadOnDisk reads the replica whose folder is dir, and whose state has applied the given index. It
// reads the whole log, as a start does, and changes nothing. It returns the zero value if the disk lacks the
// group, and ErrDamaged or wal.ErrCorrupt if a node could not open the replica.
func ReadOnDisk(log wal.Log, id wal.GroupID, dir string, applied uint64) (*ReplicaOnDisk, error) {
	return readChecked(log, id, dir, func(store wal.Store, m *marker) error {
		return (&Group{
			store: store, machine: appliedOnDisk{index: applied}, snapshots: &snapshotStore{last: m},
		}).checkDisk()
	})
}

// ReadLogOnDisk is ReadOnDisk for a replica whose state cannot be used.
func ReadLogOnDisk(log wal.Log, id wal.GroupID, dir string) (*ReplicaOnDisk, error) {
	return readChecked(log, id, dir, func(wal.Store, *marker) error { return nil })
}

func readChecked(
	log wal.Log, id wal.GroupID, dir string, check func(wal.Store, *marker) error,
) (*ReplicaOnDisk, error) {
	store, err := log.Open(id)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	m, err := readMarker(dir)
	if err != nil {
		return nil, err
	}
	if err := check(store, m); err != nil {
		return nil, err
	}
	r := &ReplicaOnDisk{WholeLog: isWholeLog(store, m)}
	if r.Term, err = store.GetUint64([]byte(currentTerm)); err != nil {
		return nil, err
	}
	if m != nil {
		r.Last = EntryID{m.Index, m.Term}
		r.members(m.Configuration)
	}
	err = eachAfter(store, m, func(e *raft.Log) error {
		before := r.Last
		r.Last, r.Before = EntryID{e.Index, e.Term}, EntryID{}
		if e.Type != raft.LogConfiguration {
			return nil
		}
		// A leader never begins its term with a configuration, so RecoverOnDisk wrote this one.
		if before.Index > 0 && before.Term < e.Term {
			r.Before = before
		}
		if err := checkConfiguration(e.Data); err != nil {
			return fmt.Errorf("%w: entry %d: %w", ErrDamaged, e.Index, err)
		}
		r.members(raft.DecodeConfiguration(e.Data))
		return nil
	})
	r.Partial = !reaches(r.Last.Index, storedNeeds(store))
	return r, err
}

// isWholeLog reports whether the log begins at entry 1, and includes the end of the snapshot, if there is one.
func isWholeLog(store wal.Store, m *marker) bool {
	if first, err := store.FirstIndex(); err != nil || first != 1 {
		return false
	}
	var e raft.Log
	return m == nil || m.Incoming == "" && store.GetLog(m.Index, &e) == nil && e.Term == m.Term
}

// ForgetSnapshotOnDisk makes a replica with a whole log apply it from the beginning. Its state must be gone.
func ForgetSnapshotOnDisk(dir string) error {
	if err := os.Remove(filepath.Join(dir, markerFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return disk.SyncDir(dir)
}

func (r *ReplicaOnDisk) members(c raft.Configuration) {
	r.Voters, r.Learners = nil, nil
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			r.Voters = append(r.Voters, string(s.ID))
		} else {
			r.Learners = append(r.Learners, string(s.ID))
		}
	}
}

// Replayer is the part of a Machine that ReplayOnDisk needs.
type Replayer interface {
	Restore(io.ReadCloser) error
	ApplyBatch([]*raft.Log) []any
}

// ReplayOnDisk applies all that the disk has of a group to a machine, committed or not: first a received
// snapshot that is not installed yet, then the log. The machine must not write to the replica's own file.
func ReplayOnDisk(log wal.Log, id wal.GroupID, dir string, machine Replayer) error {
	store, err := log.Open(id)
	if err != nil {
		return err
	}
	defer store.Close()
	m, err := readMarker(dir)
	if err != nil {
		return err
	}
	if m != nil && m.Incoming != "" {
		f, err := (&snapshotStore{dir: disk.Dir(dir)}).openIncoming(m)
		if err != nil {
			return err
		}
		defer f.Close()
		if err := machine.Restore(f); err != nil {
			return err
		}
	}
	return eachAfter(store, m, func(e *raft.Log) error {
		machine.ApplyBatch([]*raft.Log{e})
		return nil
	})
}

// RecoverOnDisk appends a configuration of these members to a replica's log. entry must be the next entry,
// in a term that no other member knows. The replica then has the newest log, so a majority of those members
// elects it, and the others receive its entries. The call is idempotent; repeat it after a crash.
//
// The term is written first, then a vote for this replica, as if it had been elected. So the
// replica cannot vote for another candidate in that term.
func RecoverOnDisk(log wal.Log, id wal.GroupID, dir, self string, entry EntryID, voters, learners []string) error {
	store, err := log.Open(id)
	if err != nil {
		return err
	}
	defer store.Close()
	m, err := readMarker(dir)
	if err != nil {
		return err
	}
	last := EntryID{}
	if m != nil {
		last = EntryID{m.Index, m.Term}
	}
	if err := eachAfter(store, m, func(e *raft.Log) error { last = EntryID{e.Index, e.Term}; return nil }); err != nil {
		return err
	}
	switch {
	case last == entry:
		return nil
	case last.Index+1 != entry.Index || last.Term >= entry.Term:
		return fmt.Errorf("group %s: the log ends with entry %d of term %d, and is to get entry %d of term %d",
			id, last.Index, last.Term, entry.Index, entry.Term)
	}
	// Discard conflicting entries first. Otherwise the next start would discard them, and the new entry with
	// them.
	if err := discardForeign(store, m); err != nil {
		return err
	}
	if err := store.SetUint64([]byte(currentTerm), entry.Term); err != nil {
		return err
	}
	vote := &votes{StableStore: store}
	if err := errors.Join(vote.SetUint64([]byte(lastVoteTerm), entry.Term),
		vote.Set([]byte(lastVoteCand), []byte(self))); err != nil {
		return err
	}
	members := raft.EncodeConfiguration(configurationOf(voters, learners))
	return store.StoreLog(&raft.Log{Index: entry.Index, Term: entry.Term, Type: raft.LogConfiguration, Data: members})
}

// EndOnDisk returns the last entry of a replica whose log is lost. applied is the last entry that its state
// has applied.
func EndOnDisk(dir string, applied EntryID) (EntryID, error) {
	m, err := readMarker(dir)
	switch {
	case err != nil:
		return EntryID{}, err
	case m != nil && (m.Incoming != "" || m.Machine > applied.Index):
		return EntryID{}, fmt.Errorf("%w: the state is older than its snapshot marker", ErrDamaged)
	case m != nil && m.Index > applied.Index:
		return EntryID{m.Index, m.Term}, nil
	}
	return applied, nil
}

// MarkOnDisk gives a replica without a log a snapshot marker, so that RecoverOnDisk can begin a log after it.
func MarkOnDisk(dir string, applied EntryID, voters, learners []string) error {
	end, err := EndOnDisk(dir, applied)
	if err != nil {
		return err
	}
	return disk.WriteJSON(filepath.Join(dir, markerFile), &marker{
		Format: 1, Index: end.Index, Term: end.Term, Machine: applied.Index,
		Configuration: configurationOf(voters, learners), ConfigurationIndex: end.Index,
	})
}

func configurationOf(voters, learners []string) (c raft.Configuration) {
	for _, id := range voters {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	for _, id := range learners {
		c.Servers = append(c.Servers,
			raft.Server{Suffrage: raft.Nonvoter, ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	return c
}

// currentTerm is the key under which raft keeps the term.
const currentTerm = "CurrentTerm"

// appliedOnDisk is a Machine with the only method that checkDisk calls.
type appliedOnDisk struct {
	Machine
	index uint64
}

func (a appliedOnDisk) Applied() (index, term uint64) { return a.index, 0 }

// readMarker reads a group's snapshot marker. It returns nil if there is none.
func readMarker(dir string) (*marker, error) {
	path := filepath.Join(dir, markerFile)
	raw, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	m := new(marker)
	if err := json.Unmarshal(raw, m); err != nil || m.Format != 1 {
		return nil, fmt.Errorf("%w: %s: format %d, %v", ErrDamaged, path, m.Format, err)
	}
	return m, nil
}

// eachAfter calls fn for the entries after the snapshot, in order. Like a start, it leaves out those that
// discardForeign would delete.
func eachAfter(store wal.Store, m *marker, fn func(*raft.Log) error) error {
	first, err := store.FirstIndex()
	if err != nil || first == 0 {
		return err
	}
	last, err := store.LastIndex()
	if err != nil {
		return err
	}
	if m != nil {
		if first <= m.Index {
			var e raft.Log
			err := store.GetLog(m.Index, &e)
			if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
				return err
			}
			if err == nil && e.Term != m.Term {
				return nil
			}
		}
		first = m.Index + 1
	}
	for index := first; index <= last; index++ {
		var e raft.Log
		if err := store.GetLog(index, &e); errors.Is(err, raft.ErrLogNotFound) {
			return fmt.Errorf("%w: entry %d is missing from a log that ends with %d", ErrDamaged, index, last)
		} else if err != nil {
			return err
		}
		if err := fn(&e); err != nil {
			return err
		}
	}
	return nil
}

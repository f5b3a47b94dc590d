package scrub

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode/wal"
)

const (
	// AsideTime is how the names of folders in removed/ say when they came there.
	AsideTime = "20060102T150405.000000000"
	// MovedSuffix ends the name of such a folder if it has a sound replica that other nodes have taken
	// over.
	MovedSuffix = ".moved"
	// KeepMoved is how long that is kept by default.
	KeepMoved = 24 * time.Hour

	cutsAsked = 1000 // stores in one question
)

// allMoved is the key of the job that deletes replicas which have moved away. No store has this name.
var allMoved = Store{Name: "(moved replicas)"}

// movedAway is that job. There may be as many such replicas as stores, so it lists removed/ once, asks
// about many stores at a time, and has none opened.
type movedAway struct {
	*Scrubber
	due []movedFolder
}

type movedFolder struct {
	name  string // in removed/
	store Store
	since time.Time
}

// lookMoved has the job run if it cannot wait for the next pass. Only Run calls it.
func (s *Scrubber) lookMoved() {
	if !s.Now().Before(s.movedDue) || s.Host.Short() {
		s.look(allMoved, routine)
	}
}

// listMoved leaves out the folders of deleted stores, which are kept like their other replicas.
func (s *Scrubber) listMoved() (all []movedFolder, _ error) {
	entries, err := s.list(removedDir)
	for _, e := range entries {
		name, moved := strings.CutSuffix(e.Name(), MovedSuffix)
		id, ok := groupOfAside(name)
		since, err := time.Parse(AsideTime, name[strings.LastIndexByte(name, '-')+1:])
		if store, lives := s.Host.Store(id); moved && ok && err == nil && lives {
			all = append(all, movedFolder{e.Name(), store, since})
		}
	}
	return all, err
}

// prepare selects the folders that are old enough, that have what is gone from their stores, or whose
// room is needed. One stays while its store lacks a replica.
func (m *movedAway) prepare(ctx context.Context, _ bool) error {
	now, short := m.Now(), m.Host.Short()
	folders, err := m.listMoved()
	if err != nil {
		return err
	}
	logged, err := m.Node.LoggedGroups()
	if err != nil {
		return err
	}
	inLog := make(map[wal.GroupID]bool, len(logged))
	for _, id := range logged {
		inLog[id] = true
	}
	cut := m.cutOf(ctx, folders)
	m.due, m.movedDue = nil, now.Add(m.KeepMoved)
	for _, f := range folders {
		lost, answered := cut[f.store.Group]
		if !answered { // as at a start
			m.movedDue = now
		}
		switch {
		case now.Sub(f.since) < m.KeepMoved && !short && !lost:
		case !m.Host.Whole(f.store):
			if lost {
				m.look(f.store, routine) // for which a majority is enough
			}
		case inLog[f.store.Group] && m.Host.Elsewhere(f.store) && m.Host.Leave(ctx, f.store) != nil: // a crash has left its log
		default:
			m.due = append(m.due, f)
		}
	}
	switch {
	case len(m.due) == 0:
		return errOver
	case m.Host.Full(): // a scrub of the log needs room
		return m.finish()
	}
	return nil
}

// finish comes after the log's scrub, since only the folder tells that the log may have what is gone.
func (m *movedAway) finish() (err error) {
	deleted := 0
	for _, f := range m.due {
		if m.Host.Whole(f.store) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(m.Dir, removedDir, f.name)))
			deleted++
		}
	}
	if m.due = nil; deleted == 0 {
		return nil
	}
	m.Logger.Info("replicas that have moved to other nodes are deleted", "replicas", deleted)
	return errors.Join(err, disk.SyncDir(filepath.Join(m.Dir, removedDir)))
}

// cutOf returns whether something has gone from each store. It leaves out those of which no replica
// answers.
func (s *Scrubber) cutOf(ctx context.Context, folders []movedFolder) map[wal.GroupID]bool {
	cut, older := make(map[wal.GroupID]bool, len(folders)), false
	for some := range slices.Chunk(folders, cutsAsked) {
		var q Question
		for _, f := range some {
			q.Cuts = append(q.Cuts, f.store.Group)
		}
		for _, a := range s.askAll(ctx, s.Host.Peers(), q) {
			older = older || a.err == nil && a.Cuts == nil
			for id, is := range a.Cuts {
				cut[id] = cut[id] || is
			}
		}
	}
	for _, f := range folders {
		if _, answered := cut[f.store.Group]; !answered && older { // Compat 0.3.0: it is asked about one store at a time
			cut[f.store.Group] = false
			s.look(f.store, routine)
		}
	}
	return cut
}

// cuts answers Question.Cuts.
func (s *Scrubber) cuts(groups []wal.GroupID) map[wal.GroupID]bool {
	cuts := make(map[wal.GroupID]bool)
	for _, id := range groups {
		if cut, known := s.Host.Cut(id); known {
			cuts[id] = cut
		}
	}
	return cuts
}

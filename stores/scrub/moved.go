package scrub

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode/wal"
)

const (
	// AsideTime is the layout of the time in the name of a folder in removed/: when it was moved there.
	AsideTime = "20060102T150405.000000000"
	// MovedSuffix ends the name of a folder in removed/ that holds a sound replica which has moved to another
	// node.
	MovedSuffix = ".moved"
	// KeepMoved is how long the folder of a replica that has moved away is kept by default.
	KeepMoved = 24 * time.Hour

	cutsAsked = 1000        // the most stores in one Question.Cuts
	proveFor  = time.Minute // how long a job verifies stores before it deletes their folders
)

// allMoved is the key of the job that deletes replicas which have moved away. No store has this name.
var allMoved = Store{Name: "(moved replicas)"}

// movedAway is the job that deletes replicas that have moved away. There may be as many such replicas as
// stores, so it lists removed/ once, and asks about many stores at a time. It opens only the stores of
// folders that are due, to verify them.
type movedAway struct {
	*Scrubber
	proof  chan struct{} // closed when prove has ended; nil before it starts
	due    []movedFolder // owned by prove until proof is closed, as are the fields below
	again  time.Time     // when to retry the folders that prove has left; zero if there are none
	wasted time.Duration // time spent on stores that failed verification
}

// Moved is a replica that has moved away.
type Moved struct {
	Folder string // its path within the data directory
	Group  wal.GroupID
	Since  time.Time
}

type movedFolder struct {
	Moved
	store Store
	cut   bool // the store has deleted events
}

// ListMoved returns the replicas in a data directory that have moved away. Those of one store are in the
// order in which they left.
func ListMoved(dir string) (all []Moved, _ error) {
	entries, err := os.ReadDir(filepath.Join(dir, removedDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		name, moved := strings.CutSuffix(e.Name(), MovedSuffix)
		id, ok := GroupOfAside(name)
		since, err := time.Parse(AsideTime, name[strings.LastIndexByte(name, '-')+1:])
		if moved && ok && err == nil {
			all = append(all, Moved{filepath.Join(removedDir, e.Name()), id, since})
		}
	}
	return all, err
}

// lookMoved schedules the job for moved replicas if it cannot wait for the next pass. Only Run calls it.
func (s *Scrubber) lookMoved() {
	if !s.Now().Before(s.movedDue) || s.Host.Short() {
		s.look(allMoved, routine)
	}
}

// listMoved lists the replicas that have moved away. It omits those of deleted stores, which are kept like
// any other replica of a deleted store.
func (s *Scrubber) listMoved() (all []movedFolder, _ error) {
	moved, err := ListMoved(s.Dir)
	for _, m := range moved {
		if store, lives := s.Host.Store(m.Group); lives {
			all = append(all, movedFolder{Moved: m, store: store})
		}
	}
	return all, err
}

// prepare finds the folders that are due, and waits until their stores are verified.
func (m *movedAway) prepare(ctx context.Context, _ bool) error {
	if m.proof == nil {
		folders, err := m.selectDue(ctx)
		if err != nil || len(folders) == 0 {
			return cmp.Or(err, errOver)
		}
		m.proof = make(chan struct{})
		m.proving.Go(func() { m.prove(ctx, folders) }) // ends with ctx
	}
	select {
	case <-m.proof:
	default:
		return errMore
	}
	m.proveAgain = time.Now().Add(4 * m.wasted)
	if !m.again.IsZero() && m.again.Before(m.movedDue) {
		m.movedDue = m.again
	}
	switch {
	case len(m.due) == 0:
		return errOver
	case m.Host.Full(): // delete the folders first, since scrubbing the log needs room
		return m.finish()
	}
	return nil
}

// selectDue returns the folders that are old enough, that may hold events deleted from their stores, or whose
// space is needed. Unless it may hold deleted events, a folder stays while its store lacks a replica.
func (m *movedAway) selectDue(ctx context.Context) (due []movedFolder, _ error) {
	now, short := m.Now(), m.Host.Short()
	if time.Now().Before(m.proveAgain) {
		m.movedDue = now
		return nil, nil
	}
	folders, err := m.listMoved()
	if err != nil {
		return nil, err
	}
	logged, err := m.Node.LoggedGroups()
	if err != nil {
		return nil, err
	}
	inLog := make(map[wal.GroupID]bool, len(logged))
	for _, id := range logged {
		inLog[id] = true
	}
	cut := m.cutOf(ctx, folders)
	m.movedDue = now.Add(m.KeepMoved)
	for _, f := range folders {
		var answered bool
		f.cut, answered = cut[f.Group]
		if !answered { // no replica answered, for example at startup; check again soon
			m.movedDue = now
		}
		switch {
		case !f.cut && (now.Sub(f.Since) < m.KeepMoved && !short || !m.Host.Whole(f.store)):
		case inLog[f.Group] && m.Host.Elsewhere(f.store) && m.Host.Leave(ctx, f.store) != nil:
			// A crash left the replica's log behind, and it cannot be removed yet. Keep the folder.
		default:
			due = append(due, f)
		}
	}
	return due, nil
}

// prove verifies the stores of the folders, pausing for half of the time, and adds to m.due the folders that
// their stores do not need. One sound replica is enough if the store has deleted events.
func (m *movedAway) prove(ctx context.Context, folders []movedFolder) {
	defer close(m.proof)
	first := time.Now()
	for _, i := range rand.Perm(len(folders)) { // random order, so that no store blocks the others forever
		f := folders[i]
		if time.Since(first) > proveFor || ctx.Err() != nil {
			m.again = m.Now()
			return
		}
		began := time.Now()
		if sound, replicas := m.Host.Verify(ctx, f.store); sound > 0 && (f.cut || sound == replicas) {
			m.due = append(m.due, f)
		} else {
			m.again, m.wasted = m.Now().Add(min(m.KeepMoved, proveFor)), m.wasted+time.Since(began)
		}
		watch.Pause(ctx, min(time.Since(began), time.Second))
	}
}

// finish deletes the due folders. It runs after the log's scrub, since after a crash only the folder shows
// that the log may still hold deleted data.
func (m *movedAway) finish() (err error) {
	deleted := 0
	for _, f := range m.due {
		if f.cut || m.Host.Whole(f.store) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(m.Dir, f.Folder)))
			deleted++
		}
	}
	m.due = nil
	if deleted == 0 {
		return nil
	}
	m.Logger.Info("replicas that have moved to other nodes are deleted", "replicas", deleted)
	return errors.Join(err, disk.SyncDir(filepath.Join(m.Dir, removedDir)))
}

// cutOf reports for each store whether it has deleted events. It omits stores for which no replica answers.
func (s *Scrubber) cutOf(ctx context.Context, folders []movedFolder) map[wal.GroupID]bool {
	cut := make(map[wal.GroupID]bool, len(folders))
	for some := range slices.Chunk(folders, cutsAsked) {
		var q Question
		for _, f := range some {
			q.Cuts = append(q.Cuts, f.Group)
		}
		for _, a := range s.askAll(ctx, s.Host.Peers(), q) {
			for id, is := range a.Cuts {
				cut[id] = cut[id] || is
			}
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

package scrub

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
)

// The folders of a deleted store stay in removed/, so its erasures are carried out inside them. To
// the scrubber, a deleted store is one without a name. See DESIGN.md, "Deleted stores".

// remains is what a Scrubber knows of the folders of deleted stores.
type remains struct {
	// files is locked while a state file is opened or closed, and read-locked while one is read.
	files  sync.RWMutex
	opened map[string]*fsm.FSM // the states that are being scrubbed, by folder
	stuck  map[string]bool     // folders whose scrub has failed since the last pass

	// surveyed has the stores that the nodes were asked about. The value is true if all nodes have answered
	// and nothing is left to do. The other entries are dropped at the next pass. Guarded by Scrubber.mu.
	surveyed map[wal.GroupID]bool
}

// allDeleted is the key of the job that surveys deleted stores. No data store has its group.
var allDeleted = Store{}

// LookDeleted schedules two jobs: finishing erasures in the folders of deleted stores, and deleting the
// folders of erased stores. It does not block.
func (s *Scrubber) LookDeleted() {
	s.Look(allDeleted)
	s.Look(allErased)
}

// erasuresIn lists the erasures of a folder's state file.
func (s *Scrubber) erasuresIn(folder string, q fsm.ErasureQuery) ([]api.Erasure, uint64, error) {
	s.files.RLock()
	defer s.files.RUnlock()
	if machine := s.opened[folder]; machine != nil {
		return machine.Erasures(q)
	}
	return fsm.ErasuresOnDisk(filepath.Join(s.Dir, folder, stateFile), q)
}

// has reports whether a path in the data directory exists. An error counts as existing.
func (s *Scrubber) has(path ...string) bool {
	_, err := os.Lstat(filepath.Join(s.Dir, filepath.Join(path...)))
	return !errors.Is(err, fs.ErrNotExist)
}

// unclean returns the folders that may contain a stream from the store's erasures up to the given number, or
// one that an unfinished restore has yet to erase. The folders in due can be scrubbed; only an operator deletes those
// in kept.
func (s *Scrubber) unclean(folders []string, erasures uint64) (due, kept []string) {
	s.files.RLock()
	defer s.files.RUnlock()
	for _, folder := range folders {
		if s.opened[folder] != nil {
			due = append(due, folder)
			continue
		}
		state, err := fsm.ScrubStateOnDisk(filepath.Join(s.Dir, folder, stateFile), s.Node.ServerID())
		switch {
		case state.MayBeRestoring && !s.stuck[folder]:
			due = append(due, folder)
		case erasures == 0:
		case err != nil || s.stuck[folder] || s.has(folder, damagedFile):
			kept = append(kept, folder)
		case state.Done.Erasures < erasures || state.Done.Entry < state.Gone.Urgent() || len(s.strays(folder)) > 0:
			due = append(due, folder)
		}
	}
	return due, kept
}

// strays returns the files beside a folder's state that may name a stream.
func (s *Scrubber) strays(folder string) (paths []string) {
	files, _ := s.list(folder)
	for _, e := range files {
		if isIncoming(e) || e.Name() == "was-"+damagedFile {
			paths = append(paths, filepath.Join(s.Dir, folder, e.Name()))
		}
	}
	return paths
}

// leftOfDeleted returns an error while this node has work left for the erasures of a deleted store, and
// otherwise the folders that only an operator deletes.
func (s *Scrubber) leftOfDeleted(q Question) (kept []string, _ error) {
	if err := s.leftOutside(q.Group); err != nil {
		return nil, err
	}
	all, err := s.aside(func(id wal.GroupID) bool { return id == q.Group })
	due, kept := s.unclean(all[q.Group], q.Erasures)
	switch {
	case len(due) > 0:
		return nil, errAtWork
	case q.Unsure:
		return all[q.Group], err
	}
	return kept, err
}

// found is what a node has of a deleted store.
type found struct {
	Erasures uint64 `json:"erasures,omitempty"`
	Busy     bool   `json:"busy,omitempty"` // the node's replica is not in removed/ yet
}

// find answers Question.Survey.
func (s *Scrubber) find(groups []wal.GroupID) ([]found, error) {
	all := make([]found, len(groups))
	for i, id := range groups { // checked first, because the folder moves from there to removed/
		all[i].Busy = s.has(storesDir, id.String())
	}
	folders, err := s.aside(func(id wal.GroupID) bool { return slices.Contains(groups, id) })
	for i, id := range groups {
		all[i].Erasures = s.listIn(folders[id], fsm.ErasureQuery{}).Last
	}
	return all, err
}

// surveyAtOnce is how many stores one question is about. A node opens a file for each.
const surveyAtOnce = 100

// survey is the work of asking all nodes how many erasures the deleted stores in removed/ had.
type survey struct {
	*Scrubber
	folders map[wal.GroupID][]string
	left    []wal.GroupID // stores still to ask about
	again   []wal.GroupID // stores for which a node's answer is missing
}

func (s *Scrubber) newSurvey() work {
	folders, err := s.aside(func(id wal.GroupID) bool {
		s.mu.Lock()
		_, surveyed := s.surveyed[id]
		s.mu.Unlock()
		if surveyed || id == allDeleted.Group || s.erased.position(id) > 0 {
			return false
		}
		_, lives := s.Host.Store(id)
		return !lives
	})
	if err != nil {
		s.Logger.Error("the folders of deleted stores are not checked for erased streams", "error", err)
	}
	if len(folders) == 0 {
		return nil
	}
	return &survey{Scrubber: s, folders: folders, left: slices.Collect(maps.Keys(folders))}
}

func (v *survey) prepare(ctx context.Context, impatient bool) error {
	n := min(len(v.left), surveyAtOnce)
	groups := v.left[:n]
	answers := v.askAll(ctx, v.Host.Peers(), Question{Survey: groups})
	for i, id := range groups {
		erasures, all := uint64(0), true
		for _, a := range answers {
			if len(a.Found) != n || a.Found[i].Busy {
				all = false
			} else {
				erasures = max(erasures, a.Found[i].Erasures)
			}
		}
		due, kept := v.unclean(v.folders[id], erasures)
		if v.erased.position(id) > 0 { // the store was erased since the survey began
			continue
		}
		if len(due) > 0 {
			v.Look(Store{Group: id})
		}
		if !all && !impatient {
			v.again = append(v.again, id)
			continue
		}
		for _, folder := range kept {
			v.Logger.Warn("a folder of a deleted store may have erased streams, and cannot be scrubbed; "+
				"delete it by hand", "folder", folder)
		}
		v.mu.Lock()
		v.surveyed[id] = all && len(due) == 0
		v.mu.Unlock()
	}
	v.left = v.left[n:]
	if len(v.left) > 0 {
		return errMore
	}
	v.left, v.again = v.again, nil
	if len(v.left) > 0 {
		return errors.New("it waits for the other nodes")
	}
	return errOver
}

func (v *survey) finish() error { return nil }

// deleted is the work for the folders of one deleted store. The log is scrubbed first, since the scrub record
// in a state file means that both are done.
type deleted struct {
	*Scrubber
	group    wal.GroupID
	erasures []api.Erasure
	folders  []string // still to be scrubbed; the first one may be open
	machine  *fsm.FSM
	scrub    *fsm.Scrub
}

func (d *deleted) prepare(ctx context.Context, impatient bool) error {
	d.erasures = nil
	for {
		page := d.ListDeleted(ctx, Store{Group: d.group}, nil,
			fsm.ErasureQuery{After: uint64(len(d.erasures)), Limit: api.MaxErasures})
		d.erasures = append(d.erasures, page.Erasures...)
		if len(page.Erasures) == 0 || uint64(len(d.erasures)) >= page.Last {
			break
		}
	}
	all, err := d.aside(func(id wal.GroupID) bool { return id == d.group })
	d.folders, _ = d.unclean(all[d.group], uint64(len(d.erasures)))
	if err == nil && len(d.folders) == 0 {
		return errOver
	}
	logged, lerr := d.Node.LoggedGroups()
	if err = errors.Join(err, lerr); err == nil && slices.Contains(logged, d.group) {
		err = errors.New("it has yet to remove the deleted store's log")
	}
	if err != nil && impatient { // the next pass tries again
		return errOver
	}
	return err
}

func (d *deleted) finish() error {
	for began := time.Now(); len(d.folders) > 0; {
		if time.Since(began) > roundTime {
			return errMore
		}
		folder := d.folders[0]
		more, err := d.step(folder)
		erased := d.erased.position(d.group) > 0 // then the whole folder will be deleted
		if more && err == nil && !erased {
			continue
		}
		d.files.Lock()
		if d.machine != nil {
			err = errors.Join(err, d.machine.Close())
		}
		delete(d.opened, folder)
		switch {
		case erased:
		case err != nil:
			d.stuck[folder] = true
			d.Logger.Warn("erased streams cannot be scrubbed from a folder of a deleted store; delete it by hand",
				"folder", folder, "error", err)
		default:
			d.Logger.Info("erased streams are scrubbed from a folder of a deleted store",
				"folder", folder, "erasures", len(d.erasures))
		}
		d.files.Unlock()
		d.folders, d.machine, d.scrub = d.folders[1:], nil, nil
	}
	return nil
}

// step does a bounded part of the work on a folder.
func (d *deleted) step(folder string) (more bool, err error) {
	if d.machine == nil {
		return true, d.open(folder)
	}
	if did, err := d.scrub.Step(); did.More || err != nil {
		return true, err
	}
	for _, path := range d.strays(folder) {
		err = errors.Join(err, os.Remove(path))
	}
	if err = errors.Join(err, disk.SyncDir(filepath.Join(d.Dir, folder))); err != nil {
		return false, err
	}
	return false, d.scrub.Finish(d.Now())
}

// open opens a folder's state, and carries out the erasures that it has missed. An unfinished restore is replaced by an
// empty state: it knows no erasures yet, and has only events that its backup has too.
func (d *deleted) open(folder string) (err error) {
	path := filepath.Join(d.Dir, folder, stateFile)
	d.files.Lock()
	if state, _ := fsm.ScrubStateOnDisk(path, d.Node.ServerID()); state.MayBeRestoring { // Open meets the error too
		err = os.Remove(path)
	}
	if err == nil {
		d.machine, err = fsm.Open(fsm.Config{
			Path: path, Store: d.group.Store, Incarnation: d.group.Incarnation,
			Disk: d.Node.ServerID(), OnFatal: func(error) {}, // the failing call also returns the error
		})
	}
	if err == nil {
		d.opened[folder] = d.machine
	}
	d.files.Unlock()
	if err != nil {
		return err
	}
	if err := d.machine.EraseMissed(d.erasures); err != nil {
		return fmt.Errorf("erase: %w", err)
	}
	d.scrub = d.machine.Scrub()
	return nil
}

// closeOpened closes the states whose scrub is not finished. The next start repeats it.
func (s *Scrubber) closeOpened() {
	s.files.Lock()
	defer s.files.Unlock()
	for folder, machine := range s.opened {
		if err := machine.Close(); err != nil {
			s.Logger.Error("close the state of a deleted store", "folder", folder, "error", err)
		}
	}
	clear(s.opened)
}

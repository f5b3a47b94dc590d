package scrub

import (
	"context"
	"encoding/json"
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
)

// An erased store must leave no trace. One job handles all erased stores, so that they share a scrub of the
// log. See DESIGN.md, "Erased stores".

// Erased is one incarnation of a store that is erased.
type Erased struct {
	Group    wal.GroupID
	Name     string
	Position uint64 // position of the erasure in the config store
}

// erasedFile holds a progress as JSON.
const erasedFile = "erased.json"

// progress records that the log has nothing of the stores that were erased up to a position.
type progress struct {
	Format   int       `json:"format"`
	Position uint64    `json:"position"`
	Time     time.Time `json:"time"`
}

// allErased is the key of the job for erased stores. No store has this name.
var allErased = Store{Name: "(erased stores)"}

// erasedStores is what a node knows of erased stores, and its progress with them.
type erasedStores struct {
	mu      sync.Mutex             // guards what follows
	groups  map[wal.GroupID]uint64 // the position of each group's erasure
	byName  map[string][]wal.GroupID
	known   uint64   // the position of the newest erasure
	fresh   []Erased // the stores erased after done.Position, in order
	done    progress
	refused map[string]error // folders that could not be deleted
}

// load reads the progress. Without it, the work is repeated once.
func (e *erasedStores) load(dir string) error {
	e.groups, e.byName, e.refused = map[wal.GroupID]uint64{}, map[string][]wal.GroupID{}, map[string]error{}
	raw, err := os.ReadFile(filepath.Join(dir, erasedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var done progress
	if err == nil {
		err = json.Unmarshal(raw, &done)
	}
	if err == nil {
		e.done = done
	}
	return err
}

// position returns the position of the group's erasure, or 0 if the group is not erased.
func (e *erasedStores) position(id wal.GroupID) uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.groups[id]
}

// Erase schedules the removal of the stores from all files. The stores must be closed, and be passed in the
// order of their erasures; after a restart, all of them are passed again. Erase does not block.
func (s *Scrubber) Erase(stores []Erased) {
	e := &s.erased
	e.mu.Lock()
	for _, store := range stores {
		e.groups[store.Group], e.byName[store.Name], e.known = store.Position,
			append(e.byName[store.Name], store.Group), store.Position
		if store.Position > e.done.Position {
			e.fresh = append(e.fresh, store)
		}
	}
	e.mu.Unlock()
	if len(stores) > 0 {
		s.Look(allErased)
	}
}

// foldersOf returns the folders in removed/ and copies/ of the groups that wanted accepts, as paths
// within the data directory. Empty ones count too.
func (s *Scrubber) foldersOf(wanted func(wal.GroupID) bool) (map[wal.GroupID][]string, error) {
	folders := make(map[wal.GroupID][]string)
	aside, err := s.list(removedDir)
	for _, e := range aside {
		if id, ok := GroupOfAside(e.Name()); ok && wanted(id) {
			folders[id] = append(folders[id], filepath.Join(removedDir, e.Name()))
		}
	}
	copies, cerr := s.list(copiesDir)
	for _, e := range copies {
		var id wal.GroupID
		if id.UnmarshalText([]byte(e.Name())) == nil && wanted(id) {
			folders[id] = append(folders[id], filepath.Join(copiesDir, e.Name()))
		}
	}
	return folders, errors.Join(err, cerr)
}

// erasing is the work for the erased stores that were not done when it began.
type erasing struct {
	*Scrubber
	upTo uint64 // the progress to record when the work is done
	// fresh are the stores erased after the recorded progress. After a crash the progress shows that the log
	// still has to be scrubbed, so their folders can be deleted first, which frees room for that scrub. For
	// the others, only a remaining folder shows that work is left.
	fresh, others []wal.GroupID
	discarded     bool
}

// newErasing returns nil if nothing is to be done.
func (s *Scrubber) newErasing() work {
	e, w := &s.erased, &erasing{Scrubber: s}
	e.mu.Lock()
	known, done := e.known, e.done.Position
	for _, store := range e.fresh {
		w.fresh = append(w.fresh, store.Group)
	}
	e.mu.Unlock()
	if known == 0 {
		return nil
	}
	folders, err := s.foldersOf(func(id wal.GroupID) bool { at := e.position(id); return at > 0 && at <= done })
	w.upTo, w.others = known, slices.Collect(maps.Keys(folders))
	if err == nil && len(w.fresh)+len(w.others) == 0 {
		return nil
	}
	return w
}

// outdated reports whether stores were erased since the work began.
func (w *erasing) outdated() bool {
	w.erased.mu.Lock()
	defer w.erased.mu.Unlock()
	return w.erased.known > w.upTo
}

func (w *erasing) prepare(context.Context, bool) error {
	all := slices.Concat(w.fresh, w.others)
	if !w.discarded {
		if err := w.Host.Discard(all); err != nil {
			return err
		}
		w.discarded = true
	}
	if err := w.deleteFolders(w.fresh); err != nil {
		return err
	}
	if slices.ContainsFunc(all, w.Node.LogTraces) {
		return nil
	}
	if err := w.finish(); err != nil { // an earlier scrub of the log was enough
		return err
	}
	return errOver
}

func (w *erasing) finish() error {
	if err := w.deleteFolders(w.others); err != nil || len(w.fresh) == 0 {
		return err
	}
	done := progress{Format: 1, Position: w.upTo, Time: w.Now().UTC()}
	if err := disk.WriteJSON(filepath.Join(w.Dir, erasedFile), done); err != nil {
		return fmt.Errorf("it cannot note its progress: %w", err)
	}
	w.Logger.Info("erased stores are scrubbed from the log", "stores", len(w.fresh), "position", done.Position)
	e := &w.erased
	e.mu.Lock()
	defer e.mu.Unlock()
	e.done, e.fresh = done, slices.Clone(e.fresh[len(w.fresh):])
	return nil
}

// deleteFolders deletes the groups' folders, durably. A folder that cannot be deleted is recorded, and does
// not delay the others.
func (w *erasing) deleteFolders(groups []wal.GroupID) error {
	if len(groups) == 0 {
		return nil
	}
	wanted := make(map[wal.GroupID]bool, len(groups))
	for _, id := range groups {
		wanted[id] = true
	}
	folders, err := w.foldersOf(func(id wal.GroupID) bool { return wanted[id] })
	if err != nil {
		return err
	}
	began := time.Now()
	for _, folder := range slices.Concat(slices.Collect(maps.Values(folders))...) {
		if time.Since(began) > roundTime || !w.deleteFolder(folder) {
			return errMore
		}
	}
	// Sync even if no folder was left: an earlier process may have exited before it synced.
	for _, dir := range []string{removedDir, copiesDir} {
		if w.has(dir) {
			err = errors.Join(err, disk.SyncDir(filepath.Join(w.Dir, dir)))
		}
	}
	return err
}

// deleteFolder returns false while the job for a deleted store has the folder's state open. That job
// closes it at its next step.
func (w *erasing) deleteFolder(folder string) bool {
	w.files.Lock()
	defer w.files.Unlock()
	if w.opened[folder] != nil {
		return false
	}
	err := os.RemoveAll(filepath.Join(w.Dir, folder))
	e := &w.erased
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.refused, folder)
	if err != nil {
		e.refused[folder] = err
		w.Logger.Warn("a folder of an erased store cannot be deleted; delete it by hand",
			"folder", folder, "error", err)
	}
	return true
}

// stateOfErased returns this node's progress with the stores of the given name that were erased up to
// position.
func (s *Scrubber) stateOfErased(name string, position uint64) api.ErasureNode {
	e := &s.erased
	e.mu.Lock()
	known, done, refused := e.known, e.done, maps.Clone(e.refused)
	groups := slices.DeleteFunc(slices.Clone(e.byName[name]), func(id wal.GroupID) bool {
		return e.groups[id] > position
	})
	e.mu.Unlock()
	switch {
	case known < position:
		return api.ErasureNode{State: api.ErasurePending, Reason: "it is catching up with the configuration"}
	case done.Position < position:
		return s.describe(allErased, done.Time, nil, errAtWork)
	}
	for _, id := range groups { // checked first, because the folder moves from there to removed/
		if s.has(storesDir, id.String()) {
			return api.ErasureNode{
				State: api.ErasurePending, Reason: "it has yet to set aside " + filepath.Join(storesDir, id.String()),
			}
		}
	}
	folders, err := s.foldersOf(func(id wal.GroupID) bool { return slices.Contains(groups, id) })
	var kept api.ErasureNode
	for _, id := range groups {
		for _, folder := range folders[id] {
			if refused[folder] == nil {
				return s.describe(allErased, done.Time, nil, errAtWork)
			}
			kept = api.ErasureNode{
				State:  api.ErasureKept,
				Reason: fmt.Sprintf("%s cannot be deleted (%v); delete it by hand", folder, refused[folder]),
			}
		}
	}
	if kept.State != "" {
		return kept
	}
	return s.describe(allErased, done.Time, nil, err)
}

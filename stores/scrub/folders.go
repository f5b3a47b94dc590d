package scrub

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode/wal"
)

// Names in the data directory; see ARCHITECTURE.md, "Files on disk".
const (
	storesDir   = "stores"
	copiesDir   = "copies"
	removedDir  = "removed"
	stateFile   = "store.db"
	joinFile    = "join.json"
	damagedFile = "damaged.txt"
)

// list returns the entries of a folder in the data directory, or nil if there is no such folder.
func (s *Scrubber) list(path ...string) ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(filepath.Join(s.Dir, filepath.Join(path...)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return entries, err
}

// aside returns the folders in removed/ that hold any data of the groups that wanted accepts, as paths within
// the data directory.
func (s *Scrubber) aside(wanted func(wal.GroupID) bool) (map[wal.GroupID][]string, error) {
	return s.asideWhere(func(id wal.GroupID, _ string) bool { return wanted(id) })
}

func (s *Scrubber) asideWhere(wanted func(id wal.GroupID, folder string) bool) (map[wal.GroupID][]string, error) {
	all, err := s.list(removedDir)
	folders := make(map[wal.GroupID][]string)
	for _, e := range all {
		name := e.Name()
		id, ok := GroupOfAside(name)
		if !ok || !e.IsDir() || !wanted(id, name) {
			continue
		}
		files, err := s.list(removedDir, name)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(files, hasBytes) {
			folders[id] = append(folders[id], filepath.Join(removedDir, name))
		}
	}
	return folders, err
}

// GroupOfAside parses the name of a folder in removed/, which has the form <group>-<time>.
func GroupOfAside(name string) (id wal.GroupID, ok bool) {
	err := id.UnmarshalText([]byte(name[:max(0, strings.LastIndexByte(name, '-'))]))
	return id, err == nil
}

func hasBytes(e fs.DirEntry) bool {
	info, err := e.Info()
	return err != nil || info.IsDir() || info.Size() > 0
}

// asideOf returns the group's folders in removed/: those that may be emptied, and those that may have
// events that no replica has.
func (s *Scrubber) asideOf(group wal.GroupID) (spare, differed []string, err error) {
	folders, err := s.aside(func(id wal.GroupID) bool { return id == group })
	for _, folder := range folders[group] {
		if s.Host.Differed(filepath.Join(s.Dir, folder)) {
			differed = append(differed, folder)
		} else {
			spare = append(spare, folder)
		}
	}
	return spare, differed, err
}

// LookAside schedules a scrub of the replicas in removed/ whose stores have deleted events.
func (s *Scrubber) LookAside() {
	s.LookDeleted()
	s.look(allMoved, routine)
	folders, err := s.asideWhere(func(id wal.GroupID, name string) bool {
		_, lives := s.Host.Store(id)
		return lives && !strings.HasSuffix(name, MovedSuffix)
	})
	if err != nil {
		s.Logger.Error("replicas that were set aside are not scrubbed", "error", err)
	}
	for id := range folders {
		if store, ok := s.Host.Store(id); ok && slices.ContainsFunc(folders[store.Group], func(f string) bool {
			return !s.Host.Differed(filepath.Join(s.Dir, f))
		}) {
			s.look(store, routine)
		}
	}
}

// emptyAside deletes the store's replicas in removed/. Replicas that have moved away are deleted only for an
// erasure; otherwise movedAway first makes sure that the store has a sound replica. The deletion is durable
// on return.
func (s *Scrubber) emptyAside(store Store, erases bool) error {
	folders, _, err := s.asideOf(store.Group)
	for _, folder := range folders {
		if !erases && strings.HasSuffix(folder, MovedSuffix) {
			s.look(allMoved, routine)
			continue
		}
		s.Logger.Info("a replica that was set aside is deleted: it may hold data that was deleted from its store",
			"store", store.Name, "folder", folder)
		err = errors.Join(err, empty(filepath.Join(s.Dir, folder)))
	}
	// A recovery keeps the description of a replica's damage, which may name a stream.
	own := filepath.Join(s.Dir, storesDir, store.Group.String())
	if rerr := os.Remove(filepath.Join(own, "was-"+damagedFile)); !errors.Is(rerr, fs.ErrNotExist) {
		err = errors.Join(err, rerr, disk.SyncDir(own))
	}
	return err
}

// empty removes a folder. For a damaged replica it leaves the folder with an empty damagedFile, because
// repairs are counted by these files.
func empty(dir string) error {
	mark := filepath.Join(dir, damagedFile)
	_, sound := os.Stat(mark)
	err := os.RemoveAll(dir)
	if sound == nil && err == nil {
		err = errors.Join(os.Mkdir(dir, 0o750), os.WriteFile(mark, nil, 0o640))
	}
	return errors.Join(err, disk.SyncDir(filepath.Dir(dir)))
}

// arriving returns an error while a copy of another node's state is being received, or is waiting to replace
// the replica.
func (s *Scrubber) arriving(store Store) error {
	copied, err := s.list(copiesDir, store.Group.String())
	own, oerr := s.list(storesDir, store.Group.String())
	if len(copied) > 0 || slices.ContainsFunc(own, isIncoming) {
		return errors.New("it is being sent a copy of the store")
	}
	return errors.Join(err, oerr)
}

func isIncoming(e fs.DirEntry) bool {
	return strings.HasSuffix(e.Name(), ".snap") || strings.HasSuffix(e.Name(), ".restore")
}

var errAtWork = errors.New("it is scrubbing its files")

// leftOfReplica returns nil if nothing is left to scrub of the data deleted up to the entry.
func (s *Scrubber) leftOfReplica(store Store, r *Replica, entry uint64) error {
	if err := s.arriving(store); err != nil { // checked first, because an arriving copy becomes the state
		return err
	}
	if r.Machine.Scrubbed().Entry < entry || r.Group.Logs(entry) {
		return errAtWork
	}
	return s.leftAside(store)
}

// leftOfFormer returns nil if nothing is left to scrub of a store that is not open here.
func (s *Scrubber) leftOfFormer(store Store) error {
	switch {
	case !s.Host.Elsewhere(store):
		return errors.New("its replica is not open: it is being opened or copied, or is damaged")
	case s.Node.LogTraces(store.Group):
		return errAtWork
	}
	return errors.Join(s.arriving(store), s.leftAside(store))
}

func (s *Scrubber) leftAside(store Store) error {
	folders, _, err := s.asideOf(store.Group)
	if len(folders) > 0 {
		return fmt.Errorf("it has yet to delete %s", folders[0])
	}
	return err
}

// kept returns the folders that only an operator deletes: replicas that differed, and the deleted
// stores of the same name.
func (s *Scrubber) kept(q Question) ([]string, error) {
	for _, id := range q.Earlier {
		if err := s.leftOutside(id); err != nil {
			return nil, err
		}
	}
	_, kept, err := s.asideOf(q.Group)
	earlier, eerr := s.aside(func(id wal.GroupID) bool { return slices.Contains(q.Earlier, id) })
	for _, id := range q.Earlier {
		kept = append(kept, earlier[id]...)
	}
	return kept, errors.Join(err, eerr)
}

// leftOutside returns nil if nothing outside removed/ is left of a deleted store.
func (s *Scrubber) leftOutside(id wal.GroupID) error {
	own, err := s.list(storesDir, id.String())
	copied, cerr := s.list(copiesDir, id.String())
	if len(own)+len(copied) > 0 || err != nil || cerr != nil {
		return errors.New("it has yet to set aside a deleted store of this name")
	}
	if s.Node.LogTraces(id) {
		s.mu.Lock()
		s.logDue = true
		s.mu.Unlock()
		return errAtWork
	}
	return nil
}

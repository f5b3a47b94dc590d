package backups

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/disk"
)

// indexFile, in the top folder of a backup of all stores, records how far each store's newest backup reaches.
// It is only a cache: the backup files hold the same information.
const indexFile = ".quorate-index"

// index is the content of indexFile.
type index struct {
	Cluster string             `json:"cluster"`
	Stores  map[string]indexed `json:"stores"`
}

// indexed describes a backup that has been reported to the cluster.
type indexed struct {
	Incarnation uint64      `json:"incarnation"`
	Applied     uint64      `json:"applied"`
	History     api.History `json:"history,omitempty"` // unknown in an index that release 0.4.0 wrote
	Version     uint64      `json:"version"`           // of the store's record; a backup includes the record's options
	// When the record was written, in Unix µs; needed because a version number can repeat.
	Updated int64  `json:"updated,omitempty"`
	File    string `json:"file"`               // name of the backup's last file
	Stamp   uint64 `json:"stamp"`              // see survey.stamp
	EveryMS int64  `json:"every_ms,omitempty"` // as reported to the cluster; -1 if none was reported
}

// survey finds the stores that have not changed since their newest backups.
type survey struct {
	run       Run
	client    *client.Client
	heads     map[string]api.Head // nil if the cluster cannot report heads
	old, next index
}

func (w *Writer) survey(ctx context.Context, run Run) (*survey, error) {
	ctx, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	s := &survey{run: run, client: w.Client, next: index{Stores: map[string]indexed{}}}
	heads, err := w.Client.Across("*").Heads(ctx)
	if err != nil {
		return nil, err
	}
	who, err := w.Client.Whoami(ctx)
	if err != nil {
		return nil, err
	}
	s.heads, s.next.Cluster = heads, who.Cluster
	if raw, err := os.ReadFile(filepath.Join(run.Dir, indexFile)); err != nil || json.Unmarshal(raw, &s.old) != nil ||
		s.old.Cluster != who.Cluster {
		s.old = index{}
	}
	return s, nil
}

// settled reports whether the store needs no backup. It opens no file.
func (s *survey) settled(r *api.StoreRecord) bool {
	was := s.old.Stores[r.Store]
	switch {
	case !s.isAt(r.Store, was.Incarnation, was.Applied), !was.History.Same(s.heads[r.Store].History):
		return false
	case was.Version != r.Version, was.Updated != r.Updated.UnixMicro(), was.Stamp != s.stamp(r.Store, was.File):
		return false
	case s.run.Every != nil && was.EveryMS != everyMS(s.run.Every):
		return false
	}
	s.next.Stores[r.Store] = was
	return true
}

// isAt reports whether the store's head has this incarnation and applied index. A different history can have
// the same numbers.
func (s *survey) isAt(store string, incarnation, applied uint64) bool {
	h := s.heads[store]
	return s.run.Continue && !h.Unsure && h.Incarnation == incarnation && h.Applied == applied && applied > 0
}

// damage reads all of the store's newest backup, unless its files still match the index. It returns the error
// of a damaged file, or nil.
func (s *survey) damage(ctx context.Context, store string) *client.BackupFileError {
	if was, known := s.old.Stores[store]; s.heads == nil || !s.run.Continue ||
		known && was.Stamp == s.stamp(store, was.File) {
		return nil
	}
	fulls, _ := fullsIn(filepath.Join(s.run.Dir, store))
	if len(fulls) == 0 {
		return nil
	}
	var r Reader
	defer r.Close()
	chain, err := r.Named(ctx, fulls[0])
	if err == nil {
		err = chain.Check(0)
	}
	bad, _ := errors.AsType[*client.BackupFileError](err) // other errors surface when the next file is written
	return bad
}

// current returns the last file of the store's newest backup if the store has not changed since, or else nil.
// If either history is unknown, it compares the backup with the store.
func (s *survey) current(ctx context.Context, record *api.StoreRecord) *Written {
	store := record.Store
	fulls, _ := fullsIn(filepath.Join(s.run.Dir, store))
	if len(fulls) == 0 || s.heads == nil || !s.run.Continue {
		return nil
	}
	var r Reader
	defer r.Close()
	chain, err := r.Named(ctx, fulls[0])
	if err != nil { // the error surfaces when the next file is written
		return nil
	}
	last := chain.Last()
	if h := &last.Header; h.Store != store || h.Cluster != s.next.Cluster || h.Options != record.Options ||
		!s.isAt(store, h.Incarnation, last.Applied) || chain.Check(len(chain)) != nil {
		return nil
	}
	head := s.heads[store].History
	if head.Differs(last.History) {
		return nil
	}
	if !head.Same(last.History) {
		same, history, err := s.client.Store(store).Unchanged(ctx, chain)
		if !same || err != nil { // an error surfaces when the next file is written
			return nil
		}
		last.History = cmp.Or(history, last.History)
	}
	return &Written{File: last.Name, Backup: last}
}

// note adds a backup that has been reported to the cluster to the next index.
func (s *survey) note(r *api.StoreRecord, last *Written) {
	file := filepath.Base(last.File)
	s.next.Stores[r.Store] = indexed{
		Incarnation: last.Backup.Header.Incarnation, Applied: last.Backup.Applied, History: last.Backup.History,
		Version: r.Version, Updated: r.Updated.UnixMicro(),
		File: file, Stamp: s.stamp(r.Store, file), EveryMS: everyMS(s.run.Every),
	}
}

// stamp returns a hash that changes when a file is added to or removed from the store's folder, or when any
// file of the backup that ends with last is modified.
func (s *survey) stamp(store, last string) uint64 {
	dir, hash := filepath.Join(s.run.Dir, store), fnv.New64a()
	full, parts := splitName(filepath.Join(dir, last))
	paths := []string{dir, full}
	for part := range min(parts, MaxParts) {
		paths = append(paths, partName(full, part+1))
	}
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			fmt.Fprint(hash, info.Size(), info.ModTime().UnixNano(), ";")
		}
	}
	return hash.Sum64()
}

func everyMS(every *time.Duration) int64 {
	if every == nil {
		return -1
	}
	return every.Milliseconds()
}

// save writes the index for the next run.
func (s *survey) save() error {
	if s.heads == nil {
		return nil
	}
	return disk.WriteJSON(filepath.Join(s.run.Dir, indexFile), &s.next)
}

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

// indexFile says, in the folder for all stores, how far each store's newest backup is. It only saves
// opening the files: without it, they say the same.
const indexFile = ".quorate-index"

// index is the indexFile.
type index struct {
	Cluster string             `json:"cluster"`
	Stores  map[string]indexed `json:"stores"`
}

// indexed is a backup of which the cluster was told.
type indexed struct {
	Incarnation uint64      `json:"incarnation"`
	Applied     uint64      `json:"applied"`
	History     api.History `json:"history,omitempty"`  // unknown where 0.4.0 was at work
	Version     uint64      `json:"version"`            // of the store's record, whose options a backup has too
	Updated     int64       `json:"updated,omitempty"`  // when the record was written, in Unix µs: a version can repeat
	File        string      `json:"file"`               // the name of the last one
	Stamp       uint64      `json:"stamp"`              // see survey.stamp
	EveryMS     int64       `json:"every_ms,omitempty"` // as the cluster was told; -1: it was told none
}

// survey finds the stores that have not changed since their newest backups.
type survey struct {
	run       Run
	client    *client.Client
	heads     map[string]api.Head // nil: the cluster cannot say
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
	if raw, err := os.ReadFile(filepath.Join(run.Dir, indexFile)); err != nil || json.Unmarshal(raw, &s.old) != nil || s.old.Cluster != who.Cluster {
		s.old = index{}
	}
	return s, nil
}

// settled reports whether there is nothing to do for the store, without opening a file.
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

// isAt reports whether the store's head has these numbers. Another history can have them too.
func (s *survey) isAt(store string, incarnation, applied uint64) bool {
	h := s.heads[store]
	return s.run.Continue && !h.Unsure && h.Incarnation == incarnation && h.Applied == applied && applied > 0
}

// damage reads the store's newest backup whole, unless its files are as the index has them. It returns
// what is wrong with one of them.
func (s *survey) damage(ctx context.Context, store string) *client.BackupFileError {
	if was, known := s.old.Stores[store]; s.heads == nil || !s.run.Continue || known && was.Stamp == s.stamp(store, was.File) {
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
	bad, _ := errors.AsType[*client.BackupFileError](err) // the next file's writer reports other errors
	return bad
}

// current returns the last file of the store's newest backup, if the store has not changed since. Where
// a history is unknown, it compares the file with the store.
func (s *survey) current(ctx context.Context, record *api.StoreRecord) *Written {
	store := record.Store
	fulls, _ := fullsIn(filepath.Join(s.run.Dir, store))
	if len(fulls) == 0 || s.heads == nil || !s.run.Continue {
		return nil
	}
	var r Reader
	defer r.Close()
	chain, err := r.Named(ctx, fulls[0])
	if err != nil { // the next file's writer reports it
		return nil
	}
	last := chain.Last()
	if h := &last.Header; h.Store != store || h.Cluster != s.next.Cluster || h.Options != record.Options || !s.isAt(store, h.Incarnation, last.Applied) || chain.Check(len(chain)) != nil {
		return nil
	}
	head := s.heads[store].History
	if head.Differs(last.History) {
		return nil
	}
	if !head.Same(last.History) {
		same, history, err := s.client.Store(store).Unchanged(ctx, chain)
		if !same || err != nil { // the next file's writer reports it
			return nil
		}
		last.History = cmp.Or(history, last.History)
	}
	return &Written{File: last.Name, Backup: last}
}

// note remembers a backup of which the cluster was told.
func (s *survey) note(r *api.StoreRecord, last *Written) {
	file := filepath.Base(last.File)
	s.next.Stores[r.Store] = indexed{
		Incarnation: last.Backup.Header.Incarnation, Applied: last.Backup.Applied, History: last.Backup.History,
		Version: r.Version, Updated: r.Updated.UnixMicro(),
		File: file, Stamp: s.stamp(r.Store, file), EveryMS: everyMS(s.run.Every),
	}
}

// stamp changes when a file comes into the store's folder or leaves it, and when one of the backup
// that ends with the last file is written to.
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

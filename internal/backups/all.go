package backups

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/base/english"
)

// Files in the top folder of a backup of all stores.
const (
	lockFile = ".quorate-lock"
	// runFile lists the stores that have had their full backup. It is removed once the run has tried every store.
	runFile = ".quorate-run"
)

// Run is a backup of all stores into a folder.
type Run struct {
	Dir      string
	Continue bool           // write a part for each store whose newest backup can be continued
	Keep     int            // number of full backups to keep for each store; 0 keeps all
	Every    *time.Duration // see Reporter
	// Done is called with the result for each store that needs a new file. Both written and err may be set,
	// because deleting old backups can fail after the file was written.
	Done func(store string, written *Written, err error)
	// Report reports the store's good backup, which may be nil, to the cluster. It returns true on success.
	Report func(store string, f *client.BackupFile) bool
}

// All backs up every store, even if some fail. After an interrupted run it starts with the stores that the
// run did not reach. The other stores get a part, since that run may have been long ago, or another full
// backup if a stream has been erased in the meantime.
//
// With Continue, All skips the stores that have not changed and returns their number.
func (w *Writer) All(ctx context.Context, run Run) (unchanged int, _ error) {
	catalogue, err := w.beginCatalogue(ctx, run.Dir)
	if err != nil {
		return 0, err
	}
	stores, err := w.stores(ctx)
	if err == nil {
		err = MakeFolder(run.Dir)
	}
	if err != nil {
		return 0, err
	}
	release, err := w.acquire(ctx, filepath.Join(run.Dir, lockFile), os.O_RDWR|os.O_CREATE)
	if err != nil {
		return 0, err
	}
	defer release()
	s, err := w.survey(ctx, run) // after the wait for the lock, which may have been long
	if err != nil {
		return 0, err
	}
	j, err := openJournal(run)
	if err != nil {
		return 0, err
	}
	defer j.file.Close()
	if len(j.done) > 0 {
		w.Warn("resuming a run that was interrupted after %s", english.Count(len(j.done), "store"))
	}
	failed := 0
	for _, record := range j.leftFirst(stores) {
		store, key := record.Store, archive.Key{Store: record.Store, Incarnation: record.Incarnation}
		if s.settled(record) {
			catalogue.covered[key] = client.BackupMark{Applied: s.heads[store].Applied}
			unchanged++
			continue
		}
		var good *Written
		run := run
		if bad := s.damage(ctx, store); bad != nil {
			w.Warn(getsFull, store, bad)
			run.Continue = false
		} else {
			good = s.current(ctx, record)
		}
		if good != nil {
			unchanged++
		} else {
			written, err := w.one(ctx, run, store, j)
			if err != nil {
				if lost := w.exists(ctx, store); errors.Is(lost, api.ErrConfigNotFound) { // deleted meanwhile
					continue
				} else if lost != nil { // give up: every other store would also fail, and slowly
					return unchanged, lost
				}
				failed++
			}
			run.Done(store, written, err)
			good = written
		}
		if good == nil {
			run.Report(store, nil)
			continue
		}
		key.Incarnation = good.Backup.Header.Incarnation
		catalogue.covered[key] = good.Backup.Mark()
		if run.Report(store, good.Backup) {
			s.note(record, good)
		}
	}
	err = catalogue.write(ctx, func(store string) uint64 { return s.heads[store].Erasures })
	if err != nil {
		err = fmt.Errorf("the catalogue is not written, so a restore may bring back deleted stores: %w", err)
	}
	if err := errors.Join(err, j.end(), s.save()); err != nil || failed == 0 {
		return unchanged, err
	}
	return unchanged, fmt.Errorf("%d of %s failed", failed, english.Count(len(stores), "store"))
}

func (w *Writer) stores(ctx context.Context) ([]api.StoreRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	records, err := w.Client.Stores(ctx)
	for _, r := range records {
		if err := api.CheckStoreName(r.Store); err != nil { // the name becomes part of a path
			return nil, err
		}
	}
	if err == nil && len(records) == 0 {
		w.Warn("there is no store, or none that this user may see")
	}
	return records, err
}

func (w *Writer) exists(ctx context.Context, store string) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	_, err := w.Client.StoreRecord(ctx, store)
	return err
}

// one backs up a single store into its folder.
func (w *Writer) one(ctx context.Context, run Run, store string, j *journal) (*Written, error) {
	dir := filepath.Join(run.Dir, store)
	if err := MakeFolder(dir); err != nil {
		return nil, err
	}
	if run.Continue || j.done[store] && w.knowsErasures(ctx, dir, store) {
		if written, err := w.continueNewest(ctx, dir, store); written != nil || err != nil {
			return written, err
		}
	}
	tmp := filepath.Join(dir, unfinished)
	written, err := w.resume(ctx, store, tmp, nil)
	if err != nil {
		return nil, err
	}
	written.File = filepath.Join(dir, fullName(written.Backup))
	if err := (Target{Path: written.File}).place(tmp); err != nil {
		return nil, err
	}
	if fulls, _ := fullsIn(dir); len(fulls) > 0 && fulls[0] != written.File {
		w.Warn("%s is dated after the new backup %s, so a restore of the folder takes it for the newest; "+
			"check the clocks of the nodes, and move it and its parts out of the folder", fulls[0], written.File)
	}
	if run.Keep > 0 {
		err = w.prune(ctx, written, run.Keep)
	}
	return written, errors.Join(err, j.add(store))
}

// knowsErasures reports whether the newest full backup in dir has all of the store's erasures.
func (w *Writer) knowsErasures(ctx context.Context, dir, store string) bool {
	fulls, _ := fullsIn(dir)
	if len(fulls) == 0 {
		return false
	}
	var r Reader
	defer r.Close()
	full, err := r.read(ctx, fulls[0])
	if err != nil {
		return false
	}
	known, err := full.Erasures()
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	res, err := w.Client.Store(store).Erased(ctx, api.ErasedRequest{ListOnly: true, Limit: 1})
	return err == nil && res.Last == uint64(len(known))
}

const getsFull = "%s gets a full backup: %v"

// continueNewest adds a part to the store's newest backup. It returns nil, nil if a full backup is needed.
func (w *Writer) continueNewest(ctx context.Context, dir, store string) (*Written, error) {
	fulls, err := fullsIn(dir)
	if err != nil || len(fulls) == 0 {
		return nil, err
	}
	if f := peek(fulls[0]); f != nil && f.Header.Store != store { // possible if the file system ignores case
		return nil, nil
	}
	written, err := w.addPart(ctx, fulls[0])
	switch {
	case errors.Is(err, client.ErrBackupDiverged) || errors.As(err, new(*client.BackupFileError)) ||
		errors.Is(err, errManyParts):
		w.Warn(getsFull, store, err)
		return nil, nil
	case err != nil:
		return nil, err
	}
	return written, nil
}

// MakeFolder creates a folder for backups, unless it exists.
func MakeFolder(dir string) error {
	if info, err := os.Stat(dir); err == nil && info.IsDir() {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return bucket.SyncFolder(filepath.Dir(filepath.Clean(dir)))
}

// journal is the open runFile; a run with Continue has none. The file is not synced, because a lost line only
// causes a full backup to be written instead of a part.
type journal struct {
	file *os.File
	done map[string]bool // stores that the interrupted run has backed up
}

func openJournal(run Run) (*journal, error) {
	j, path := &journal{done: make(map[string]bool)}, filepath.Join(run.Dir, runFile)
	if run.Continue {
		return j, nil
	}
	lines, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for store := range strings.FieldsSeq(string(lines)) {
		j.done[store] = true
	}
	j.file, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	return j, err
}

func (j *journal) leftFirst(stores []api.StoreRecord) []*api.StoreRecord {
	byDone := make(map[bool][]*api.StoreRecord)
	for i, r := range stores {
		byDone[j.done[r.Store]] = append(byDone[j.done[r.Store]], &stores[i])
	}
	return slices.Concat(byDone[false], byDone[true])
}

func (j *journal) add(store string) (err error) {
	if j.file != nil {
		_, err = fmt.Fprintln(j.file, store)
	}
	return err
}

func (j *journal) end() error {
	if j.file == nil {
		return nil
	}
	return errors.Join(j.file.Close(), os.Remove(j.file.Name()))
}

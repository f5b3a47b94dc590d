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

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/base/disk"
)

// Writer writes backups of a cluster's stores.
type Writer struct {
	Client   *client.Client
	Timeout  time.Duration // how long a store may take to answer before its backup begins
	Progress func(client.BackupProgress)
	Warn     func(format string, args ...any)
}

// Written describes a file that was written and read back completely.
type Written struct {
	client.BackupSummary
	Store     string   `json:"store"`
	File      string   `json:"file"`
	Part      int      `json:"part,omitempty"`
	NewEvents uint64   `json:"new_events"`        // in this file
	Deleted   []string `json:"deleted,omitempty"` // older files that were pruned

	Backup *client.BackupFile `json:"-"`
}

// MaxParts bounds the parts of a backup, since all are open while the next one is written.
const MaxParts = 999

var errManyParts = fmt.Errorf("a backup has %d parts at most", MaxParts)

// Full writes a full backup to the target.
func (w *Writer) Full(ctx context.Context, store string, to Target) (*Written, error) {
	if err := w.answers(ctx, store); err != nil {
		return nil, err
	}
	dropAbandoned(filepath.Dir(to.Path))
	tmp, err := os.CreateTemp(filepath.Dir(to.Path), "."+filepath.Base(to.Path)+".*"+temporary)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no folder %s; create it first", filepath.Dir(to.Path))
	} else if err != nil { // a *fs.PathError, whose path is that of the temporary file
		return nil, fmt.Errorf("cannot write %s: %w", to.Path, errors.Unwrap(err))
	}
	_ = disk.TryLock(tmp) // without lock support, dropAbandoned cannot lock the file either, and leaves it alone
	done, err := w.write(ctx, store, tmp, nil)
	if err != nil {
		os.Remove(tmp.Name())
		return nil, err
	}
	done.File = to.Path
	return done, to.place(tmp.Name())
}

// temporary ends the name of a full backup that is being written and will not be resumed if interrupted.
const temporary = ".quorate-tmp"

// dropAbandoned removes the files that killed writers have left in the folder, since they may hold streams
// that were erased later. A running writer holds its file's lock from before the first byte until the file is
// complete.
func dropAbandoned(dir string) {
	entries, _ := os.ReadDir(dir) // the backup itself reports problems with the folder
	for _, entry := range entries {
		if !entry.Type().IsRegular() || !strings.HasPrefix(entry.Name(), ".") ||
			!strings.HasSuffix(entry.Name(), temporary) {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		if file, err := os.Open(path); err == nil {
			if info, err := file.Stat(); err == nil && info.Size() > 0 &&
				disk.TryLock(file) == nil && peek(path) == nil {
				os.Remove(path)
			}
			file.Close()
		}
	}
}

// Continue writes the next part of the backup that the file belongs to.
func (w *Writer) Continue(ctx context.Context, path string) (*Written, error) {
	const startOver = "%w; keep it, and make a full backup"
	var r Reader
	chain, err := r.Named(ctx, path)
	if err == nil {
		if err = chain.Check(firstUnchecked(chain)); err != nil {
			err = fmt.Errorf(startOver, err)
		}
	}
	r.Close()
	if err != nil {
		return nil, err
	}
	written, err := w.addPart(ctx, path)
	if errors.Is(err, client.ErrBackupDiverged) || errors.Is(err, errManyParts) {
		err = fmt.Errorf(startOver, err)
	}
	return written, err
}

// firstUnchecked returns the index of the first file that may have changed since it was last read in full.
// That is the newest file, unless an earlier file was modified after it.
func firstUnchecked(chain client.BackupChain) int {
	newest, err := os.Stat(chain.Last().Name)
	if err != nil {
		return 0
	}
	return max(0, slices.IndexFunc(chain, func(f *client.BackupFile) bool {
		info, err := os.Stat(f.Name)
		return err != nil || !info.ModTime().Before(newest.ModTime())
	}))
}

func (w *Writer) addPart(ctx context.Context, path string) (*Written, error) {
	var r Reader
	defer r.Close()
	chain, err := r.Named(ctx, path)
	if err == nil {
		err = chain[:1].Check(1) // the chain must begin with a full backup
	}
	if err != nil {
		return nil, err
	}
	path = chain[0].Name
	release, err := w.acquire(ctx, path, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer release()
	if chain, err = r.Named(ctx, path); err != nil { // include parts added before we got the lock
		return nil, err
	}
	if len(chain) > MaxParts {
		return nil, errManyParts
	}
	done, err := w.resume(ctx, chain[0].Header.Store, unfinishedPart(path), chain)
	if err != nil {
		return nil, err
	}
	done.File = partName(path, done.Part)
	return done, Target{Path: done.File}.place(unfinishedPart(path))
}

// unfinishedPart is where the next part of a full backup is written.
func unfinishedPart(full string) string {
	return filepath.Join(filepath.Dir(full), "."+filepath.Base(full)+unfinished)
}

// unfinished ends the name of a file that is being written, or whose writer was interrupted.
const unfinished = ".quorate-unfinished"

// resume writes to a file that is kept after an interruption, so that a later call can resume it. The caller
// must hold a lock that covers the file.
func (w *Writer) resume(ctx context.Context, store, path string, before client.BackupChain) (*Written, error) {
	if err := w.answers(ctx, store); err != nil {
		return nil, err
	}
	if err := dropIfFinished(path); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	done, err := w.write(ctx, store, file, before)
	var ofDisk *fs.PathError // for example a full disk, whose space other stores need too
	if errors.Is(err, client.ErrNotBackup) || errors.Is(err, client.ErrBackupDiverged) || errors.As(err, &ofDisk) {
		os.Remove(path)
	}
	return done, err
}

// dropIfFinished unlinks path if it is a finished backup, which must not be written to. If its writer died in
// Target.place, the same file may also be linked under its final name.
func dropIfFinished(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return nil
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file; move it away", path)
	}
	if peek(path) == nil {
		return nil
	}
	return os.Remove(path)
}

// write fills the file, makes it durable, reads it back and closes it.
func (w *Writer) write(ctx context.Context, store string, file *os.File, before client.BackupChain) (*Written, error) {
	_, err := w.Client.Store(store).ResumeBackup(ctx, file,
		client.BackupOptions{Progress: w.Progress, Continue: before})
	if err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, err
	}
	var r Reader
	defer r.Close()
	written, err := r.read(ctx, file.Name())
	if err != nil {
		return nil, err
	}
	f := written[0]
	done := &Written{BackupSummary: f.Summary, Store: store, Part: len(before), NewEvents: f.Summary.Events, Backup: f}
	if f.IsPart() {
		done.NewEvents -= before.Last().Summary.Events
	}
	return done, slices.Concat(before, written).Check(len(before))
}

func (w *Writer) answers(ctx context.Context, store string) error {
	ctx, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	_, err := w.Client.Store(store).Info(ctx)
	return err
}

// lockRetry is the pause between attempts to get a lock.
const lockRetry = 100 * time.Millisecond

// acquire waits for the file's lock. If the file system does not support locks, it continues without one: a
// file corrupted by two writers is detected when it is read back.
func (w *Writer) acquire(ctx context.Context, path string, flags int) (release func() error, err error) {
	file, err := os.OpenFile(path, flags, 0o600)
	if err != nil {
		return nil, err
	}
	for try := 0; errors.Is(disk.TryLock(file), disk.ErrLocked); try++ {
		if try == 0 {
			w.Warn("waiting for another backup, which holds %s", path)
		}
		select {
		case <-time.After(lockRetry):
		case <-ctx.Done():
			file.Close()
			return nil, ctx.Err()
		}
	}
	return file.Close, nil
}

// Target is the final name of a backup file.
type Target struct {
	Path  string
	Force bool // replace an existing file
}

// Check returns an error if the name cannot be used for a full backup, because it is taken or other files
// depend on it.
func (t Target) Check() error {
	if parts, _ := Parts(t.Path); len(parts) > 0 {
		return UsageError{
			fmt.Errorf("%s continues a backup of that name, and would not fit a new one; "+
				"give another name, or delete the parts", parts[0]),
		}
	}
	return t.free()
}

// free returns an error if the path exists and may not be replaced. A device, a pipe or a link is never
// replaced, since the rename would turn it into a regular file.
func (t Target) free() error {
	info, err := os.Lstat(t.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return UsageError{
			fmt.Errorf("%s is not a regular file; give another name, or - and send standard output there", t.Path),
		}
	case !t.Force:
		return UsageError{fmt.Errorf("%s exists already; give another name, or --force", t.Path)}
	}
	return nil
}

// place gives the finished backup its final name. It checks the name again, since the backup may have taken long.
func (t Target) place(tmp string) error {
	if err := t.rename(tmp); err != nil {
		return fmt.Errorf("%w (the backup is complete, and is in %s)", err, tmp)
	}
	return bucket.SyncFolder(filepath.Dir(t.Path))
}

func (t Target) rename(tmp string) error {
	if !t.Force { // unlike a rename, a link fails if the file was created in the meantime
		err := os.Link(tmp, t.Path)
		if err == nil {
			return os.Remove(tmp)
		}
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%s was created meanwhile by another program; give another name, or --force", t.Path)
		}
		// The file system does not support hard links.
	}
	if err := t.free(); err != nil {
		return err
	}
	return os.Rename(tmp, t.Path)
}

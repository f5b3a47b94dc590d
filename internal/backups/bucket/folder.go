package bucket

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
)

// Folder is a Bucket in the folder with this path, which must exist. Put does not create it, so a backup fails if its
// folder has gone with an unmounted disk.
type Folder string

// unfinished ends the name of a file that Put is writing: a dot, the object's name, a dot and a number come first.
const unfinished = ".quorate-part"

func (f Folder) String() string { return string(f) }

func (f Folder) path(name string) string { return filepath.Join(string(f), filepath.FromSlash(name)) }

// Put implements Bucket.
func (f Folder) Put(_ context.Context, name string, data *io.SectionReader) error {
	dir, base := filepath.Split(f.path(name))
	if !strings.Contains(name, "/") {
		dir = string(f) + string(filepath.Separator)
	} else if err := os.Mkdir(dir, 0o700); err == nil {
		if err := SyncFolder(string(f)); err != nil {
			return err
		}
	} else if !errors.Is(err, fs.ErrExist) {
		return err
	}
	tmp, err := os.CreateTemp(dir, "."+base+".*"+unfinished)
	if err != nil {
		return err
	}
	defer os.Remove(tmp.Name())
	if _, err = io.Copy(tmp, io.NewSectionReader(data, 0, data.Size())); err == nil {
		err = tmp.Sync()
	}
	if err = errors.Join(err, tmp.Close()); err == nil {
		err = os.Rename(tmp.Name(), dir+base)
	}
	if err != nil {
		return err
	}
	return SyncFolder(dir)
}

// SyncFolder makes new names in the folder durable.
func SyncFolder(dir string) error {
	if runtime.GOOS == "windows" { // Windows syncs a name with its file, and cannot open a folder to sync it
		return nil
	}
	return disk.SyncDir(dir)
}

// Get implements Bucket.
func (f Folder) Get(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(f.path(name))
}

// List implements Bucket.
func (f Folder) List(ctx context.Context, folder string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		err := f.walk(ctx, folder, func(name string, info fs.FileInfo) error {
			if !strings.HasSuffix(name, unfinished) && !yield(Object{name, info.Size()}, nil) {
				return fs.SkipAll
			}
			return nil
		})
		if err != nil && err != fs.SkipAll {
			yield(Object{}, err)
		}
	}
}

// walk calls fn for the files that List is about, and for unfinished ones. It follows links.
func (f Folder) walk(ctx context.Context, folder string, fn func(name string, info fs.FileInfo) error) error {
	entries, err := os.ReadDir(f.path(folder))
	if errors.Is(err, fs.ErrNotExist) && folder != "" {
		_, err = os.Stat(string(f))
	}
	for i := 0; i < len(entries) && err == nil; i++ {
		name := path.Join(folder, entries[i].Name())
		switch info, failed := os.Stat(f.path(name)); {
		case errors.Is(failed, fs.ErrNotExist): // it was deleted meanwhile
		case failed != nil:
			err = failed
		case !info.IsDir():
			err = fn(name, info)
		case folder == "" && name != "lost+found":
			if err = ctx.Err(); err == nil {
				err = f.walk(ctx, name, fn)
			}
		}
	}
	return err
}

// Delete implements Bucket.
func (f Folder) Delete(_ context.Context, names []string) error {
	for _, name := range names {
		if err := os.Remove(f.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		dir := path.Dir(name)
		if info, err := os.Lstat(f.path(dir)); err == nil && info.IsDir() && dir != "." { // a link must stay
			os.Remove(f.path(dir)) // fails unless it is empty
		}
	}
	return nil
}

// Sweep implements Bucket.
func (f Folder) Sweep(ctx context.Context, before time.Time, _ func(string) bool) error {
	return f.walk(ctx, "", func(name string, info fs.FileInfo) error {
		if strings.HasSuffix(name, unfinished) && info.ModTime().Before(before) {
			return f.Delete(ctx, []string{name})
		}
		return nil
	})
}

// SweepTop removes the unfinished files in the top folder. No call of Put may be running.
func (f Folder) SweepTop() error {
	entries, err := os.ReadDir(string(f))
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), unfinished) {
			err = errors.Join(err, os.Remove(f.path(e.Name())))
		}
	}
	return err
}

// KeepsDeleted implements Bucket.
func (Folder) KeepsDeleted(context.Context) bool { return false }

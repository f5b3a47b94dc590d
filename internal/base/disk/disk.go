package disk

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// ErrNoHoles means that the file system does not support holes.
var ErrNoHoles = errors.New("the file system cannot punch holes")

// TmpSuffix ends the name of a file that WriteJSON has not finished. A crash may leave one.
const TmpSuffix = ".tmp"

// Folder is a directory in which files are created, renamed and removed. Names are relative to it. Writes to
// a file may be lost until the file is synced, and changes of names until the folder is synced. Package
// disktest has a Folder that simulates such losses.
type Folder interface {
	// Create opens a file for reading and writing, and truncates it if it exists.
	Create(name string) (File, error)
	// CreateTemp creates a file with a new name in which the pattern's * is replaced, as os.CreateTemp does.
	CreateTemp(pattern string) (File, error)
	Open(name string) (File, error)
	Rename(from, to string) error
	Remove(name string) error
	List() ([]string, error)
	// Sync makes names durable, but not the contents of files.
	Sync() error
}

// File is the subset of *os.File that is needed. The last element of its name is its name in the folder.
type File interface {
	io.ReadWriteCloser
	io.ReaderAt
	Truncate(size int64) error
	Name() string
	Stat() (fs.FileInfo, error)
	Sync() error
}

// Dir is a directory of the operating system.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

// Create implements [Folder].
func (d Dir) Create(name string) (File, error) {
	return orNil(os.OpenFile(d.path(name), os.O_CREATE|os.O_RDWR|os.O_TRUNC, 0o640))
}

// CreateTemp implements [Folder].
func (d Dir) CreateTemp(pattern string) (File, error) {
	return orNil(os.CreateTemp(string(d), pattern))
}

// Open implements [Folder].
func (d Dir) Open(name string) (File, error) { return orNil(os.Open(d.path(name))) }

// Rename implements [Folder].
func (d Dir) Rename(from, to string) error { return os.Rename(d.path(from), d.path(to)) }

// Remove implements [Folder].
func (d Dir) Remove(name string) error { return os.Remove(d.path(name)) }

// List implements [Folder].
func (d Dir) List() (names []string, err error) {
	entries, err := os.ReadDir(string(d))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

// Sync implements [Folder].
func (d Dir) Sync() error { return SyncDir(string(d)) }

// orNil keeps a nil *os.File from becoming a non-nil File.
func orNil(f *os.File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	return f, nil
}

// ReadFile returns all of a file.
func ReadFile(dir Folder, name string) ([]byte, error) {
	f, err := dir.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

// WriteJSON replaces path by v as JSON. After a crash at any step the file holds either the old or the new
// text in full: the new text is synced under another name, renamed over the old one, and the directory is
// synced.
func WriteJSON(path string, v any) error {
	return WriteJSONIn(Dir(filepath.Dir(path)), filepath.Base(path), v)
}

// WriteJSONIn is WriteJSON in a Folder.
func WriteJSONIn(dir Folder, name string, v any) error {
	raw, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	tmp := name + TmpSuffix
	f, err := dir.Create(tmp)
	if err != nil {
		return err
	}
	if _, err = f.Write(append(raw, '\n')); err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		dir.Remove(tmp)
		return err
	}
	if err := dir.Rename(tmp, name); err != nil {
		return err
	}
	return dir.Sync()
}

// SyncDir makes the directory's entries durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

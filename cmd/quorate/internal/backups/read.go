package backups

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/cmd/quorate/internal/rewind"
	"github.com/quorate/quorate/cmd/quorate/internal/shell"
)

// UsageError says that a name cannot be what the command line gives it as.
type UsageError struct{ error }

// Reader finds the files of backups, and keeps them open until Close.
type Reader struct {
	Stdin io.Reader // what the name - stands for

	files  []*os.File
	chains map[string]client.BackupChain // by path
}

// Close closes the files.
func (r *Reader) Close() {
	for _, f := range r.files {
		f.Close()
	}
	r.files, r.chains = nil, nil
}

// Named returns the chain of the files, in whatever order they are named. A full backup brings its
// parts with it, and a part the files before it.
func (r *Reader) Named(ctx context.Context, paths ...string) (client.BackupChain, error) {
	var all client.BackupChain
	for _, path := range paths {
		if r.chains[path] != nil && partOf(path) > 0 && len(all) > 0 { // it came with another one
			continue
		}
		others, err := belonging(path)
		for _, path := range append([]string{path}, others...) {
			files, err := r.read(ctx, path)
			if err != nil {
				return nil, err
			}
			all = append(all, files...)
		}
		if err != nil {
			return nil, err
		}
	}
	return inOrder(all), nil
}

func belonging(path string) ([]string, error) {
	switch {
	case path == "-":
		return nil, nil
	case partOf(path) == 0:
		return Parts(path)
	}
	paths, err := siblings(path)
	return slices.DeleteFunc(paths, func(p string) bool { return partOf(p) >= partOf(path) }), err
}

// inOrder puts full backups in the order of their moments, each with its parts, and every file once.
// Parts that continue none of them come last, where a check finds them.
func inOrder(files client.BackupChain) (chain client.BackupChain) {
	slices.SortStableFunc(files, func(a, b *client.BackupFile) int { return a.Moment.Compare(b.Moment) })
	next, taken := make(map[string]*client.BackupFile), make(map[string]bool)
	for _, f := range files {
		next[f.Header.Continues] = f
	}
	for _, parts := range []bool{false, true} {
		for _, first := range files {
			for f := first; first.IsPart() == parts && f != nil && !taken[f.SHA256]; f = next[f.SHA256] {
				chain, taken[f.SHA256] = append(chain, f), true
			}
		}
	}
	return chain
}

// InFolder returns the files around the point, or without one the newest backup. dir is the folder of
// a store, or has one for the store.
func (r *Reader) InFolder(ctx context.Context, dir, store string, point *rewind.Point) (client.BackupChain, error) {
	fulls, err := fullsIn(dir)
	if err != nil {
		return nil, err
	}
	if len(fulls) == 0 {
		if fulls, err = fullsIn(filepath.Join(dir, store)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
	}
	if len(fulls) == 0 {
		return nil, UsageError{fmt.Errorf("%s is not a regular file, and has no backup of %s that --all has made; name a file, or the folder of the store that was backed up", dir, store)}
	}
	if point == nil {
		return r.Named(ctx, fulls[0])
	}
	return r.around(ctx, fulls, point)
}

// around returns the last backup that begins before the point, and the next one if it ends before it.
func (r *Reader) around(ctx context.Context, fulls []string, point *rewind.Point) (client.BackupChain, error) {
	var later *client.BackupFile
	for _, path := range fulls {
		files, err := r.read(ctx, path)
		if err != nil {
			return nil, err
		}
		if later != nil && point.Position > 0 && !later.Header.SameStore(&files[0].Header) { // another store's positions
			break
		}
		if !point.Follows(files[0]) {
			later = files[0]
			continue
		}
		chain, err := r.Named(ctx, path)
		if err != nil || later == nil || !point.Follows(chain.Last()) {
			return chain, err
		}
		if !later.Header.SameStore(&chain[0].Header) {
			return nil, UsageError{fmt.Errorf("the store was made anew or restored around that time; name %s for the store before, or %s for the one after", path, later.Name)}
		}
		return append(chain, later), nil
	}
	return client.BackupChain{later}, nil
}

// read returns what the ends of one file say.
func (r *Reader) read(ctx context.Context, path string) (client.BackupChain, error) {
	if chain := r.chains[path]; chain != nil {
		return chain, nil
	}
	file, err := r.open(ctx, path)
	if err != nil {
		return nil, err
	}
	r.files = append(r.files, file)
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	chain, err := client.ReadBackupFiles(path, file, info.Size())
	if err != nil {
		return nil, fmt.Errorf("%w%s", err, notBackup(file))
	}
	if r.chains == nil {
		r.chains = make(map[string]client.BackupChain)
	}
	r.chains[path] = chain
	return chain, nil
}

// open returns the file. Standard input, and a file that was packed, are kept in a temporary one:
// nothing is sent before all of it was checked.
func (r *Reader) open(ctx context.Context, path string) (*os.File, error) {
	if path == "-" {
		return unpacked("standard input", r.Stdin)
	}
	info, err := os.Stat(path) // before it is opened: a pipe would wait for its writer
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, UsageError{fmt.Errorf("%s is not a regular file; a backup is read more than once: give a file, or - and send it to standard input", path)}
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	head := make([]byte, 16)
	n, _ := file.ReadAt(head, 0)
	if shell.PackerOf(head[:n]) == "" {
		return file, nil
	}
	defer file.Close()
	defer context.AfterFunc(ctx, func() { file.Close() })()
	plain, err := unpacked(path, file)
	if err != nil && ctx.Err() != nil {
		err = ctx.Err()
	}
	return plain, err
}

func unpacked(name string, in io.Reader) (*os.File, error) {
	plain, _, err := shell.Unpack(in)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	tmp, err := os.CreateTemp("", "quorate-restore-*")
	if err != nil {
		return nil, err
	}
	os.Remove(tmp.Name()) // it lives as long as it is open
	if _, err := io.Copy(tmp, plain); err != nil {
		tmp.Close()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return tmp, nil
}

// notBackup says what a file is that is no backup, as far as its beginning tells.
func notBackup(file io.ReaderAt) string {
	head := make([]byte, 64)
	n, _ := file.ReadAt(head, 0)
	head = head[:n]
	text := bytes.ReplaceAll(head, []byte{0}, nil) // of UTF-16
	json := bytes.TrimLeft(bytes.TrimPrefix(bytes.Trim(text, "\xff\xfe"), []byte("\xef\xbb\xbf")), " \t\r\n")
	switch {
	case len(text) < len(head) && bytes.Contains(text, []byte("QUORATE-BACKUP")):
		return "; a shell has rewritten it as text, as Windows PowerShell does with > and |: give quorate backup the FILE"
	case bytes.HasPrefix(json, []byte("{")), bytes.HasPrefix(json, []byte("[")):
		return "; it looks like JSON, which quorate import reads"
	}
	return ""
}

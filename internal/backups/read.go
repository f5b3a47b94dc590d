package backups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/rewind"
	"github.com/quorate/quorate/internal/base/shell"
)

// UsageError reports that a path on the command line cannot be used for the given purpose.
type UsageError struct{ error }

// Usagef returns a UsageError.
func Usagef(format string, args ...any) error { return UsageError{fmt.Errorf(format, args...)} }

// Reader finds the files of backups, and keeps them open until Close.
type Reader struct {
	Stdin io.Reader // read for the path "-"
	// Skipped lists the damaged files that Open and LaterErasures have skipped.
	Skipped []*client.BackupFileError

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

// Open checks and returns the backup in paths, which are files or one folder. If a restore point is given, it
// skips damaged files, as long as the others reach past that point.
func (r *Reader) Open(ctx context.Context, store string, paths []string, point *rewind.Point) (*client.Backup, error) {
	for {
		b, err := r.choose(ctx, store, paths, point)
		switch {
		case point != nil && r.skip(err):
			continue
		case point == nil && IsFolder(paths[0]) && errors.As(err, new(*client.BackupFileError)):
			return nil, fmt.Errorf("%w; to restore an earlier backup, name its file or give --up-to", err)
		case point == nil && errors.Is(err, client.ErrNotBackup):
			return nil, fmt.Errorf("%w%s", err, instead(err))
		case err != nil || len(r.Skipped) == 0:
			return b, err
		}
		if last := b.Files.Last(); point.Follows(last) && !last.Moment.Equal(point.Time) {
			return nil, r.Skipped[len(r.Skipped)-1]
		}
		return b, nil
	}
}

// instead returns advice on what to restore in place of the unusable file that err names.
func instead(err error) string {
	bad, ok := errors.AsType[*client.BackupFileError](err)
	if !ok {
		return ""
	}
	full, part := splitName(bad.Name)
	if _, err := os.Stat(partName(full, part-1)); part > 1 && err == nil {
		return "; use another copy of it, or name " + partName(full, part-1) + " to restore up to that part"
	}
	if _, err := os.Stat(full); part == 1 && err == nil { // naming the full backup would include its parts
		return "; use another copy of it, or move the parts away to restore " + full + " alone"
	}
	return ""
}

func (r *Reader) choose(
	ctx context.Context, store string, paths []string, point *rewind.Point,
) (_ *client.Backup, err error) {
	var chain client.BackupChain
	if len(paths) == 1 && IsFolder(paths[0]) {
		chain, err = r.InFolder(ctx, paths[0], store, point)
	} else {
		chain, err = r.Named(ctx, paths...)
	}
	if err != nil {
		return nil, err
	}
	return chain.Open()
}

// IsFolder reports whether a path of the command line names a folder.
func IsFolder(path string) bool {
	info, err := os.Stat(path)
	return path != "-" && err == nil && info.IsDir()
}

// skip adds the file that the error is about to Skipped. It reports false if there is no such file,
// or if it was skipped already.
func (r *Reader) skip(err error) bool {
	var bad *client.BackupFileError
	if !errors.As(err, &bad) || r.skipped(bad.Name) != nil {
		return false
	}
	r.Skipped = append(r.Skipped, bad)
	return true
}

// skipped returns why the file was skipped, or nil.
func (r *Reader) skipped(path string) error {
	for _, bad := range r.Skipped {
		if bad.Name == path {
			return bad
		}
	}
	return nil
}

// LaterErasures returns the erasures recorded in a folder: those in the newest intact backup of the store
// that h describes, and of each later store of the same name.
func (r *Reader) LaterErasures(
	ctx context.Context, dir, store string, h *client.BackupHeader,
) (all []api.Erasure, _ error) {
	fulls, err := fullsOf(dir, store)
	if err != nil {
		return nil, err
	}
	for done := new(client.BackupHeader); len(fulls) > 0 && !done.SameStore(h); {
		var list []api.Erasure
		chain, err := r.read(ctx, fulls[0])
		if err == nil && !chain[0].Header.SameStore(done) {
			if chain, err = r.Named(ctx, fulls[0]); err == nil {
				list, err = chain.Erasures()
			}
		}
		switch {
		case r.skip(err):
			continue
		case err == nil:
			all, done = append(all, list...), &chain[0].Header
		case ctx.Err() != nil:
			return nil, ctx.Err()
		}
		fulls = fulls[1:]
	}
	return all, nil
}

// Named returns the chain of the given files, which may be in any order. A full backup implies its parts, up
// to the first skipped part. A part implies the files before it.
func (r *Reader) Named(ctx context.Context, paths ...string) (client.BackupChain, error) {
	var all client.BackupChain
	for _, path := range paths {
		if r.chains[path] != nil && partOf(path) > 0 && len(all) > 0 { // already implied by an earlier path
			continue
		}
		others, err := belonging(path)
		if i := slices.IndexFunc(others, func(p string) bool { return r.skipped(p) != nil }); i >= 0 &&
			partOf(path) == 0 {
			others = others[:i]
		}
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

// inOrder sorts full backups by time, each followed by its parts, and removes duplicates. Parts that continue
// none of the backups come last, where a later check detects them.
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

// InFolder returns the files just before and after the restore point, or the newest backup if point is nil.
// dir is either the store's folder or its parent.
func (r *Reader) InFolder(ctx context.Context, dir, store string, point *rewind.Point) (client.BackupChain, error) {
	fulls, err := fullsOf(dir, store)
	if err != nil {
		return nil, err
	}
	if point == nil {
		return r.Named(ctx, fulls[0])
	}
	for lost := make(map[string]bool); ; {
		chain, err := r.around(ctx, fulls, point, lost)
		if err != nil {
			return nil, err
		}
		var other *client.BackupFile
		if point.Position > 0 {
			other, err = r.lostAtPosition(ctx, chain, fulls, point.Position)
		} else {
			chain, other, err = lostAtTime(chain, point.Time)
		}
		if other == nil || err != nil || lost[other.SHA256] { // already in lost if one file holds several backups
			return chain, err
		}
		lost[other.SHA256] = true
	}
}

// fullsOf applies fullsIn to dir, or else to the store's subfolder. Finding no backup is an error.
func fullsOf(dir, store string) ([]string, error) {
	fulls, err := fullsIn(dir)
	if err != nil || len(fulls) > 0 {
		return fulls, err
	}
	if fulls, err = fullsIn(filepath.Join(dir, store)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	if len(fulls) == 0 {
		return nil, UsageError{
			fmt.Errorf("%s is not a regular file, and has no backup of %s that --all wrote; "+
				"name a file, or the folder of the store that was backed up", dir, store),
		}
	}
	return fulls, nil
}

// around returns the last backup that begins before the point. If that backup also ends before the point, the
// next full backup is appended. Files whose SHA-256 is in lost are left out, as are the parts after them.
func (r *Reader) around(
	ctx context.Context, fulls []string, point *rewind.Point, lost map[string]bool,
) (client.BackupChain, error) {
	isLost := func(f *client.BackupFile) bool { return lost[f.SHA256] }
	var later *client.BackupFile
	var missed error // the error of a skipped file that is older than the file later, and may precede the point
	for _, path := range fulls {
		if err := r.skipped(path); err != nil {
			missed = err
			continue
		}
		files, err := r.read(ctx, path)
		if err != nil {
			return nil, err
		}
		if isLost(files[0]) {
			continue
		}
		missed = nil
		if later != nil && (point.Position > 0 || len(lost) > 0) && !later.Header.SameStore(&files[0].Header) {
			break // the point is known to belong to the later store
		}
		if !point.Follows(files[0]) {
			later = files[0]
			continue
		}
		chain, err := r.Named(ctx, path)
		if i := slices.IndexFunc(chain, isLost); i > 0 {
			chain = chain[:i]
		}
		if err != nil || later == nil || !point.Follows(chain.Last()) {
			return chain, err
		}
		if !later.Header.SameStore(&chain[0].Header) {
			return nil, UsageError{
				fmt.Errorf("the store was recreated or restored around that time; "+
					"name %s for the store before, or %s for the one after", path, later.Name),
			}
		}
		return append(chain, later), nil
	}
	if missed != nil {
		return nil, missed
	}
	return client.BackupChain{later}, nil
}

// read reads the header and the trailer of a file. A problem with the file is a *client.BackupFileError.
func (r *Reader) read(ctx context.Context, path string) (client.BackupChain, error) {
	if err := r.skipped(path); err != nil {
		return nil, err
	}
	if chain := r.chains[path]; chain != nil {
		return chain, nil
	}
	file, err := r.open(ctx, path)
	if err != nil {
		if ctx.Err() != nil || errors.As(err, new(*client.BackupFileError)) {
			return nil, cmp.Or(ctx.Err(), err)
		}
		if failed := new(fs.PathError); errors.As(err, &failed) && failed.Path == path {
			err = failed.Err // do not repeat the name
		}
		return nil, &client.BackupFileError{Name: path, Err: err}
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

// open opens the file. Standard input and compressed files are copied to a temporary file, because the whole
// backup is checked before any of it is sent.
func (r *Reader) open(ctx context.Context, path string) (*os.File, error) {
	if path == "-" {
		return unpacked(path, r.Stdin)
	}
	info, err := os.Stat(path) // check first: opening a pipe would block until it has a writer
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, UsageError{
			errors.New("it is not a regular file; a backup is read more than once: " +
				"give a file, or - and send it to standard input"),
		}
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
	return unpacked(path, file)
}

// unpacked copies a backup to a temporary file, decompressing it if necessary. It rejects input whose first
// bytes are not those of a backup.
func unpacked(name string, in io.Reader) (*os.File, error) {
	plain, _, err := shell.Unpack(in)
	if err != nil {
		return nil, err
	}
	start, err := plain.Peek(plain.Size())
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := client.CheckBackupStart(name, start); err != nil {
		return nil, fmt.Errorf("%w%s", err, notBackup(bytes.NewReader(start)))
	}
	tmp, err := os.CreateTemp("", "quorate-restore-*")
	if err != nil {
		return nil, err
	}
	os.Remove(tmp.Name()) // the data remains until the file is closed
	if _, err := io.Copy(tmp, plain); err != nil {
		tmp.Close()
		return nil, err
	}
	return tmp, nil
}

// notBackup guesses from its first bytes what a file is that is not a backup, and returns a hint for the user.
func notBackup(file io.ReaderAt) string {
	head := make([]byte, 64)
	n, _ := file.ReadAt(head, 0)
	head = head[:n]
	text := bytes.ReplaceAll(head, []byte{0}, nil) // the text may be UTF-16
	json := bytes.TrimLeft(bytes.TrimPrefix(bytes.Trim(text, "\xff\xfe"), []byte("\xef\xbb\xbf")), " \t\r\n")
	switch {
	case len(text) < len(head) && bytes.Contains(text, []byte("QUORATE-BACKUP")):
		return "; a shell has rewritten it as text, as Windows PowerShell does with > and |: " +
			"give quorate backup the FILE"
	case bytes.HasPrefix(json, []byte("{")), bytes.HasPrefix(json, []byte("[")):
		return "; it looks like JSON, which quorate import reads"
	}
	return ""
}

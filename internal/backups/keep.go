package backups

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/disk"
)

// prune deletes the store's old full backups and their parts. It keeps the backup that was just written and
// the newest of the others, keep in all. A full backup needs no earlier file, so the remaining backups stay
// complete. prune also keeps the last backup of any history that the store has lost.
//
// A file is counted or deleted only if it is a backup of this store and cluster and has exactly the name that
// fullName derives from its contents.
func (w *Writer) prune(ctx context.Context, newest *Written, keep int) error {
	fulls, err := fullsIn(filepath.Dir(newest.File))
	if err != nil {
		return err
	}
	var old []*client.BackupFile
	store, newer := &newest.Backup.Header, newest.File
	for _, path := range fulls {
		switch f := peek(path); {
		case path == newest.File:
		case f == nil || f.IsPart() || fullName(f) != filepath.Base(path) || f.Header.Store != newest.Store ||
			f.Header.Cluster != newest.Backup.Header.Cluster:
			w.Warn("%s stays: it is damaged, or not a backup that --all wrote of this store in this cluster", path)
			continue
		case !f.Header.SameStore(store): // the last backup of a deleted store of the same name
			store, keep = &f.Header, keep-1
		case keep > 1:
			keep--
		default:
			switch lost, err := w.isLost(ctx, f, newer); {
			case err != nil:
				w.Warn("%s stays for now: it cannot be compared with later backups: %v", path, err)
			case !lost:
				old = append(old, f)
			default:
				if err := markLost(f); err != nil { // mark it before the backup that proves the loss is deleted
					return err
				}
				w.Warn("%s stays: it may have writes that later backups lack, as after a recovery; "+
					"delete it with its parts once you do not need them", path)
			}
		}
		newer = path
	}
	dropUnusedMarks(filepath.Dir(newest.File), fulls)
	for _, f := range old {
		if err := w.drop(f, &newest.Deleted); err != nil {
			return err
		}
	}
	return nil
}

// isLost reports whether the backup ends with a history that neither the store nor the next full backup
// continues, or whether an earlier run has marked it as lost.
func (w *Writer) isLost(ctx context.Context, full *client.BackupFile, next string) (bool, error) {
	if _, err := os.Lstat(lostMark(full.Name)); !errors.Is(err, fs.ErrNotExist) {
		return err == nil, err
	}
	var r Reader
	defer r.Close()
	chain, err := r.Named(ctx, full.Name)
	if err != nil {
		return false, err
	}
	newer, err := r.read(ctx, next)
	if err != nil {
		return false, err
	}
	if keysLost(chain, newer) {
		return true, nil
	}
	last := chain.Last()
	end, err := chain.HistoryAt(last.Summary.Position)
	if err != nil {
		return false, err
	}
	asking, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	// An error leaves the history unknown.
	inStore, _ := w.Client.Store(full.Header.Store).HistoryAt(asking, last.Summary.Position)
	if end.Same(inStore) { // no need to read the next backup
		return false, nil
	}
	inNewer, err := newer.HistoryAt(last.Summary.Position)
	return !end.Same(inNewer), err
}

// lostSuffix ends the name of a hidden file that marks a full backup as belonging to a lost history. The mark
// is needed because often only the next full backup proves the loss, and that backup is eventually deleted.
const lostSuffix = ".quorate-lost"

func lostMark(full string) string {
	return filepath.Join(filepath.Dir(full), "."+filepath.Base(full)+lostSuffix)
}

func markLost(full *client.BackupFile) error {
	if _, err := os.Lstat(lostMark(full.Name)); err == nil {
		return nil
	}
	return disk.WriteJSON(lostMark(full.Name), struct{}{})
}

// dropUnusedMarks removes the marks of backups that the user has deleted.
func dropUnusedMarks(dir string, fulls []string) {
	used := make(map[string]bool)
	for _, path := range fulls {
		stem, _ := splitName(path)
		used[lostMark(stem)] = true
	}
	entries, _ := os.ReadDir(dir) // a leftover mark is harmless
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if strings.HasPrefix(e.Name(), ".") && strings.HasSuffix(path, lostSuffix) && !used[path] {
			os.Remove(path)
		}
	}
}

// drop deletes a full backup and its parts, starting with the last part, so that an interruption leaves a
// valid backup. If any part is damaged or out of sequence, drop deletes nothing, since that part may need the
// others.
func (w *Writer) drop(full *client.BackupFile, deleted *[]string) error {
	parts, err := Parts(full.Name)
	if err != nil {
		return err
	}
	before := full
	for i, path := range parts {
		f := peek(path)
		if f == nil || f.Header.Continues != before.SHA256 || path != partName(full.Name, i+1) {
			w.Warn("%s stays with its parts: %s is damaged, or not the next one", full.Name, path)
			return nil
		}
		before = f
	}
	os.Remove(unfinishedPart(full.Name)) // usually does not exist
	for _, path := range slices.Backward(append([]string{full.Name}, parts...)) {
		if err := os.Remove(path); err != nil {
			return err
		}
		*deleted = append(*deleted, path)
	}
	return nil
}

// peek reads the header and the trailer of a file. It returns nil unless the file is a single backup file in
// the form in which it was written.
func peek(path string) *client.BackupFile {
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close()
	if files, err := client.ReadBackupFiles(path, file, info.Size()); err == nil && len(files) == 1 {
		return files[0]
	}
	return nil
}

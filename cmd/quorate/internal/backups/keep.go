package backups

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/client"
)

// prune deletes the store's full backups with their parts, but for the one that was just written
// and the newest others. A full backup needs no earlier file, so nothing that stays loses anything.
// The last backup of a history that the store has lost stays too.
//
// A file counts, and is deleted, only if it is a backup of this store and cluster under the very name
// that its contents give it.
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
		case f == nil || f.IsPart() || fullName(f) != filepath.Base(path) || f.Header.Store != newest.Store || f.Header.Cluster != newest.Backup.Header.Cluster:
			w.Warn("%s stays: it is damaged, or not a backup that --all wrote of this store in this cluster", path)
			continue
		case !f.Header.SameStore(store): // the last backup of a deleted store that had the name
			store, keep = &f.Header, keep-1
		case keep > 1:
			keep--
		case !w.superseded(ctx, f, newer):
			w.Warn("%s stays: it may have writes that later backups lack, as after a recovery; "+
				"delete it with its parts once you do not need them", path)
		default:
			old = append(old, f)
		}
		newer = path
	}
	for _, f := range old {
		if err := w.drop(f, &newest.Deleted); err != nil {
			return err
		}
	}
	return nil
}

// superseded reports whether the store, or else the next full backup, is known to continue the history
// with which the backup ends.
func (w *Writer) superseded(ctx context.Context, full *client.BackupFile, next string) bool {
	var r Reader
	defer r.Close()
	chain, err := r.Named(ctx, full.Name)
	if err != nil {
		return false
	}
	newer, err := r.read(ctx, next)
	if err != nil {
		return false
	}
	last := chain.Last()
	if last.Moment.Before(newer[0].Moment) && last.LostBy(newer[0].Applied, newer[0].History) {
		return false
	}
	end, _ := chain.HistoryAt(last.Summary.Position) // an error leaves a history unknown, here and below
	asking, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	inStore, _ := w.Client.Store(full.Header.Store).HistoryAt(asking, last.Summary.Position)
	if end.Same(inStore) { // which saves reading the next backup
		return true
	}
	inNewer, _ := newer.HistoryAt(last.Summary.Position)
	return end.Same(inNewer)
}

// drop deletes a full backup and its parts, the last one first: what an interruption leaves is a
// whole backup. Where one of the parts is in doubt, all stay, since it may need the others.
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
	os.Remove(unfinishedPart(full.Name)) // there is none, as a rule
	for _, path := range slices.Backward(append([]string{full.Name}, parts...)) {
		if err := os.Remove(path); err != nil {
			return err
		}
		*deleted = append(*deleted, path)
	}
	return nil
}

// peek returns what the ends of a file say; nil: it is not one backup file as it was written.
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

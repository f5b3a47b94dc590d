package backups

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/client"
)

// prune deletes the store's full backups with their parts, but for the one that was just written
// and the newest others. A full backup needs no earlier file, so nothing that stays loses anything.
//
// A file counts, and is deleted, only if it is a backup of this store and cluster under the very name
// that its contents give it.
func (w *Writer) prune(newest *Written, keep int) error {
	fulls, err := fullsIn(filepath.Dir(newest.File))
	if err != nil {
		return err
	}
	store := &newest.Backup.Header
	for _, path := range fulls {
		switch f := peek(path); {
		case path == newest.File:
		case f == nil || f.IsPart() || fullName(f) != filepath.Base(path) || f.Header.Store != newest.Store || f.Header.Cluster != newest.Backup.Header.Cluster:
			w.Warn("%s stays: it is damaged, or not a backup that --all wrote of this store in this cluster", path)
		case !f.Header.SameStore(store): // the last backup of a deleted store that had the name
			store, keep = &f.Header, keep-1
		case keep > 1:
			keep--
		default:
			if err := w.drop(f, &newest.Deleted); err != nil {
				return err
			}
		}
	}
	return nil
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

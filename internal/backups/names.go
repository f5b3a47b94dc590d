// Package backups keeps backups in files and folders.
//
// The parts of a backup FILE are stored next to it, as FILE.part-0001 and so on. A backup of all stores has a
// subfolder for each store, in which full backups are named after the time at which they were taken:
//
//	DIR/orders/20261223T020000.000Z.backup
//	DIR/orders/20261223T020000.000Z.backup.part-0001
//
// A file gets its final name once it is durable and has been read back completely. Names only help to find
// files. Their contents determine which files belong together and which may be deleted.
package backups

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/client"
)

const fullLayout = "20060102T150405.000Z.backup"

// fullName is the name of a full backup in its store's folder.
func fullName(f *client.BackupFile) string { return f.Moment.UTC().Format(fullLayout) }

// fullsIn returns the files in a store's folder that are named like full backups, newest first.
func fullsIn(dir string) (paths []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range slices.Backward(entries) {
		stem, part := splitName(e.Name())
		if _, err := time.Parse(fullLayout, stem); err == nil && part == 0 && !e.IsDir() {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths, err
}

// FullTime returns the time of the full backup that a file in a store's folder belongs to, judging by its name.
func FullTime(name string) (_ time.Time, ok bool) {
	stem, _ := splitName(name)
	at, err := time.Parse(fullLayout, stem)
	return at, err == nil
}

var nameForm = regexp.MustCompile(`(?s)^(.*?)(?:\.part-(\d{4,9}))?(?:\.gz|\.zst|\.bz2)?$`)

// splitName returns the name of the full backup, and the number of the part or 0. It ignores the suffix of a
// file that was compressed after it was written.
func splitName(path string) (stem string, part int) {
	m := nameForm.FindStringSubmatch(path)
	part, _ = strconv.Atoi(m[2])
	return m[1], part
}

func partOf(path string) int {
	_, part := splitName(path)
	return part
}

func partName(path string, part int) string {
	stem, _ := splitName(path)
	return fmt.Sprintf("%s.part-%04d", stem, part)
}

// siblings returns, in order, the files that belong to the same backup as path, judging by their names.
func siblings(path string) (paths []string, err error) {
	dir, name := filepath.Split(path)
	stem, _ := splitName(name)
	entries, err := os.ReadDir(cmp.Or(dir, "."))
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), stem) {
			continue
		}
		if other, _ := splitName(e.Name()); other == stem {
			paths = append(paths, dir+e.Name())
		}
	}
	slices.SortStableFunc(paths, func(a, b string) int { return cmp.Compare(partOf(a), partOf(b)) })
	return paths, err
}

// Parts returns the files that are named as parts of the full backup, in their order.
func Parts(path string) ([]string, error) {
	paths, err := siblings(path)
	if errors.Is(err, fs.ErrPermission) { // the folder may be accessible but not listable
		if _, missing := os.Lstat(partName(path, 1)); missing != nil {
			return nil, nil
		}
	}
	return slices.DeleteFunc(paths, func(p string) bool { return partOf(p) == 0 }), err
}

package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const checksums = "SHA256SUMS"

// writeDist writes the files and their checksums. It removes the folder's previous release, so that a pattern
// such as *.deb finds one version. Other files stay.
func writeDist(dir string, files []file) error {
	earlier, err := os.ReadFile(filepath.Join(dir, checksums))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for line := range strings.Lines(string(earlier)) {
		_, name, _ := strings.Cut(strings.TrimSpace(line), "  ")
		if name != filepath.Base(name) {
			continue
		}
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	slices.SortFunc(files, func(a, b file) int { return strings.Compare(a.name, b.name) })
	var sums []byte
	for _, f := range files {
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(f.content), f.name)
	}
	// Write the list of checksums first, so that it names every file that an interrupted run leaves behind.
	return writeFiles(dir, slices.Insert(files, 0, plain(checksums, sums)))
}

package testcluster

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The commits of the releases that tests build. Data of all releases is in internal/test/e2e/testdata.
const (
	// LastRelease is 0.4.0. Its nodes work beside those of the present build.
	LastRelease = "b74e3a06b19a8c6baac9b477e048efc9a10f8fce"
	// Release030 is 0.3.0. Its clients and its data work with the present build, and its nodes do not.
	Release030 = "1969993e01ab7d23a5e4a8b33cb6bbdd5d3fb680"
	// OldRelease is 0.2.0. As with Release030, its clients and its data work with the present build, and
	// its nodes do not.
	OldRelease = "f78ee51b7adc9ea11a9dfb60c7ee9d7d8eeb6a04"
)

// Released builds the program of a commit from the git history, with the same Go settings as all other
// builds, and returns its path. The program is kept in .tools, where make clean removes it. The test is
// skipped when the history or the Go version does not allow that.
func Released(t testing.TB, commit string) string {
	t.Helper()
	root, err := git("rev-parse", "--show-toplevel")
	if err != nil {
		t.Skipf("NOT RUN: the earlier build comes from the git history, and this is no git checkout: %v", err)
	}
	binary := filepath.Join(root, ".tools", "quorate-"+commit)
	if _, err := os.Stat(binary); err == nil {
		return binary
	} else if !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	if _, err := git("cat-file", "-e", commit+"^{commit}"); err != nil {
		t.Skipf("NOT RUN: this clone has no commit %.7s to build; git fetch --unshallow gets it", commit)
	}
	sources := t.TempDir()
	archive := filepath.Join(t.TempDir(), "sources.tar")
	if _, err := git("-C", root, "archive", "--output", archive, commit); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("tar", "-xf", archive, "-C", sources).CombinedOutput(); err != nil {
		t.Fatalf("tar: %v\n%s", err, out)
	}
	building := binary + "." + rand.Text() // other tests may be building the same commit
	build := GoBuild("-o", building, "./cmd/quorate")
	build.Dir = sources
	if out, err := build.CombinedOutput(); err != nil {
		if bytes.Contains(out, []byte("GOTOOLCHAIN=local")) {
			t.Skipf("NOT RUN: commit %.7s wants another version of Go:\n%s", commit, out)
		}
		t.Fatalf("build commit %.7s: %v\n%s", commit, err, out)
	}
	if err := os.Rename(building, binary); err != nil {
		t.Fatal(err)
	}
	return binary
}

// git runs git in the working directory and returns what it prints.
func git(args ...string) (string, error) {
	out, err := exec.Command("git", args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("git %s: %s", args[0], bytes.TrimSpace(exit.Stderr))
	}
	return strings.TrimSpace(string(out)), err
}

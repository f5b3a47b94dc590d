package backups

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestTarget: only Force replaces a file, even a file that was created during the backup, and no work is lost.
func TestTarget(t *testing.T) {
	for _, row := range []struct{ there, force bool }{{false, false}, {true, false}, {true, true}} {
		tmp := filepath.Join(t.TempDir(), "tmp")
		to, refused := Target{tmp + ".backup", row.force}, row.there && !row.force
		check(os.WriteFile(tmp, []byte("backup"), 0o600))
		if row.there {
			check(os.WriteFile(to.Path, []byte("other"), 0o600))
		}
		before, meanwhile := to.Check(), to.place(tmp)
		_, gone := os.Stat(tmp)
		got := []bool{
			before != nil, meanwhile != nil,
			strings.Contains(fmt.Sprint(meanwhile), "the backup is complete, and is in "+tmp), gone == nil,
			string(must(os.ReadFile(to.Path))) == "other",
		}
		if slices.Contains(got, !refused) {
			t.Errorf("%+v: %v, %v, %v", row, before, meanwhile, got)
		}
	}
}

// A backup removes the file of a killed writer. It keeps the file of a running writer, and a complete file.
func TestAbandonedFilesAreRemoved(t *testing.T) {
	s := newSite(t, "a")
	s.add("a", 1, 10)
	path := func(name string) string { return filepath.Join(s.dir, "."+name+temporary) }
	must(s.Full(t.Context(), "a", Target{Path: path("whole")}))
	check(os.WriteFile(path("killed"), noise(10), 0o600))
	check(os.WriteFile(path("running"), noise(10), 0o600))
	defer must(s.acquire(t.Context(), path("running"), os.O_RDONLY))()
	must(s.Full(t.Context(), "a", Target{Path: filepath.Join(s.dir, "a.backup")}))
	for name, stays := range map[string]bool{"whole": true, "running": true, "killed": false} {
		if _, err := os.Stat(path(name)); (err == nil) != stays {
			t.Errorf("%s: %v", name, err)
		}
	}
}

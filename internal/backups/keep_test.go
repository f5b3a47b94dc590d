package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/backups/rewind"
)

func TestKeep(t *testing.T) {
	s, ctx := newSite(t, "a", "b"), t.Context()
	elsewhere := newSite(t, "a")
	elsewhere.dir = s.dir
	stay, goes := []string{must(elsewhere.all(ctx, Run{}))[0].File}, []string(nil)
	var last []*Written
	for i := range 4 {
		last = must(s.all(ctx, Run{}))
		s.add("a", 1, 1)
		files := []string{last[0].File, must(s.all(ctx, Run{Continue: true}))[0].File}
		if i == 1 || i == 2 {
			goes = append(goes, files...)
		} else {
			stay = append(stay, files...)
		}
	}
	ours := must(os.ReadFile(goes[0]))
	for name, content := range map[string][]byte{
		"notes.txt": nil, "20010101T000000.000Z.backup": []byte("no backup"),
		"20020101T000000.000Z.backup": ours, "copy.backup": ours, filepath.Base(goes[0]) + ".gz": ours,
		filepath.Base(last[1].File): must(os.ReadFile(last[1].File)), filepath.Base(partName(stay[1], 2)): nil,
	} {
		if path := filepath.Join(s.dir, "a", name); path != last[0].File {
			stay = append(stay, path)
			check(os.WriteFile(path, content, 0o600))
		}
	}
	// as if a writer had died before removing this name.
	check(os.Link(last[0].File, filepath.Join(s.dir, "a", unfinished)))
	check(os.Mkdir(filepath.Join(s.dir, "b", unfinished), 0o700)) // makes the backup of store b fail
	written, err := s.all(ctx, Run{Keep: 2})
	if len(written) != 1 || fmt.Sprint(err) != "1 of 2 stores failed" ||
		len(must(fullsIn(filepath.Join(s.dir, "b")))) != 4 {
		t.Fatalf("%+v, %v", written, err)
	}
	slices.Reverse(goes)
	want := slices.Sorted(slices.Values(append(stay, written[0].File)))
	if got := must(filepath.Glob(filepath.Join(s.dir, "a", "*"))); !slices.Equal(got, want) ||
		!slices.Equal(written[0].Deleted, goes) {
		t.Errorf("there are\n%q, want\n%q; deleted %q", got, want, written[0].Deleted)
	}
	must(s.open(last[0].File))
}

func TestANameThatIsUsedAgain(t *testing.T) {
	s, ctx := newSite(t, "a"), t.Context()
	s.add("a", 1, 1)
	earlier := must(s.all(ctx, Run{Keep: 1}))[0]
	must(s.Client.DeleteStore(ctx, "a", api.ConfigDeleteRequest{}))
	between := time.Now()
	must(s.Client.CreateStore(ctx, "a", api.ConfigPutRequest{}))
	s.add("a", 1, 1)
	must(s.all(ctx, Run{Keep: 1}))
	later := must(s.all(ctx, Run{Keep: 1}))[0]
	if got := must(fullsIn(filepath.Join(s.dir, "a"))); !slices.Equal(got, []string{later.File, earlier.File}) {
		t.Errorf("there are %q", got)
	}
	var r Reader
	defer r.Close()
	if _, err := r.InFolder(ctx, s.dir, "a", &rewind.Point{Time: between}); !errors.As(err, new(UsageError)) {
		t.Errorf("a time between the two stores: %v", err)
	}
}

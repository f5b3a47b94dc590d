package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/rewind"
	"github.com/quorate/quorate/quoratetest"
)

// machine is a site with one node, whose disk can be rolled back to a snapshot.
type machine struct {
	*site
	cluster *quoratetest.Cluster
	data    string
}

func newMachine(t *testing.T, stores ...string) *machine {
	c, dir := quoratetest.StartCluster(t, 1, quoratetest.WithStores(stores...)), t.TempDir()
	data := must(filepath.Glob(filepath.Join(dir, "..", "*", "n1")))[0] // in another TempDir of the test
	return &machine{
		&site{Client: c.Client(), Timeout: time.Minute, Warn: t.Logf, t: t, dir: dir}, c, data,
	}
}

// snapshot copies the disk. The function that it returns puts the copy back.
func (m *machine) snapshot() (restore func()) {
	saved := m.t.TempDir()
	m.cluster.Kill("n1")
	check(os.CopyFS(saved, os.DirFS(m.data)))
	m.cluster.Restart("n1")
	return func() {
		m.cluster.Kill("n1")
		check(errors.Join(os.RemoveAll(m.data), os.CopyFS(m.data, os.DirFS(saved))))
		m.cluster.Restart("n1")
	}
}

func (s *site) delete(store, stream string) {
	must(s.Client.Store(store).DeleteStream(s.t.Context(), stream, api.DeleteStreamRequest{}))
}

func (s *site) truncate(store, stream string, before uint64) {
	must(s.Client.Store(store).TruncateStream(s.t.Context(), stream, api.TruncateStreamRequest{Before: before}))
}

// chosen returns the end positions of the files that a restore of store a to the point uses.
func (s *site) chosen(point rewind.Point) string { return s.chosenOf("a", point) }

func (s *site) chosenOf(store string, point rewind.Point) string {
	var r Reader
	defer r.Close()
	b, err := r.Open(s.t.Context(), store, []string{s.dir}, &point)
	if err == nil {
		_, _, err = rewind.To(b, point)
	}
	if err != nil {
		return err.Error()
	}
	var ends []uint64
	for _, f := range b.Files {
		ends = append(ends, f.Summary.Position)
	}
	return fmt.Sprint(ends)
}

func TestABackupThatLacksWhatIsBackIsNotContinued(t *testing.T) {
	m, ctx := newMachine(t, "deleted", "truncated", "erased", "other-erased", "deleted-again",
		"erased-since"), t.Context()
	stores := must(m.stores(ctx))
	for _, r := range stores {
		for _, stream := range []string{"p", "p", "p", "q"} {
			m.register(r.Store, stream)
		}
	}
	m.truncate("truncated", "p", 1)
	restore := m.snapshot()
	for _, store := range []string{"deleted", "deleted-again", "erased-since"} {
		m.delete(store, "p")
	}
	m.truncate("truncated", "p", 2)
	m.erase("erased", "p")
	m.erase("other-erased", "p")
	fulls := must(m.all(ctx, Run{}))
	restore()
	m.erase("other-erased", "q")
	m.delete("deleted-again", "p")
	m.erase("erased-since", "p")
	for _, r := range stores {
		m.add(r.Store, 10, 1) // advance the store past the Raft index of the backup
	}
	continues := func(store string) bool { return store == "deleted-again" || store == "erased-since" }
	for _, full := range fulls {
		if continues(full.Store) {
			continue
		}
		if _, err := m.Continue(ctx, full.File); !errors.Is(err, client.ErrBackupDiverged) {
			t.Errorf("%s is continued: %v", full.Store, err)
		}
	}
	for _, w := range must(m.all(ctx, Run{Continue: true})) {
		if (w.Part > 0) != continues(w.Store) {
			t.Errorf("%s has got part %d", w.Store, w.Part)
		}
	}
}

func TestAResumedBackupHasWhatIsNoLongerErased(t *testing.T) {
	m := newMachine(t, "a")
	m.register("a", "person")
	m.add("a", 3, pageful)
	m.register("a", "other")
	m.erase("a", "other") // the store's first erasure changes the format of its backups
	restore := m.snapshot()
	m.erase("a", "person")
	m.interrupt(Run{}, 2)
	restore()
	if w := must(m.all(t.Context(), Run{}))[0]; !m.holds("person", w.File) {
		t.Error("the backup lacks a stream that the store has")
	}
}

func TestALostBackupStaysUntilItIsDeleted(t *testing.T) {
	m, ctx := newMachine(t, "a"), t.Context()
	m.add("a", 1, 1)
	restore := m.snapshot()
	for count := range uint64(5) {
		must(m.Client.Store("a").SetStreamMetadata(ctx, "x", api.StreamMetadataRequest{MaxCount: 100 + count}))
	}
	lost := must(m.all(ctx, Run{}))[0].File
	restore()
	for night := range 3 {
		newest := must(m.all(ctx, Run{Keep: 1}))[0].File
		if got := must(fullsIn(filepath.Dir(lost))); !slices.Equal(got, []string{newest, lost}) {
			t.Fatalf("after night %d there are %q", night, got)
		}
		m.add("a", 10, 1)
	}
	check(os.Remove(lost))
	must(m.all(ctx, Run{Keep: 1}))
	if left := must(os.ReadDir(filepath.Dir(lost))); len(left) != 1 {
		t.Errorf("there are %v", left)
	}
}

func TestPointsInAFolderWithTwoHistories(t *testing.T) {
	m, ctx := newMachine(t, "a"), t.Context()
	grow := func(events int, run Run) {
		m.add("a", events, 1)
		must(m.all(ctx, run))
	}
	grow(2, Run{})
	grow(1, Run{Continue: true})
	restore := m.snapshot()
	grow(1, Run{Continue: true}) // the lost files end at 4, 5 and 6
	grow(1, Run{Continue: true})
	grow(1, Run{})
	beforeRecovery := time.Now()
	restore()
	m.add("a", 2, 1)
	afterRecovery := time.Now()
	grow(3, Run{Continue: true})
	for point, want := range map[rewind.Point]string{
		{Position: 3}: "[2 3]", {Position: 4}: "[2 3 8]", {Position: 6}: "[2 3 8]", {Position: 7}: "[2 3 8]",
		{Time: beforeRecovery}: "[6]", {Time: afterRecovery}: "[2 3 8]",
	} {
		if got := m.chosen(point); got != want {
			t.Errorf("%+v: files that end at %s, want %s", point, got, want)
		}
	}
}

func TestAPositionLeavesOutAFileThatLacksWhatIsBack(t *testing.T) {
	m, ctx := newMachine(t, "a"), t.Context()
	m.add("a", 1, 1)
	must(m.all(ctx, Run{}))
	m.register("a", "kept")
	m.register("a", "person")
	restore := m.snapshot()
	m.erase("a", "person")
	must(m.all(ctx, Run{Continue: true}))
	restore()
	m.add("a", 5, 1)
	must(m.all(ctx, Run{Continue: true}))
	for position, want := range map[uint64]string{2: "[1 8]", 3: "[1 8]", 5: "[1 8]"} {
		if got := m.chosen(rewind.Point{Position: position}); got != want {
			t.Errorf("position %d: files that end at %s, want %s", position, got, want)
		}
	}
}

func TestAFileWithLostKeysCountsOnlyForEventsThatNoOtherHas(t *testing.T) {
	m, ctx := newMachine(t, "complete", "deleted"), t.Context()
	stores := []string{"complete", "deleted"}
	for _, store := range stores {
		m.add(store, 1, 1)
	}
	must(m.all(ctx, Run{}))
	for _, store := range stores {
		m.register(store, "p")
		m.register(store, "q")
	}
	restore := m.snapshot()
	for _, store := range stores {
		for count := range uint64(9) {
			must(m.Client.Store(store).SetStreamMetadata(ctx, "x", api.StreamMetadataRequest{MaxCount: 100 + count}))
		}
	}
	must(m.all(ctx, Run{Continue: true}))
	restore()
	m.erase("deleted", "p")
	for _, store := range stores {
		m.add(store, 1, 1)
	}
	must(m.all(ctx, Run{Continue: true}))
	for store, want := range map[string]string{"complete": "[1 4]", "deleted": "[1 3]"} {
		if got := m.chosenOf(store, rewind.Point{Position: 2}); got != want {
			t.Errorf("%s: files that end at %s, want %s", store, got, want)
		}
	}
}

func TestABackupThatIsDatedLaterIsNamed(t *testing.T) {
	s, warned := newSite(t, "a"), ""
	s.Warn = func(format string, args ...any) { warned += fmt.Sprintf(format, args...) }
	first := must(s.all(t.Context(), Run{}))[0].File
	ahead := filepath.Join(filepath.Dir(first), time.Now().UTC().Add(time.Hour).Format(fullLayout))
	check(os.Rename(first, ahead))
	must(s.all(t.Context(), Run{}))
	if !strings.HasPrefix(warned, ahead+" is dated after") {
		t.Errorf("the warnings are %q", warned)
	}
}

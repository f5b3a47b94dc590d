package backups

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/rewind"
)

func TestAShortFileIsNamedAsSuch(t *testing.T) {
	for start, want := range map[string]string{
		"": "it is empty", `QUORATE-BACKUP {"format":1,`: "truncated", "a,b\n": "does not begin with",
	} {
		r := Reader{Stdin: strings.NewReader(start)}
		if _, err := r.Named(t.Context(), "-"); !errors.Is(err, client.ErrNotBackup) ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", start, err)
		}
	}
}

func TestInFolder(t *testing.T) {
	s := newSite(t, "a")
	for i := range 6 { // full backups at 2, 6 and 10, each with a part
		s.add("a", 2, 1)
		must(s.all(t.Context(), Run{Continue: i%2 == 1}))
	}
	for point, want := range map[*rewind.Point][]uint64{
		nil: {10, 12}, {Position: 1}: {2}, {Position: 3}: {2, 4}, {Position: 5}: {2, 4, 6}, {Position: 11}: {10, 12},
	} {
		var r Reader
		var got []uint64
		for _, f := range must(r.InFolder(t.Context(), s.dir, "a", point)) {
			got = append(got, f.Summary.Position)
		}
		r.Close()
		if !slices.Equal(got, want) {
			t.Errorf("%+v: files that end at %v, want %v", point, got, want)
		}
	}
}

func TestDamagedFilesInAFolder(t *testing.T) {
	s, ctx := newSite(t, "a"), t.Context()
	s.register("a", "person")
	paths := make(map[uint64]string)
	for i := range 9 { // full backups at 2, 8 and 14, each with two parts
		s.add("a", min(i+1, 2), 300)
		if i == 4 {
			s.erase("a", "person")
		}
		w := must(s.all(ctx, Run{Continue: i%3 > 0}))[0]
		paths[w.Position] = w.File
	}
	damages := map[string]func([]byte) []byte{
		"cut":     func(b []byte) []byte { return b[:200] },
		"flipped": func(b []byte) []byte { b[bytes.IndexByte(b, '\n')+100] ^= 1; return b },
		"packed":  func(b []byte) []byte { return gzipped(b)[:200] },
	}
	for _, row := range []struct {
		damaged []uint64
		point   uint64 // 0 for the newest backup
		want    string // where the chosen files end; empty if it fails
		erased  int
	}{
		{[]uint64{14}, 3, "[2 4 6]", 1},
		{[]uint64{8, 14}, 3, "[2 4 6]", 0},
		{[]uint64{6, 16}, 3, "[2 4]", 1},
		{[]uint64{8}, 7, "[2 4 6 14]", 1},
		{[]uint64{4}, 3, "[2 8]", 1},
		{[]uint64{2}, 3, "", 0},
		{[]uint64{14}, 15, "", 0},
		{[]uint64{14}, 0, "", 0},
	} {
		for name, damage := range damages {
			sound := make(map[string][]byte)
			for _, at := range row.damaged {
				sound[paths[at]] = must(os.ReadFile(paths[at]))
				check(os.WriteFile(paths[at], damage(slices.Clone(sound[paths[at]])), 0o600))
			}
			var r Reader
			var point *rewind.Point
			if row.point > 0 {
				point = &rewind.Point{Position: row.point}
			}
			got, erased := "", 0
			b, err := r.Open(ctx, "a", []string{s.dir}, point)
			if err == nil {
				var ends []uint64
				for _, f := range b.Files {
					ends = append(ends, f.Summary.Position)
				}
				got, erased = fmt.Sprint(ends), len(must(r.LaterErasures(ctx, s.dir, "a", &b.Header)))
			}
			r.Close()
			if got != row.want || erased < row.erased {
				t.Errorf("%+v, %s: files that end at %s, %d erasures, %v", row, name, got, erased, err)
			}
			for path, raw := range sound {
				check(os.WriteFile(path, raw, 0o600))
			}
		}
	}
	check(os.WriteFile(paths[14], damages["packed"](must(os.ReadFile(paths[14]))), 0o600))
	if written := must(s.all(ctx, Run{Continue: true}))[0]; written.Part != 0 {
		t.Errorf("after a damaged backup, --continue has written %+v", written)
	}
}

func TestAFolderKnowsTheErasuresOfAStoreWhoseNameIsUsedAgain(t *testing.T) {
	s, ctx := newSite(t, "a"), t.Context()
	s.register("a", "person")
	first := must(s.all(ctx, Run{}))[0]
	s.erase("a", "person")
	must(s.all(ctx, Run{}))
	must(s.Client.DeleteStore(ctx, "a", api.ConfigDeleteRequest{}))
	must(s.Client.CreateStore(ctx, "a", api.ConfigPutRequest{}))
	must(s.all(ctx, Run{}))
	var r Reader
	defer r.Close()
	if got := must(r.LaterErasures(ctx, s.dir, "a", &first.Backup.Header)); len(got) != 1 {
		t.Errorf("got %+v", got)
	}
}

func gzipped(plain []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	must(w.Write(plain))
	check(w.Close())
	return b.Bytes()
}

func TestWhatIsNoBackupIsRefusedByItsStart(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing")) // no temporary file can be created
	for _, start := range []string{"", "QUORATE-BACKUP "} {
		packed := gzipped(append([]byte(start), make([]byte, 1<<20)...))
		path := filepath.Join(os.Getenv("TMPDIR"), "..", "wrong.gz")
		check(os.WriteFile(path, packed, 0o600))
		for _, name := range []string{path, "-"} {
			r := Reader{Stdin: bytes.NewReader(packed)}
			if _, err := r.Named(t.Context(), name); !errors.Is(err, client.ErrNotBackup) {
				t.Errorf("%s, which begins with %q: %v", name, start, err)
			}
		}
	}
}

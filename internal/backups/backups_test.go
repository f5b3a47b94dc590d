package backups

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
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

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// site is a cluster, and a folder for its backups.
type site struct {
	Writer
	t   *testing.T
	dir string

	reported []string // stores
}

func newSite(t *testing.T, stores ...string) *site {
	return &site{Writer{Client: quoratetest.Start(t, quoratetest.WithStores(stores...)), Timeout: time.Minute, Warn: t.Logf}, t, t.TempDir(), nil}
}

func noise(size int) []byte {
	b := make([]byte, size)
	rand.Read(b)
	return b
}

// pageful is the size of an event that has a page for itself.
const pageful = 330 << 10

func (s *site) add(store string, n, size int) {
	for range n {
		must(s.Client.Store(store).Append(s.t.Context(), "x", []api.NewEvent{{Type: "T", DataBase64: noise(size)}}, client.Any))
	}
}

func (s *site) all(ctx context.Context, run Run) (all []*Written, err error) {
	run.Dir, run.Done = s.dir, func(_ string, w *Written, _ error) {
		if w != nil {
			all = append(all, w)
		}
	}
	run.Report = func(store string, _ *client.BackupFile) bool {
		s.reported = append(s.reported, store)
		return true
	}
	_, err = s.All(ctx, run)
	return all, err
}

func (s *site) open(paths ...string) (*client.Backup, error) {
	var r Reader
	s.t.Cleanup(r.Close)
	chain, err := r.Named(s.t.Context(), paths...)
	if err != nil {
		return nil, err
	}
	return chain.Open()
}

// wantHeld compares a summary with that of a new full backup.
func (s *site) wantHeld(store string, got client.BackupSummary) {
	s.t.Helper()
	want := *must(s.Client.Store(store).Backup(s.t.Context(), new(bytes.Buffer), client.BackupOptions{}))
	if want.Time = got.Time; got != want {
		s.t.Errorf("the files hold %+v, and store %s has %+v", got, store, want)
	}
}

func TestParts(t *testing.T) {
	s, ctx := newSite(t, "a"), t.Context()
	file, a := filepath.Join(s.dir, "a [1].backup"), s.Client.Store("a")
	s.add("a", 8, 2000)
	for version := range uint64(3) {
		must(a.PutSnapshot(ctx, "x", api.SnapshotPutRequest{Version: 2 * version, DataBase64: noise(pageful)}))
	}
	part := must(s.Full(ctx, "a", Target{Path: file}))
	for i, version := range []uint64{1, 2, 7, 0} { // keys come, change and go at both ends and between
		s.add("a", i, 10)
		must(a.PutSnapshot(ctx, "x", api.SnapshotPutRequest{Version: version, DataBase64: noise(10)}))
		must(a.DeleteSnapshots(ctx, "x", api.SnapshotDeleteRequest{Version: &[]uint64{5, 0, 1, 7}[i]}))
		part = must(s.Continue(ctx, part.File))
		if size := must(os.Stat(part.File)).Size(); size > 2000 || part.Part != i+1 || part.NewEvents != uint64(i) {
			t.Errorf("%+v has %d bytes", part, size)
		}
	}
	b := must(s.open(partName(file, 2), file))
	check(s.Client.Restore(ctx, "copy", b, client.RestoreOptions{}))
	s.wantHeld("a", b.Summary)
	s.wantHeld("copy", b.Summary)
	if err := (Target{file, true}).Check(); err == nil {
		t.Error("a backup with parts may be replaced")
	}

	check(os.Remove(partName(file, 3)))
	_, restoring := s.open(file)
	if _, continuing := s.Continue(ctx, file); !errors.Is(restoring, client.ErrNotBackup) || !errors.Is(continuing, client.ErrNotBackup) {
		t.Errorf("with a part missing: %v, and %v", restoring, continuing)
	}
	if got := must(s.open(partName(file, 2))).Summary.Position; got != 9 {
		t.Errorf("the parts before the gap end at %d", got)
	}
	check(os.Remove(partName(file, 4)))
	must(s.Client.DeleteStore(ctx, "a", api.ConfigDeleteRequest{}))
	must(s.Client.CreateStore(ctx, "a", api.ConfigPutRequest{}))
	if _, err := s.Continue(ctx, file); !errors.Is(err, client.ErrBackupDiverged) {
		t.Errorf("with a store that was recreated: %v", err)
	}
}

// A part of a damaged backup could never be restored, yet would count as the store's last good backup.
func TestADamagedBackupIsNotContinued(t *testing.T) {
	s, ctx := newSite(t, "a"), t.Context()
	for i, row := range []struct {
		parts, damaged int
		advice         string // of a restore
	}{{0, 0, ""}, {2, 0, ""}, {2, 1, "move the parts away"}, {2, 2, ".part-0001 to restore up to that part"}} {
		files := []string{filepath.Join(s.dir, fmt.Sprint(i))}
		s.add("a", 1, 20_000)
		must(s.Full(ctx, "a", Target{Path: files[0]}))
		for range row.parts {
			s.add("a", 1, 20_000)
			files = append(files, must(s.Continue(ctx, files[0])).File)
		}
		raw := must(os.ReadFile(files[row.damaged]))
		raw[len(raw)/2] ^= 1
		check(os.WriteFile(files[row.damaged], raw, 0o600))
		_, err := s.Continue(ctx, files[0])
		if bad, _ := errors.AsType[*client.BackupFileError](err); bad == nil || bad.Name != files[row.damaged] || !strings.Contains(err.Error(), "make a full backup") {
			t.Errorf("%+v: %v", row, err)
		}
		if parts := must(Parts(files[0])); len(parts) != row.parts {
			t.Errorf("%+v: the parts are %v", row, parts)
		}
		var r Reader
		if _, err := r.Open(ctx, "a", files[:1], nil); !errors.Is(err, client.ErrNotBackup) || !strings.Contains(err.Error(), row.advice) {
			t.Errorf("%+v: a restore says %v", row, err)
		}
		r.Close()
	}
}

func TestContinueRereadsOnlyWhatMayHaveChanged(t *testing.T) {
	for want, minutes := range [][]int{{4, 2, 3}, {1, 3, 3}, {1, 2, 3}} {
		var chain client.BackupChain
		for _, minute := range minutes {
			path := filepath.Join(t.TempDir(), "file")
			check(os.WriteFile(path, nil, 0o600))
			check(os.Chtimes(path, time.Time{}, time.Date(2026, 1, 1, 0, minute, 0, 0, time.UTC)))
			chain = append(chain, &client.BackupFile{Name: path})
		}
		if got := firstUnchecked(chain); got != want {
			t.Errorf("modified in minutes %v: got %d, want %d", minutes, got, want)
		}
	}
}

func TestAShortFileIsNamedAsSuch(t *testing.T) {
	for start, want := range map[string]string{"": "it is empty", `QUORATE-BACKUP {"format":1,`: "truncated", "a,b\n": "does not begin with"} {
		r := Reader{Stdin: strings.NewReader(start)}
		if _, err := r.Named(t.Context(), "-"); !errors.Is(err, client.ErrNotBackup) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", start, err)
		}
	}
}

func TestDamagedPart(t *testing.T) {
	s := newSite(t, "a")
	full := must(os.ReadFile(must(s.all(t.Context(), Run{}))[0].File))
	s.add("a", 1, 10)
	raw := append(full, must(os.ReadFile(must(s.all(t.Context(), Run{Continue: true}))[0].File))...)
	open := func(raw []byte) error {
		_, err := client.OpenBackup(bytes.NewReader(raw), int64(len(raw)))
		return err
	}
	check(open(raw))
	for i := len(full) + 1; i < len(raw); i++ {
		if raw[i] ^= 1; open(raw) == nil || open(raw[:i]) == nil {
			t.Errorf("it opens with byte %d changed, or cut there", i)
		}
		raw[i] ^= 1
	}
	if err := open(bytes.Replace(full, []byte(`"format":1`), []byte(`"format":3`), 1)); !strings.Contains(fmt.Sprint(err), "newer") {
		t.Errorf("a later format: %v", err)
	}
}

func TestInterrupted(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	s.add("b", 4, pageful)
	tmp := filepath.Join(s.dir, "b", unfinished)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var left []byte
	s.Progress = func(p client.BackupProgress) {
		if p.Events == 3 {
			left = must(os.ReadFile(tmp))
			interrupt()
		}
	}
	if _, err := s.all(ctx, Run{}); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	must(os.Stat(tmp))
	flipped := slices.Clone(left)
	flipped[len(left)-100] ^= 1
	for _, row := range []struct {
		name string
		left []byte
		want string // the events that are fetched, and the stores with their parts
	}{
		{"whole pages", left, "4 b0 c0 a1 "},
		{"the checksum is cut", left[:len(left)-1], "3 4 a0 b0 c0 "},
		{"a page is damaged", flipped, "3 4 a0 b0 c0 "},
		{"half a header", left[:20], "1 2 3 4 a0 b0 c0 "},
	} {
		check(os.WriteFile(tmp, row.left, 0o600))
		got := ""
		s.Progress = func(p client.BackupProgress) { got += fmt.Sprint(p.Events, " ") }
		for _, w := range must(s.all(t.Context(), Run{})) {
			got += fmt.Sprint(w.Store, w.Part, " ")
			s.wantHeld(w.Store, w.BackupSummary)
		}
		if got != row.want {
			t.Errorf("%s: got %q, want %q", row.name, got, row.want)
		}
	}
}

// holds reports whether an event of the files names the stream.
func (s *site) holds(stream string, paths ...string) bool {
	for _, path := range paths {
		var r Reader
		defer r.Close()
		for e, err := range must(r.read(s.t.Context(), path)).Events() {
			if check(err); e.Stream == stream {
				return true
			}
		}
	}
	return false
}

func (s *site) register(store, stream string) {
	must(s.Client.Store(store).Append(s.t.Context(), stream, []api.NewEvent{{Type: "Registered"}}, client.Any))
}

func (s *site) erase(store, stream string) {
	must(s.Client.Store(store).EraseStream(s.t.Context(), stream, api.EraseRequest{}))
}

// interrupt begins a run, and ends it when a file has reached the position.
func (s *site) interrupt(run Run, position uint64) {
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	s.Progress = func(p client.BackupProgress) {
		if p.Events >= position {
			cancel()
		}
	}
	if _, err := s.all(ctx, run); !errors.Is(err, context.Canceled) {
		s.t.Fatalf("the run was not interrupted: %v", err)
	}
	s.Progress = nil
}

func TestAResumedBackupLeavesOutWhatWasErasedMeanwhile(t *testing.T) {
	s := newSite(t, "a")
	for i, run := range []Run{{}, {}, {Continue: true}} { // the first erasure changes the format
		person, start := fmt.Sprint("person-", i), uint64(5*i)
		s.add("a", 2, pageful)
		s.register("a", person)
		s.add("a", 2, pageful)
		s.interrupt(run, start+4)
		s.erase("a", person)
		var fetched []uint64
		s.Progress = func(p client.BackupProgress) { fetched = append(fetched, p.Events) }
		written := must(s.all(t.Context(), run))[0]
		if s.holds(person, written.File) || written.Backup.Header.Format != 2 || written.Backup.IsPart() != run.Continue {
			t.Errorf("run %d has written %+v; it has the person: %t", i, written.Backup, s.holds(person, written.File))
		}
		if i > 0 && fetched[0] != start+3 {
			t.Errorf("run %d has fetched pages up to %v, want the person's page first", i, fetched)
		}
		s.wantHeld("a", must(s.open(written.File)).Summary)
	}
}

func TestAResumedRunReplacesABackupFromBeforeAnErasure(t *testing.T) {
	s := newSite(t, "a", "b")
	s.register("a", "person")
	s.add("b", 3, pageful)
	s.interrupt(Run{Keep: 1}, 2)
	s.erase("a", "person")
	must(s.all(t.Context(), Run{Keep: 1}))
	if files := must(filepath.Glob(filepath.Join(s.dir, "a", "*"))); len(files) != 1 || s.holds("person", files...) {
		t.Errorf("there are %q, want one backup without the person", files)
	}
}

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
		"notes.txt": nil, "20010101T000000.000Z.backup": []byte("no backup"), "20020101T000000.000Z.backup": ours, "copy.backup": ours,
		filepath.Base(goes[0]) + ".gz": ours, filepath.Base(last[1].File): must(os.ReadFile(last[1].File)), filepath.Base(partName(stay[1], 2)): nil,
	} {
		if path := filepath.Join(s.dir, "a", name); path != last[0].File {
			stay = append(stay, path)
			check(os.WriteFile(path, content, 0o600))
		}
	}
	check(os.Link(last[0].File, filepath.Join(s.dir, "a", unfinished))) // its writer died before it took this name away
	check(os.Mkdir(filepath.Join(s.dir, "b", unfinished), 0o700))       // so b fails
	written, err := s.all(ctx, Run{Keep: 2})
	if len(written) != 1 || fmt.Sprint(err) != "1 of 2 stores failed" || len(must(fullsIn(filepath.Join(s.dir, "b")))) != 4 {
		t.Fatalf("%+v, %v", written, err)
	}
	slices.Reverse(goes)
	want := slices.Sorted(slices.Values(append(stay, written[0].File)))
	if got := must(filepath.Glob(filepath.Join(s.dir, "a", "*"))); !slices.Equal(got, want) || !slices.Equal(written[0].Deleted, goes) {
		t.Errorf("there are\n%q, want\n%q; deleted %q", got, want, written[0].Deleted)
	}
	must(s.open(last[0].File))
}

func TestContinuePassesOverWhatHasNotChanged(t *testing.T) {
	s, ctx := newSite(t, "a", "b", "empty"), t.Context()
	s.add("a", 1, 1)
	s.add("b", 1, 1)
	first := must(s.all(ctx, Run{}))
	overwrite := func(store string, when time.Duration) { // of the newest full backup; a file's time may be coarse
		path := must(fullsIn(filepath.Join(s.dir, store)))[0]
		raw, was := must(os.ReadFile(path)), must(os.Stat(path)).ModTime()
		raw[bytes.IndexByte(raw, '\n')+30] ^= 1
		check(errors.Join(os.WriteFile(path, raw, 0o600), os.Chtimes(path, was, was.Add(when))))
	}
	s.Warn = func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); strings.Contains(text, "make a full backup") {
			t.Errorf("the warning asks for what the run does: %s", text)
		}
	}
	for _, step := range []struct {
		what              string
		do                func()
		every             time.Duration
		written, reported string
	}{
		{"nothing", func() {}, 0, "", ""},
		{"an event", func() { s.add("b", 1, 1) }, 0, "b 1", "b"},
		{"a snapshot", func() { must(s.Client.Store("a").PutSnapshot(ctx, "x", api.SnapshotPutRequest{Data: []byte("1")})) }, 0, "a 1", "a"},
		{"options", func() {
			must(s.Client.CreateStore(ctx, "a", api.ConfigPutRequest{Options: &api.StoreOptions{Description: "paid"}}))
		}, 0, "a 2", "a"},
		{"a damaged index", func() { check(os.WriteFile(filepath.Join(s.dir, indexFile), []byte("{"), 0o600)) }, 0, "", "a b empty"},
		{"another interval", func() {}, time.Hour, "", "a b empty"},
		{"the same interval", func() {}, time.Hour, "", ""},
		{"a lost full backup", func() { check(os.Remove(first[1].File)) }, 0, "b 0", "b"},
		{"an overwritten byte", func() { overwrite("b", time.Second) }, 0, "b 0", "b"},
		{"an overwritten byte and an event", func() { overwrite("b", time.Second); s.add("b", 1, 1) }, 0, "b 0", "b"},
		{"damage that leaves size and time", func() { overwrite("b", 0) }, 0, "", ""},
		{"the loss of the index", func() { check(os.Remove(filepath.Join(s.dir, indexFile))) }, 0, "b 0", "a b empty"},
		{"a new store of the name", func() {
			must(s.Client.DeleteStore(ctx, "empty", api.ConfigDeleteRequest{}))
			must(s.Client.CreateStore(ctx, "empty", api.ConfigPutRequest{}))
		}, 0, "empty 0", "empty"},
	} {
		step.do()
		run, written := Run{Continue: true}, []string{}
		if s.reported = nil; step.every > 0 {
			run.Every = &step.every
		}
		for _, w := range must(s.all(ctx, run)) {
			written = append(written, w.Store, fmt.Sprint(w.Part))
		}
		if got := strings.Join(written, " "); got != step.written || strings.Join(s.reported, " ") != step.reported {
			t.Errorf("after %s: %q is written and %q reported, want %q and %q", step.what, got, s.reported, step.written, step.reported)
		}
	}
}

func TestInFolder(t *testing.T) {
	s := newSite(t, "a")
	for i := range 6 { // full backups at 2, 6 and 10, each with a part
		s.add("a", 2, 1)
		must(s.all(t.Context(), Run{Continue: i%2 == 1}))
	}
	for point, want := range map[*rewind.Point][]uint64{nil: {10, 12}, {Position: 1}: {2}, {Position: 3}: {2, 4}, {Position: 5}: {2, 4, 6}, {Position: 11}: {10, 12}} {
		var r Reader
		var got []uint64
		for _, f := range must(r.InFolder(t.Context(), s.dir, "a", point)) {
			got = append(got, f.Summary.Position)
		}
		if r.Close(); !slices.Equal(got, want) {
			t.Errorf("%+v: files that end at %v, want %v", point, got, want)
		}
	}
}

func TestDamagedFilesInAFolder(t *testing.T) {
	s, ctx := newSite(t, "a"), t.Context()
	s.register("a", "person")
	paths := make(map[uint64]string)
	for i := range 9 { // full backups at 2, 8 and 14, each with two parts
		if s.add("a", min(i+1, 2), 300); i == 4 {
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
		point   uint64 // 0: the newest backup
		want    string // where the chosen files end; empty: it fails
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
			if r.Close(); got != row.want || erased < row.erased {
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
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing")) // no temporary file can be made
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

// TestTarget: only Force replaces a file, also one that was made meanwhile, and no work is lost.
func TestTarget(t *testing.T) {
	for _, row := range []struct{ there, force bool }{{false, false}, {true, false}, {true, true}} {
		tmp := filepath.Join(t.TempDir(), "tmp")
		to, refused := Target{tmp + ".backup", row.force}, row.there && !row.force
		if check(os.WriteFile(tmp, []byte("backup"), 0o600)); row.there {
			check(os.WriteFile(to.Path, []byte("other"), 0o600))
		}
		before, meanwhile := to.Check(), to.place(tmp)
		_, gone := os.Stat(tmp)
		got := []bool{before != nil, meanwhile != nil, strings.Contains(fmt.Sprint(meanwhile), "the backup is complete, and is in "+tmp), gone == nil, string(must(os.ReadFile(to.Path))) == "other"}
		if slices.Contains(got, !refused) {
			t.Errorf("%+v: %v, %v, %v", row, before, meanwhile, got)
		}
	}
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

// A backup removes the file of a killed writer, and leaves that of a running one and a whole one.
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

package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func fill(t testing.TB, f *FSM, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		mustApply(t, f, cmd(fmt.Sprint("s", i%3), -2, fmt.Sprint(i, "a"), fmt.Sprint(i, "b")))
	}
}

func snapshotOf(t testing.TB, f *FSM) []byte {
	t.Helper()
	index, term, size, rc, err := f.OpenSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(rc)
	if err != nil {
		t.Fatal(err)
	}
	if err := rc.Close(); err != nil {
		t.Fatal(err)
	}
	if wantIndex, wantTerm := f.Applied(); index != wantIndex || term != wantTerm || int64(len(b)) != size {
		t.Fatalf("snapshot at %d of term %d with %d bytes, want %d of %d with %d",
			index, term, len(b), wantIndex, wantTerm, size)
	}
	return b
}

func restore(f *FSM, b []byte) error { return f.Restore(io.NopCloser(bytes.NewReader(b))) }

func wantNoRestoreFile(t *testing.T, f *FSM) {
	t.Helper()
	if _, err := os.Stat(f.cfg.Path + restoreSuffix); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the restore file is left behind: %v", err)
	}
}

func TestRestore(t *testing.T) {
	source := openNew(t)
	fill(t, source, 0, 20)
	want := hashOf(t, source)
	b := snapshotOf(t, source)
	for _, c := range []struct {
		name   string
		before int // entries that the target has applied
	}{{"into an empty replica", 0}, {"into one that is behind", 7}, {"into one at the same entry", 20}} {
		t.Run(c.name, func(t *testing.T) {
			f := openNew(t)
			fill(t, f, 0, c.before)
			changed := f.Changed()
			if err := restore(f, b); err != nil {
				t.Fatal(err)
			}
			wantNoRestoreFile(t, f)
			if got := hashOf(t, f); got != want {
				t.Errorf("hash %s, want %s", got, want)
			}
			select {
			case <-changed:
			default:
				if c.before < 20 {
					t.Error("Changed's channel is not closed by a restore")
				}
			}
			fill(t, f, 20, 22)
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
			again := openAt(t, f.cfg.Path)
			defer again.Close()
			if index, _ := again.Applied(); index != 22 {
				t.Errorf("after reopening, %d entries are applied, want 22", index)
			}
			if err := again.Verify(context.Background()); err != nil {
				t.Error(err)
			}
		})
	}
}

// failingReader gives some bytes and then an error that is not io.EOF: a connection that broke.
type failingReader struct {
	r   io.Reader
	err error
}

func (f failingReader) Read(p []byte) (int, error) {
	n, err := f.r.Read(p)
	if err == io.EOF {
		err = f.err
	}
	return n, err
}

func TestRestoreRefuses(t *testing.T) {
	source := openNew(t)
	fill(t, source, 0, 20)
	good := snapshotOf(t, source)
	flipped := func(at int) []byte {
		b := bytes.Clone(good)
		b[(at+len(b))%len(b)] ^= 1
		return b
	}
	foreign := func(store, incarnation uint64) []byte {
		f, err := Open(Config{Path: filepath.Join(t.TempDir(), "other.db"), Store: store, Incarnation: incarnation})
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		fill(t, f, 0, 20)
		return snapshotOf(t, f)
	}
	broken := errors.New("connection broke")
	for _, c := range []struct {
		name string
		r    io.Reader
		want error
	}{
		{"nothing", bytes.NewReader(nil), ErrDamaged},
		{"less than a trailer", bytes.NewReader(good[:10]), ErrDamaged},
		{"without its last byte", bytes.NewReader(good[:len(good)-1]), ErrDamaged},
		{"without its trailer", bytes.NewReader(good[:len(good)-trailerSize]), ErrDamaged},
		{"half", bytes.NewReader(good[:len(good)/2]), ErrDamaged},
		{"a page missing in the middle",
			io.MultiReader(bytes.NewReader(good[:4096]), bytes.NewReader(good[8192:])), ErrDamaged},
		{"a byte too many", bytes.NewReader(append(bytes.Clone(good), 0)), ErrDamaged},
		{"first byte flipped", bytes.NewReader(flipped(0)), ErrDamaged},
		{"a bit in the middle flipped", bytes.NewReader(flipped(len(good) / 2)), ErrDamaged},
		{"last byte of the file flipped", bytes.NewReader(flipped(-trailerSize - 1)), ErrDamaged},
		{"magic flipped", bytes.NewReader(flipped(-trailerSize)), ErrDamaged},
		{"length flipped", bytes.NewReader(flipped(-5)), ErrDamaged},
		{"checksum flipped", bytes.NewReader(flipped(-1)), ErrDamaged},
		{"broken connection", failingReader{bytes.NewReader(good[:len(good)/3]), broken}, broken},
		{"broken connection after everything", failingReader{bytes.NewReader(good), broken}, broken},
		{"another store", bytes.NewReader(foreign(testStore+1, testIncarnation)), ErrDamaged},
		{"another incarnation", bytes.NewReader(foreign(testStore, testIncarnation+1)), ErrDamaged},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := openNew(t)
			fill(t, f, 0, 5)
			before := hashOf(t, f)
			if err := f.Restore(io.NopCloser(c.r)); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
			wantNoRestoreFile(t, f)
			if after := hashOf(t, f); after != before {
				t.Error("the refused snapshot changed the state")
			}
			fill(t, f, 5, 6)
			if err := restore(f, good); err != nil {
				t.Errorf("a good snapshot afterwards: %v", err)
			}
		})
	}
}

func TestRestoreIgnoresAnOlderState(t *testing.T) {
	f := openNew(t)
	fill(t, f, 0, 5)
	old := snapshotOf(t, f)
	fill(t, f, 5, 9)
	before := hashOf(t, f)
	if err := restore(f, old); err != nil {
		t.Fatal(err)
	}
	wantNoRestoreFile(t, f)
	if after := hashOf(t, f); after != before {
		t.Error("an older state replaced the present one")
	}
}

func TestOpenRemovesALeftoverRestoreFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	f := openAt(t, path)
	fill(t, f, 0, 3)
	before := hashOf(t, f)
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path+restoreSuffix, []byte("half a snapshot"), 0o600); err != nil {
		t.Fatal(err)
	}
	f = openAt(t, path)
	defer f.Close()
	wantNoRestoreFile(t, f)
	if after := hashOf(t, f); after != before {
		t.Error("a leftover restore file changed the state")
	}
}

// wantOpenTransactions asks bbolt how many read transactions there are.
func wantOpenTransactions(t *testing.T, f *FSM, want int) {
	t.Helper()
	if got := f.db.Stats().OpenTxN; got != want {
		t.Errorf("%d read transactions are open, want %d", got, want)
	}
}

func TestClosingASnapshotReleasesItsTransaction(t *testing.T) {
	for _, c := range []struct {
		name string
		read int64
	}{{"unread", 0}, {"half read", 10_000}, {"read but for the trailer's end", -1}} {
		t.Run(c.name, func(t *testing.T) {
			f := openNew(t)
			fill(t, f, 0, 20)
			_, _, size, rc, err := f.OpenSnapshot()
			if err != nil {
				t.Fatal(err)
			}
			n := c.read
			if n < 0 {
				n += size
			}
			if _, err := io.CopyN(io.Discard, rc, n); err != nil {
				t.Fatal(err)
			}
			wantOpenTransactions(t, f, 1)
			if err := rc.Close(); err != nil {
				t.Fatal(err)
			}
			wantOpenTransactions(t, f, 0)
			if err := rc.Close(); err != nil {
				t.Errorf("closing a second time: %v", err)
			}
			if !f.file.TryLock() {
				t.Fatal("the file is still locked")
			}
			f.file.Unlock()
		})
	}
}

// bbolt cannot enlarge its memory map while a read transaction is open, and while a writer waits for that,
// new readers wait too. A follower that is slow to receive its snapshot must not stop the store on the
// sending node in this way.
func TestApplyWaitsForASlowSnapshot(t *testing.T) {
	f := openNew(t)
	fill(t, f, 0, 20)
	_, _, _, rc, err := f.OpenSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	applied := make(chan struct{})
	go func() {
		defer close(applied)
		for i := uint64(21); i < 60; i++ { // the file doubles
			c := cmd("s0", -2, fmt.Sprint("later ", i))
			c.Events[0].JSON, c.Events[0].Data = false, make([]byte, 10_000)
			f.Apply(entry(i, c))
		}
	}()
	select {
	case <-applied:
	case <-time.After(time.Minute):
		t.Error("entries are not applied while a snapshot is half read")
	}
	rc.Close()
	<-applied
}

// Entries that are applied while a snapshot is read are not part of the snapshot.
func TestSnapshotIsOneState(t *testing.T) {
	f := openNew(t)
	fill(t, f, 0, 20)
	before := hashOf(t, f)
	index, _, _, rc, err := f.OpenSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if _, err := io.CopyN(&b, rc, 5000); err != nil {
		t.Fatal(err)
	}
	applied := make(chan struct{})
	go func() {
		defer close(applied)
		for i := uint64(21); i < 60; i++ {
			f.Apply(entry(i, cmd("s0", -2, fmt.Sprint("later ", i))))
		}
	}()
	if _, err := io.Copy(&b, rc); err != nil {
		t.Fatal(err)
	}
	rc.Close()
	<-applied
	g := openNew(t)
	if err := restore(g, b.Bytes()); err != nil {
		t.Fatal(err)
	}
	if got, _ := g.Applied(); got != index || hashOf(t, g) != before {
		t.Errorf("the snapshot holds the state at %d, or another one; want that at %d", got, index)
	}
}

// Readers and waiters continue while the state is replaced.
func TestRestoreUnderReaders(t *testing.T) {
	source := openNew(t)
	fill(t, source, 0, 30)
	b := snapshotOf(t, source)
	f := openNew(t)
	fill(t, f, 0, 2)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	done := make(chan error, 3)
	for range 2 {
		go func() {
			for ctx.Err() == nil {
				page, err := f.ReadAll(AllQuery{Limit: noLimit, MaxBytes: noLimit})
				if n := len(page.Events); err != nil || n != 4 && n != 60 {
					done <- fmt.Errorf("%d events, %v; want 4 or 60", n, err)
					return
				} else if n == 60 {
					done <- nil
					return
				}
			}
			done <- ctx.Err()
		}()
	}
	go func() { done <- f.WaitPosition(ctx, 60) }()
	if err := restore(f, b); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

func TestSnapshotMarkerIsEmpty(t *testing.T) {
	f := openNew(t)
	s, err := f.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	sink := &fakeSink{}
	if err := s.Persist(sink); err != nil || !sink.closed || sink.Len() != 0 {
		t.Errorf("Persist: %v, closed %v, %d bytes; want an empty closed sink", err, sink.closed, sink.Len())
	}
	s.Release()
}

type fakeSink struct {
	bytes.Buffer
	closed bool
}

func (s *fakeSink) ID() string    { return "1" }
func (s *fakeSink) Cancel() error { return nil }
func (s *fakeSink) Close() error  { s.closed = true; return nil }

var _ raft.SnapshotSink = (*fakeSink)(nil)

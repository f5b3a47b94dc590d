//go:build !race

package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	fsys "github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/test/testevents"
)

// onFullDisk leaves so many bytes for the file to grow by, and returns a function that scavenges until it cannot.
func onFullDisk(t *testing.T, f *FSM, free int64) (scavenge func() error) {
	allocated := func() int64 {
		info, err := os.Stat(f.cfg.Path)
		succeed(t, err)
		return fsys.Allocated(info)
	}
	succeed(t, f.Flush())
	size := allocated() + free
	f.sweep.space = func() (free, total uint64) { return uint64(size - allocated()), uint64(size) }
	return func() error {
		for {
			did, err := f.Scavenge()
			if allocated() > size {
				t.Fatalf("the file takes %d bytes of a disk of %d", allocated(), size)
			}
			if err != nil || !did.More {
				return err
			}
		}
	}
}

func deleteStreams(t *testing.T, f *FSM, streams ...string) {
	for _, stream := range streams {
		carry(t, f, &StreamChange{Op: StreamDelete, Stream: stream, Expected: api.ExpectAny, Time: testTime})
	}
}

// TestScavengingFitsIntoANearlyFullDisk: the file has holes, which its rewritten pages fill.
func TestScavengingFitsIntoANearlyFullDisk(t *testing.T) {
	f, random := openOnDisk(t, "a"), rand.New(rand.NewPCG(1, 2))
	for round := range uint64(2) {
		cmds := make([]Append, 8000)
		for i := range cmds {
			cmds[i] = cmd(fmt.Sprint("s", round*uint64(1+i%8)), api.ExpectAny, fmt.Sprint(round, "-", i))
			cmds[i].Events[0].Data = testevents.RandomText(random, 1048)
		}
		f.Apply(entry(round+1, cmds...))
	}
	carry(t, f, eraseOf("s0"))
	succeed(t, scrubAll(f.Scrub()))
	scavenge := onFullDisk(t, f, 4<<20)
	deleteStreams(t, f, "s1", "s4", "s7")
	reader, err := f.db.Begin(false)
	succeed(t, err)
	err = scavenge()
	if succeed(t, reader.Rollback()); !errors.Is(err, ErrNoRoom) {
		t.Errorf("during a long read: %v", err)
	}
	succeed(t, scavenge())
}

// TestScavengingBesideUnpackedEvents: a small event's page also holds its large neighbours.
func TestScavengingBesideUnpackedEvents(t *testing.T) {
	f, n := openOnDisk(t, "a"), 0
	fillPacking(t, f, false, 200, 200, func(random *rand.Rand) []byte {
		n++
		return testevents.RandomText(random, 100+(n+1)%2*100_000)
	})
	scavenge := onFullDisk(t, f, 5<<20)
	deleteStreams(t, f, "s0", "s2", "s4", "s6", "s8")
	succeed(t, scavenge())
}

// TestStubsThatOutgrowTheirEventsLeaveRoom: they wait, and hold up no other stream.
func TestStubsThatOutgrowTheirEventsLeaveRoom(t *testing.T) {
	f, cmds := openOnDisk(t, "a"), make([]Append, 20_000)
	for i := range cmds {
		cmds[i] = cmd(fmt.Sprint("a", i/100), api.ExpectAny, fmt.Sprintf("%0250d", i))
		cmds[i].Events[0].Data = fmt.Appendf(nil, "%q", strings.Repeat("0", 800))
	}
	f.Apply(entry(1, cmds...))
	fillWith(t, f, 100, 100, func(random *rand.Rand) []byte { return testevents.RandomText(random, 100_000) })
	scavenge := onFullDisk(t, f, 3<<20)
	for i := range 200 {
		deleteStreams(t, f, fmt.Sprint("a", i))
	}
	err := scavenge()
	if free, total := f.sweep.space(); !errors.Is(err, ErrNoRoom) || free < total/16 {
		t.Fatalf("%d bytes of %d are left: %v", free, total, err)
	}
	for i := range 10 {
		deleteStreams(t, f, fmt.Sprint("s", i))
	}
	if err := scavenge(); !errors.Is(err, ErrNoRoom) { // it skips the small events, and frees the large ones
		t.Fatal(err)
	}
	succeed(t, errors.Join(scavenge(), f.Verify(t.Context())))
}

func TestScavengingTheLargestUnpackedEvents(t *testing.T) {
	f := openOnDisk(t, "a")
	fillPacking(t, f, false, 20, 20, func(random *rand.Rand) []byte { return testevents.RandomText(random, 1_000_000) })
	scavenge := onFullDisk(t, f, 16<<20)
	deleteStreams(t, f, "s0", "s5")
	succeed(t, scavenge())
}

func TestRemovingScatteredPackedEventsSplitsNoPage(t *testing.T) {
	f, cmds := openOnDisk(t, "a"), make([]Append, 4000)
	for i := range cmds {
		cmds[i] = cmd(fmt.Sprint("s", min(i%200, 2)), api.ExpectAny, fmt.Sprintf("%022d", i))
		cmds[i].Events[0].Data = fmt.Appendf(nil, "%q", strings.Repeat("tea ", 300))
	}
	f.Apply(entry(1, cmds...))
	scavenge := onFullDisk(t, f, 1<<30)
	before, _ := f.Bytes()
	deleteStreams(t, f, "s0")
	carry(t, f, eraseOf("s1"))
	succeed(t, scavenge())
	if after, _ := f.Bytes(); after > before+before/100 {
		t.Errorf("%d bytes before, and %d afterwards", before, after)
	}
}

func TestAFullStoreIsSqueezed(t *testing.T) {
	f := openOnDisk(t, "a")
	fillWith(t, f, 250, 250, orders(4096))
	carry(t, f, &StreamChange{Op: StreamMetadata, Stream: "s0", Expected: api.ExpectAny, MaxCount: 20, Time: testTime})
	succeed(t, f.Close())
	f = openAgainWith(t, f.cfg)
	for _, want := range []int{0, 5} {
		if did, err := f.Scavenge(); err != nil || did.Events != want {
			t.Errorf("%+v, %v; want %d events", did, err, want)
		}
		f.Squeeze()
	}
}

func TestUsageDoesNotWaitForAFlush(t *testing.T) {
	for _, packs := range []bool{false, true} {
		f, random, cmds := openOnDisk(t, "a"), rand.New(rand.NewPCG(1, 2)), make([]Append, 200)
		for i := range cmds {
			cmds[i] = cmd("s", api.ExpectAny, fmt.Sprint(i))
			cmds[i].Events[0].Data = testevents.Order(random, 4096)
		}
		l := entry(1, cmds...)
		if !packs {
			Downgrade(l.Data)
		}
		f.Apply(l)
		info, err := f.Info()
		succeed(t, errors.Join(err, f.Flush()))
		want, _ := f.Bytes()
		if !packs {
			want = 200 * 4096
		}
		if info.Bytes < want*9/10 || info.Bytes > want*11/10 {
			t.Errorf("packs %v: %d bytes are reported, want about %d", packs, info.Bytes, want)
		}
	}
}

func TestUsageCompressesAnEventOnce(t *testing.T) {
	m, random := newMemtable(state{}), rand.New(rand.NewPCG(1, 2))
	for i := range uint64(1500) { // beyond what is sampled whole
		order := testevents.Order(random, 4096)
		earlier := m.layer
		m.addEvent(append(m.room(len(order)), order...), i, i+1, i != 100)
		if i%50 != 0 {
			continue
		}
		fresh := m.layer
		fresh.savings = new(savings)
		want := fresh.packingSaves()
		if got := m.packingSaves(); got != want || (got == 0) != (i == 100) {
			t.Fatalf("%d events: the running estimate is %d, and a new one %d", i+1, got, want)
		}
		if got := earlier.packingSaves(); got != want {
			t.Fatalf("%d events: a slow reader has changed the estimate from %d to %d", i+1, want, got)
		}
	}
	// Compressing allocates a buffer.
	if n := testing.AllocsPerRun(10, func() { m.packingSaves() }); n > 0 {
		t.Errorf("a report without new events allocates %v times", n)
	}
}

//go:build !race

package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/klauspost/compress/s2"
	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testevents"
)

// fillWith appends n events to ten streams, and flushes after each batch.
func fillWith(t testing.TB, f *FSM, n, batch int, data func(*rand.Rand) []byte) {
	fillPacking(t, f, true, n, batch, data)
}

func fillPacking(t testing.TB, f *FSM, packs bool, n, batch int, data func(*rand.Rand) []byte) {
	random := rand.New(rand.NewPCG(f.state.position, 1))
	for i := 0; i < n; i += batch {
		cmds := make([]Append, batch)
		for j := range cmds {
			cmds[j] = cmd(fmt.Sprint("s", (i+j)%10), api.ExpectAny, fmt.Sprintf("%022x", random.Uint64()))
			cmds[j].Events[0].Data = data(random)
		}
		applied, _ := f.Applied()
		l := entry(applied+1, cmds...)
		if !packs {
			Downgrade(l.Data)
		}
		for _, r := range f.Apply(l).(Result).Append {
			if r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		succeed(t, f.Flush())
	}
}

func orders(size int) func(*rand.Rand) []byte {
	return func(random *rand.Rand) []byte { return testevents.Order(random, size) }
}

func TestLargeEventsOnDisk(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		data func(*rand.Rand) []byte
		most float64
	}{
		{"orders of 2 KiB", orders(2048), 0.7},
		{"orders of 4 KiB", orders(4096), 0.6},
		{"random text of 4 KiB", func(random *rand.Rand) []byte { return testevents.RandomText(random, 4096) }, 1.1},
	} {
		event := c.data(rand.New(rand.NewPCG(1, 1)))
		shrunk := float64(len(s2.EncodeSnappy(nil, event))) / float64(len(event))
		if !api.ValidJSON(event) || shrunk < 0.5 {
			t.Fatalf("%s are too easy: Snappy makes them %.2f of their size", c.name, shrunk)
		}
		for _, batch := range []int{500, 1} { // a busy store, and one that is flushed after each event
			f, n := openNew(t), max(1500, 8*batch)
			fillWith(t, f, n, batch, c.data)
			ratio := float64(diskUsed(t, f.cfg.Path)) / float64(n*len(event))
			t.Logf("%s, which Snappy makes %.2f, %d at a time: %.3f", c.name, shrunk, batch, ratio)
			if ratio > c.most && (batch > 1 || ratio > c.most+0.05) { // a small file has relatively more free pages
				t.Errorf("%s, %d at a time, take %.2f times their data; want %.2f", c.name, batch, ratio, c.most)
			}
		}
	}
}

func formatOf(t *testing.T, f *FSM) (format uint64) {
	succeed(t, f.db.View(func(tx *bolt.Tx) error {
		format = parseU64(tx.Bucket(bucketMeta).Get(keyFormat))
		return nil
	}))
	return format
}

// The entry decides, so a replica that is built from the log later takes the same space.
func TestPackingWaitsForTheUpgrade(t *testing.T) {
	cfg := testConfig(filepath.Join(t.TempDir(), "state.db"))
	late, early := openAgainWith(t, cfg), openNew(t)
	for _, want := range []uint64{diskFormat, packedFormat} {
		fillPacking(t, late, want == packedFormat, 20, 10, orders(3000))
		fillWith(t, early, 20, 10, orders(3000))
		if got := formatOf(t, late); got != want {
			t.Errorf("format %d, want %d", got, want)
		}
	}
	a, _ := late.Sums(0, 99)
	b, _ := early.Sums(0, 99)
	if len(a) != 40 || !slices.Equal(a, b) || hashOf(t, late) != hashOf(t, early) ||
		!reflect.DeepEqual(backUp(t, late, "r", 99), backUp(t, early, "r", 99)) {
		t.Error("the replicas or their backups differ")
	}
	carry(t, late, eraseOf("s1")) // it would set the format to 6
	succeed(t, errors.Join(scrubAll(late.Scrub()), late.Verify(t.Context()), late.Close()))
	openAgainWith(t, cfg)
}

func TestErasingPackedEvents(t *testing.T) {
	f, random := openOnDisk(t, "a"), rand.New(rand.NewPCG(1, 2))
	secrets := map[string][][]byte{}
	for i := range 300 {
		stream, secret := fmt.Sprint("p", random.IntN(5)), testevents.RandomText(random, 66)[1:65]
		c := cmd(stream, api.ExpectAny, fmt.Sprint(i))
		// Compression keeps random text as it is. Zeroes at either end of a body look like free space.
		filler := [][]byte{testevents.Order(random, 1100+random.IntN(6000)), testevents.RandomText(random, 9000)}[i%2]
		c.Events[0].JSON, c.Events[0].Data = false, slices.Concat(filler, secret, make([]byte, random.IntN(900)))
		secrets[stream] = append(secrets[stream], secret)
		if mustApply(t, f, c); random.IntN(20) == 0 {
			succeed(t, f.Flush())
		}
	}
	succeed(t, f.Flush())
	inFile := func(stream string) (n int) {
		file, err := os.ReadFile(f.cfg.Path)
		succeed(t, err)
		for _, secret := range secrets[stream] { // the end of a block may cut one half
			if bytes.Contains(file, secret[8:32]) || bytes.Contains(file, secret[32:56]) {
				n++
			}
		}
		return n
	}
	kept := readStream(t, f, "p0")
	for _, stream := range []string{"p1", "p2", "p3", "p4"} {
		if n := inFile(stream); n != len(secrets[stream]) {
			t.Fatalf("the search finds %d of the %d events of %s", n, len(secrets[stream]), stream)
		}
		carry(t, f, eraseOf(stream))
		succeed(t, errors.Join(scrubAll(f.Scrub()), f.Verify(t.Context())))
		if n := inFile(stream); n > 0 || !reflect.DeepEqual(readStream(t, f, "p0"), kept) {
			t.Fatalf("%d events of %s are left, or another stream has changed", n, stream)
		}
	}
	info, err := f.Info()
	if most := int64(len(kept)*9000 + 150<<10); err != nil || info.Bytes > most {
		t.Errorf("%d bytes are in use for %d events, want at most %d; %v", info.Bytes, len(kept), most, err)
	}
	fillWith(t, f, 10, 1, orders(2048)) // the last block has been rewritten
	succeed(t, f.Verify(t.Context()))
}

// Bodies that are much smaller than a block leave holes in it.
func TestErasingEveryOtherPackedEventFreesSpace(t *testing.T) {
	f := openOnDisk(t, "a")
	fillWith(t, f, 5000, 500, func(random *rand.Rand) []byte {
		return append(testevents.RandomText(random, 400), bytes.Repeat([]byte(" "), 1000)...)
	})
	pages := func() (n int) {
		succeed(t, f.db.View(func(tx *bolt.Tx) error {
			stats := tx.Bucket(bucketBodies).Stats()
			n = stats.LeafPageN + stats.LeafOverflowN
			return nil
		}))
		return n
	}
	before, _ := f.Bytes()
	pagesBefore := pages()
	for i := 0; i < 10; i += 2 {
		carry(t, f, eraseOf(fmt.Sprint("s", i)))
	}
	succeed(t, errors.Join(scrubAll(f.Scrub()), f.Verify(t.Context())))
	if after, err := f.Bytes(); err != nil || after > before*3/4 || len(readAll(t, f)) != 2500 {
		t.Errorf("%d bytes before, and %d after; %v", before, after, err)
	}
	if after := pages(); after > pagesBefore*3/4 {
		t.Errorf("the bodies took %d pages before, and %d after", pagesBefore, after)
	}
}

func TestLargeEventsCountAsPackedAgainstALimit(t *testing.T) {
	f, c := openOnDisk(t, "a"), cmd("s", api.ExpectAny, "a")
	c.Events[0].JSON, c.Events[0].Data = false, bytes.Repeat([]byte("tea "), 100_000)
	mustApply(t, f, c)
	unflushed, _ := f.Bytes()
	if n, err := f.BytesAgainst(300_000); err != nil || n >= 300_000 || unflushed < 400_000 {
		t.Errorf("%d bytes, and %d before the flush; %v", n, unflushed, err)
	}
}

func TestADamagedEndOfBodiesOverwritesNothing(t *testing.T) {
	f := openOnDisk(t, "a")
	fillWith(t, f, 20, 20, orders(3000))
	succeed(t, f.db.Update(func(tx *bolt.Tx) error {
		end := bytes.Clone(tx.Bucket(bucketMeta).Get(bucketBodies))
		end[6] = 0
		if err := tx.Bucket(bucketMeta).Put(bucketBodies, end); err != nil {
			return err
		}
		if _, err := (&packer{tx: tx}).pack(21, make([]byte, packFrom)); !errors.Is(err, ErrDamaged) {
			t.Errorf("packing: %v", err)
		}
		return nil
	}))
	succeed(t, f.Close())
	if _, err := Open(f.cfg); !errors.Is(err, ErrDamaged) {
		t.Errorf("opening: %v", err)
	}
}

// Each flipped bit is found. Once the events are healed, nothing of their damaged bodies stays.
func TestDamageOfPackedEvents(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	build := func() *FSM {
		f := openOnDisk(t, "a")
		fillWith(t, f, 4, 4, orders(3000))
		fillWith(t, f, 2, 2, func(random *rand.Rand) []byte { return testevents.RandomText(random, 3000) })
		return f
	}
	sound, healed := build(), 0
	for i := range 150 {
		f, bucket, key := build(), bucketBodies, u64(uint64(random.IntN(6)))
		if i%3 == 0 {
			bucket, key = bucketEvents, u64(uint64(1+random.IntN(6)))
		}
		succeed(t, f.db.Update(func(tx *bolt.Tx) error {
			b := tx.Bucket(bucket)
			if i%15 == 1 {
				return errors.Join(b.Put(u64(1000), bytes.Clone(b.Get(key))), b.Delete(key)) // as with a damaged key
			}
			v := bytes.Clone(b.Get(key))
			v[[]int{random.IntN(len(v)), random.IntN(5)}[i%2]] ^= 1 << random.IntN(8)
			return b.Put(key, v)
		}))
		page, err := f.ReadAll(AllQuery{Limit: 9, MaxBytes: noLimit})
		if err == nil && reflect.DeepEqual(page.Events, readAll(t, sound)) {
			continue // Snappy has several ways to say the same
		}
		positions, _ := f.DamagedEvents(t.Context(), 0, 9)
		if !errors.Is(err, ErrDamaged) || !errors.Is(f.Verify(t.Context()), ErrDamaged) || len(positions) == 0 {
			t.Fatalf("%s %x: the read gives %v, and the damaged events are %v", bucket, key, err, positions)
		}
		for _, position := range positions {
			item, _ := sound.Item(position)
			if err := f.Heal(position, item); err != nil && (i%3 == 0 || !errors.Is(err, ErrDamaged)) {
				t.Fatalf("%s %x: healing %d: %v", bucket, key, position, err)
			}
		}
		if left, _ := f.DamagedEvents(t.Context(), 0, 9); len(left) > 0 { // a block is lost to them
			continue
		} else if i%15 == 1 {
			t.Fatalf("the events of the missing block %x are healed", key)
		}
		healed++
		if err := f.Verify(t.Context()); err != nil || hashOf(t, f) != hashOf(t, sound) {
			t.Fatalf("%s %x: after healing %v: %v", bucket, key, positions, err)
		}
	}
	if healed < 100 {
		t.Errorf("only %d were healed", healed)
	}

	succeed(t, sound.db.Update(func(tx *bolt.Tx) error { // a record without its reference leaves a body behind
		item, _ := sound.Item(2)
		return tx.Bucket(bucketEvents).Put(u64(2), item)
	}))
	if err := sound.Verify(t.Context()); !errors.Is(err, ErrDamaged) {
		t.Errorf("stray bytes: %v", err)
	}
}

// testdata/format-7.db.snappy must open in every later build. It is written only if it is missing.
func TestOpensFormat7(t *testing.T) {
	const sample = "testdata/format-7.db.snappy"
	want := openOnDisk(t, "a")
	fillWith(t, want, 4, 2, orders(1500))
	fillWith(t, want, 4, 4, func(random *rand.Rand) []byte { return testevents.RandomText(random, 1500) })
	carry(t, want, eraseOf("s1"))
	succeed(t, scrubAll(want.Scrub()))
	packed, err := os.ReadFile(sample)
	if errors.Is(err, os.ErrNotExist) && *update {
		var file bytes.Buffer
		succeed(t, want.db.View(func(tx *bolt.Tx) error { _, err := tx.WriteTo(&file); return err }))
		packed = s2.EncodeSnappy(nil, file.Bytes())
		err = os.WriteFile(sample, packed, 0o644)
	}
	file, failed := s2.Decode(nil, packed)
	path := filepath.Join(t.TempDir(), "state.db")
	succeed(t, errors.Join(err, failed, os.WriteFile(path, file, 0o600)))
	got := openAgainWith(t, testConfig(path))
	succeed(t, got.Verify(t.Context()))
	if events := readAll(t, got); len(events) != 6 || !reflect.DeepEqual(events, readAll(t, want)) ||
		formatOf(t, got) != 7 {
		t.Errorf("it has format %d, and %d events", formatOf(t, got), len(events))
	}
}

func BenchmarkReadLargeEvents(b *testing.B) {
	for _, size := range []int{2048, 4096} {
		for _, packs := range []bool{false, true} {
			cfg := testConfig(filepath.Join(b.TempDir(), "state.db"))
			f, err := Open(cfg)
			succeed(b, err)
			defer f.Close()
			fillPacking(b, f, packs, 20_000, 500, orders(size))
			b.Run(fmt.Sprintf("all/%d/packed=%v", size, packs), func(b *testing.B) {
				for i := 0; b.Loop(); i++ {
					_, err := f.ReadAll(AllQuery{After: uint64(i * 100 % 20_000), Limit: 100, MaxBytes: noLimit})
					succeed(b, err)
				}
			})
			b.Run(fmt.Sprintf("stream/%d/packed=%v", size, packs), func(b *testing.B) {
				for i := 0; b.Loop(); i++ {
					_, err := f.ReadStream("s3",
						StreamQuery{From: uint64(i * 100 % 2000), Limit: 100, MaxBytes: noLimit})
					succeed(b, err)
				}
			})
		}
	}
}

func TestASparsePageKeepsLittleMemoryAlive(t *testing.T) {
	for every, want := range map[int]int{1: 1000, 20: 1} {
		p, shared := pager{packed: &unpacker{}}, 0
		for i := range 1000 {
			if p.packed.last = p.packed.memory.take(4096); i%every == 0 {
				if &p.own(p.packed.last)[0] == &p.packed.last[0] {
					shared++
				}
				p.bytes += 4096
			}
		}
		if shared != want {
			t.Errorf("a page with one record in %d shares %d with the unpacker, want %d", every, shared, want)
		}
	}
}

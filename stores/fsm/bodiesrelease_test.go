//go:build !race

package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testevents"
)

// spotsOfBodies returns where the file has keys of blocks and heads of pieces.
func spotsOfBodies(file []byte, page int) (spots []int) {
	le, at := binary.LittleEndian, page*4096
	for i := range int(le.Uint16(file[at+10:])) {
		element := at + 16 + 16*i
		if isBranch := le.Uint16(file[at+8:]) == 1; isBranch {
			spots = append(spots, element+int(le.Uint32(file[element:]))+7)
			spots = append(spots, spotsOfBodies(file, int(le.Uint64(file[element+8:])))...)
		} else {
			key := element + int(le.Uint32(file[element+4:]))
			spots = append(spots, key+7, key+8, key+9)
		}
	}
	return spots
}

func fileAndSpots(t *testing.T, f *FSM) (_ []byte, spots []int) {
	var file bytes.Buffer
	succeed(t, f.db.View(func(tx *bolt.Tx) error {
		_, err := tx.WriteTo(&file)
		spots = spotsOfBodies(file.Bytes(), int(tx.Bucket(bucketBodies).Root()))
		return err
	}))
	return file.Bytes(), spots
}

// isProvedErased opens the file, calls first, erases the stream and scrubs. If that succeeds, the data must be gone.
func isProvedErased(t *testing.T, cfg Config, file []byte, stream string, data []byte, first func(*FSM)) bool {
	t.Helper()
	succeed(t, os.WriteFile(cfg.Path, file, 0o600))
	f, err := Open(cfg)
	if errors.Is(err, ErrDamaged) {
		return false
	}
	succeed(t, err)
	defer f.Close()
	first(f)
	applied, _ := f.Applied()
	l, before := entry(applied+1), f.Gone().Erasures
	l.Data = EncodeBodies([]Body{ChangeBody(eraseOf(stream))})
	f.Apply(l)
	if f.Gone().Erasures == before || scrubAll(f.Scrub()) != nil {
		return false
	}
	left, _ := os.ReadFile(cfg.Path)
	for part := range slices.Chunk(data, 32) {
		if bytes.Contains(left, part) {
			t.Fatalf("the scrub of a damaged file leaves data of %s", stream)
		}
	}
	return true
}

func TestNoErasureIsProvedWhileDamageHidesABody(t *testing.T) {
	sound, random, data := openOnDisk(t, "a"), rand.New(rand.NewPCG(1, 2)), map[string][]byte{}
	for i := range 24 {
		c := cmd(fmt.Sprint("s", i%6), api.ExpectAny, fmt.Sprint(i))
		c.Events[0].Data = testevents.RandomText(random, 1504)
		data[c.Stream] = append(data[c.Stream], c.Events[0].Data...)
		mustApply(t, sound, c)
	}
	carry(t, sound, eraseOf("s5")) // leaves holes, into which a piece can slip
	succeed(t, scrubAll(sound.Scrub()))
	file, spots := fileAndSpots(t, sound)
	cfg, proved, refused := sound.cfg, 0, 0
	cfg.Path, cfg.OnFatal = filepath.Join(t.TempDir(), "state.db"), func(error) {}
	for i := range 600 {
		bad, at, stream := bytes.Clone(file), spots[random.IntN(len(spots))], fmt.Sprint("s", random.IntN(5))
		bad[at] ^= 1 << random.IntN(5)
		heal := func(f *FSM) {
			for position := range uint64(24 * (i % 2)) { // Heal leaves sound events alone
				item, _ := sound.Item(position + 1)
				if f.Heal(position+1, item); f.failure() != nil {
					t.Fatalf("with byte %d damaged, healing stops the replica: %v", at, f.failure())
				}
			}
		}
		if isProvedErased(t, cfg, bad, stream, data[stream], heal) {
			proved++
		} else {
			refused++
		}
	}
	if proved < 100 || refused < 100 {
		t.Errorf("%d erasures were proved, and %d refused", proved, refused)
	}
}

// spotsOfElements returns where the leaves below a page have the low bytes of their offsets and lengths.
func spotsOfElements(file []byte, page int) (spots []int) {
	le, at := binary.LittleEndian, page*4096
	for i := range int(le.Uint16(file[at+10:])) {
		element := at + 16 + 16*i
		if isBranch := le.Uint16(file[at+8:]) == 1; isBranch {
			spots = append(spots, spotsOfElements(file, int(le.Uint64(file[element+8:])))...)
		} else {
			spots = append(spots, element+4, element+5, element+8, element+9, element+12, element+13)
		}
	}
	return spots
}

func TestNoErasureIsProvedWhileAMalformedPageCopiesItsData(t *testing.T) {
	for _, size := range []int{320, 1504} {
		sound, random, data := openOnDisk(t, "a"), rand.New(rand.NewPCG(1, 2)), map[string][]byte{}
		for i := range 36 {
			c := cmd(fmt.Sprint("s", i/2), api.ExpectAny, fmt.Sprint(i))
			c.Events[0].Data = testevents.RandomText(random, size)
			data[c.Stream] = append(data[c.Stream], c.Events[0].Data...)
			mustApply(t, sound, c)
		}
		succeed(t, sound.Flush())
		var file bytes.Buffer
		var spots []int
		succeed(t, sound.db.View(func(tx *bolt.Tx) error {
			_, err := tx.WriteTo(&file)
			spots = spotsOfElements(file.Bytes(), int(cmp.Or(tx.Bucket(bucketBodies), tx.Bucket(bucketEvents)).Root()))
			return err
		}))
		cfg, proved, refused := sound.cfg, 0, 0
		cfg.Path, cfg.OnFatal = filepath.Join(t.TempDir(), "state.db"), func(error) {}
		for range 400 {
			bad, at := bytes.Clone(file.Bytes()), spots[random.IntN(len(spots))]
			bad[at] ^= 1 << random.IntN(5)
			stream := fmt.Sprint("s", random.IntN(18))
			if isProvedErased(t, cfg, bad, stream, data[stream], func(*FSM) {}) {
				proved++
			} else {
				refused++
			}
		}
		if proved < 40 || refused < 40 {
			t.Errorf("events of %d bytes: %d erasures were proved, and %d refused", size, proved, refused)
		}
	}
}

// TestNoErasureIsProvedAmongKeysOutOfOrder damages the keys of events, and of the snapshots of other streams.
func TestNoErasureIsProvedAmongKeysOutOfOrder(t *testing.T) {
	sound, random := openOnDisk(t, "a"), rand.New(rand.NewPCG(1, 2))
	var data []byte
	for i := range 28 {
		c := cmd(fmt.Sprintf("o%02d-other", i), api.ExpectAny, fmt.Sprint(i))
		version, text := uint64(0), testevents.RandomText(random, 64)
		if i >= 10 && i%2 == 0 {
			c.Stream, version, data = "o13-person", uint64(i-10)/2, append(data, text...)
		}
		c.Events[0].Data = text
		mustApply(t, sound, c)
		carry(t, sound,
			&SnapshotChange{Op: SnapshotPut, Stream: c.Stream, Version: version, Time: testTime, Data: text})
	}
	succeed(t, sound.Flush())
	var file bytes.Buffer
	succeed(t, sound.db.View(func(tx *bolt.Tx) error {
		_, err := tx.WriteTo(&file)
		return err
	}))
	cfg, proved, refused := sound.cfg, 0, 0
	cfg.Path, cfg.OnFatal = filepath.Join(t.TempDir(), "state.db"), func(error) {}
	try := func(key []byte, at int) {
		for bit := range 7 {
			flipped := bytes.Clone(key)
			flipped[at] ^= 1 << bit
			if isProvedErased(t, cfg, bytes.ReplaceAll(file.Bytes(), key, flipped), "o13-person", data, func(*FSM) {}) {
				proved++
			} else {
				refused++
			}
		}
	}
	for i := range uint64(28) {
		if i < 10 || i%2 == 1 {
			try([]byte(snapshotPrefix(fmt.Sprintf("o%02d-other", i))), 2)
			record, _ := sound.Item(i + 1)
			try(append(u64(i+1), record[:4]...), 7)
		}
	}
	if proved == 0 || refused < 100 {
		t.Errorf("%d erasures were proved, and %d refused", proved, refused)
	}
}

// TestNoErasureIsProvedBesideASnapshotInDisguise: the damaged key is in order, and later keys come between.
func TestNoErasureIsProvedBesideASnapshotInDisguise(t *testing.T) {
	sound, data := openOnDisk(t, "a"), testevents.RandomText(rand.New(rand.NewPCG(1, 2)), 64)
	snapshot := func(f *FSM, stream string, data []byte) {
		mustApply(t, f, cmd(stream, api.ExpectAny, stream))
		carry(t, f, &SnapshotChange{Op: SnapshotPut, Stream: stream, Time: testTime, Data: data})
		succeed(t, f.Flush())
	}
	snapshot(sound, "user-10", data)
	var file bytes.Buffer
	succeed(t, sound.db.View(func(tx *bolt.Tx) error {
		_, err := tx.WriteTo(&file)
		return err
	}))
	cfg := sound.cfg
	cfg.Path, cfg.OnFatal = filepath.Join(t.TempDir(), "state.db"), func(error) {}
	bad := bytes.ReplaceAll(file.Bytes(), []byte(snapshotPrefix("user-10")), []byte(snapshotPrefix("user-18")))
	isProvedErased(t, cfg, bad, "user-10", data, func(f *FSM) {
		snapshot(f, "user-11", []byte("1"))
		snapshot(f, "user-12", []byte("2"))
	})
}

// TestNoErasureIsProvedBesideDamagedHeaders flips bits in the headers, elements and keys of the pages of
// snapshots and bodies, and in the free list. An erasure that is proved leaves nothing of its stream, and its scrub
// destroys nothing else.
func TestNoErasureIsProvedBesideDamagedHeaders(t *testing.T) {
	const person = "o13-a-person-whose-name-is-long!"
	sound, random, data := openOnDisk(t, "a"), rand.New(rand.NewPCG(1, 2)), []byte(person)
	for i := range 24 {
		c, text := cmd(fmt.Sprintf("o%02d-other", i), api.ExpectAny, fmt.Sprint(i)), testevents.RandomText(random, 1504)
		if i == 13 {
			c.Stream, data = person, append(data, text...)
		}
		c.Events[0].Data = text
		mustApply(t, sound, c)
		carry(t, sound, &SnapshotChange{Op: SnapshotPut, Stream: c.Stream, Time: testTime, Data: text})
		if i%7 == 6 { // leaves copies in free pages
			succeed(t, sound.Flush())
		}
	}
	succeed(t, sound.Flush())
	var file bytes.Buffer
	var spots, ofKeys []int
	succeed(t, sound.db.View(func(tx *bolt.Tx) error {
		_, err := tx.WriteTo(&file)
		ofKeys = spotsOfHeaders(file.Bytes(), int(tx.Bucket(bucketKeys).Root()))
		spots = slices.Concat(ofKeys, spotsOfHeaders(file.Bytes(), int(tx.Bucket(bucketBodies).Root())),
			spotsOfFreeList(t, tx, file.Bytes()))
		return err
	}))
	cfg, proved := sound.cfg, 0
	cfg.Path, cfg.OnFatal = filepath.Join(t.TempDir(), "state.db"), func(error) {}
	for _, at := range spots {
		bad := bytes.Clone(file.Bytes())
		bad[at] ^= 1
		readable := func(f *FSM) (n int) {
			for position := range uint64(24) {
				if _, err := f.Item(position + 1); err == nil && position != 13 {
					n++
				}
			}
			return n
		}
		before := 0
		if !isProvedErased(t, cfg, bad, person, data, func(f *FSM) { before = readable(f) }) {
			continue
		}
		proved++
		f, err := Open(cfg)
		succeed(t, err)
		// Any flush of keys believes the length of their pages, and may free a page too many.
		isByFlush := at%4096 == 12 && slices.Contains(ofKeys, at) && errors.Is(f.Verify(t.Context()), ErrDamaged)
		if after := readable(f); after < before && !isByFlush {
			t.Errorf("with byte %d damaged, an erasure leaves %d of %d other events", at, after, before)
		}
		f.Close()
	}
	if proved < 20 || len(spots)-proved < 20 {
		t.Errorf("%d of %d erasures were proved", proved, len(spots))
	}
}

// spotsOfFreeList returns where the free list has its count, and the low bytes of its ids.
func spotsOfFreeList(t *testing.T, tx *bolt.Tx, file []byte) []int {
	at := 4096 * int(binary.LittleEndian.Uint64(file[48:])) // WriteTo has made both meta pages alike
	info, err := tx.Page(at / 4096)
	if err != nil || info.Type != "freelist" || info.Count < 2 {
		t.Fatalf("the free list is %+v: %v", info, err)
	}
	spots := []int{at + 10}
	for i := range info.Count {
		spots = append(spots, at+16+8*i)
	}
	return spots
}

// spotsOfHeaders returns where the pages below one have their overflow, their elements' flags, and their keys.
func spotsOfHeaders(file []byte, page int) (spots []int) {
	le, at := binary.LittleEndian, page*4096
	spots = append(spots, at+12)
	for i := range int(le.Uint16(file[at+10:])) {
		element := at + 16 + 16*i
		if isBranch := le.Uint16(file[at+8:]) == 1; isBranch {
			key := element + int(le.Uint32(file[element:]))
			spots = append(spots, key+2, key+3)
			spots = append(spots, spotsOfHeaders(file, int(le.Uint64(file[element+8:])))...)
		} else {
			key := element + int(le.Uint32(file[element+4:]))
			spots = append(spots, element, key+6)
		}
	}
	return spots
}

func TestHealingAnEventWithABlockOfZeroes(t *testing.T) {
	for _, wrong := range []int{1, 500} {
		f, c := openOnDisk(t, "a"), cmd("s", api.ExpectAny, "a")
		c.Events[0].JSON = false
		c.Events[0].Data = append(testevents.RandomText(rand.New(rand.NewPCG(1, 2)), 60_000), make([]byte, 5000)...)
		mustApply(t, f, c)
		succeed(t, f.Flush())
		item, _ := f.Item(1)
		succeed(t, f.db.Update(func(tx *bolt.Tx) error {
			block := readBlock(tx.Bucket(bucketBodies), 3)
			clear(block[100:][:wrong])
			return writeBlock(tx.Bucket(bucketBodies), 3, block)
		}))
		if err := f.Verify(t.Context()); !errors.Is(err, ErrDamaged) {
			t.Fatal(err)
		}
		succeed(t, errors.Join(f.Heal(1, item), f.Verify(t.Context())))
		succeed(t, f.read(func(v *readTx) error {
			stored, err := v.disk.stored(1)
			if !isReference(stored) {
				t.Error("the healed event is not packed")
			}
			return err
		}))
	}
}

func TestADamagedKeyInTheLastPageDoesNotSpread(t *testing.T) {
	large := func(random *rand.Rand) []byte { return testevents.RandomText(random, 60_000) }
	sound := openOnDisk(t, "a")
	fillWith(t, sound, 5, 5, large)
	file, spots := fileAndSpots(t, sound)
	cfg := sound.cfg
	cfg.Path = filepath.Join(t.TempDir(), "state.db")
	for i := range 16 { // each low bit of the last two keys
		bad := bytes.Clone(file)
		bad[spots[len(spots)-3-i/8*3]] ^= 1 << (i % 8)
		succeed(t, os.WriteFile(cfg.Path, bad, 0o600))
		f, err := Open(cfg)
		succeed(t, err)
		fillWith(t, f, 3, 1, large)
		for _, position := range []uint64{1, 2, 3, 4, 6, 7, 8} {
			if _, err := f.ReadAll(AllQuery{After: position - 1, Limit: 1, MaxBytes: noLimit}); err != nil {
				t.Errorf("case %d: %v", i, err)
			}
		}
		f.Close()
	}
}

func TestHealingBesideAHugeHole(t *testing.T) {
	f := openOnDisk(t, "a")
	fillWith(t, f, 2, 2, orders(2048))
	succeed(t, f.db.Update(func(tx *bolt.Tx) error { // as if a petabyte had been scavenged
		return tx.Bucket(bucketMeta).Put(bucketBodies, seal(bucketBodies, u64(1<<50)))
	}))
	item, _ := f.Item(2)
	succeed(t, f.db.Update(func(tx *bolt.Tx) error {
		reference := bytes.Clone(tx.Bucket(bucketEvents).Get(u64(2)))
		reference[6] ^= 1
		return tx.Bucket(bucketEvents).Put(u64(2), reference)
	}))
	succeed(t, errors.Join(f.Heal(2, item), f.Verify(t.Context())))
}

// A stub is longer than a reference, and scattered holes free no page.
func TestErasingAFewPackedEventsHardlyGrowsTheFile(t *testing.T) {
	f := openOnDisk(t, "a")
	fillWith(t, f, 5000, 500, orders(2048))
	before, _ := f.Bytes()
	for i := range 3 {
		carry(t, f, eraseOf(fmt.Sprint("s", 3*i)))
		succeed(t, scrubAll(f.Scrub()))
		if after, _ := f.Bytes(); after > before+before/100 {
			t.Errorf("%d bytes before, and %d after erasing %d of ten streams", before, after, i+1)
		}
	}
}

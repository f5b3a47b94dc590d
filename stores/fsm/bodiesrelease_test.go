//go:build !race

package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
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
		succeed(t, os.WriteFile(cfg.Path, bad, 0o600))
		f, err := Open(cfg)
		succeed(t, err)
		for position := range uint64(24 * (i % 2)) { // Heal leaves sound events alone
			item, _ := sound.Item(position + 1)
			if f.Heal(position+1, item); f.failure() != nil {
				t.Fatalf("with byte %d damaged, healing stops the replica: %v", at, f.failure())
			}
		}
		applied, _ := f.Applied()
		l := entry(applied + 1)
		l.Data = EncodeBodies([]Body{ChangeBody(eraseOf(stream))})
		f.Apply(l)
		if f.Gone().Erasures < 2 || scrubAll(f.Scrub()) != nil {
			refused++
		} else {
			proved++
			left, _ := os.ReadFile(cfg.Path)
			for part := data[stream]; len(part) > 0; part = part[32:] {
				if bytes.Contains(left, part[:32]) {
					t.Fatalf("with byte %d damaged, the scrub leaves data of %s", at, stream)
				}
			}
		}
		f.Close()
	}
	if proved < 100 || refused < 100 {
		t.Errorf("%d erasures were proved, and %d refused", proved, refused)
	}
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

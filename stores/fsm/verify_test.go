package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm/runs"
)

func mustChange(t *testing.T, f *FSM, c Change) {
	t.Helper()
	if _, refused := take(t, f, c); refused != nil {
		t.Fatal(refused)
	}
}

// variedState returns a state with events, tags, snapshots, a deleted stream and free pages.
func variedState(t *testing.T) *FSM {
	t.Helper()
	f := openNew(t)
	for round := range 6 {
		var cmds []Append
		for i := range 40 {
			c := cmd(fmt.Sprint("s", i), api.ExpectAny, fmt.Sprint("e", round, "-", i))
			c.Events[0].Tags = []string{fmt.Sprint("tag", i%7)}
			cmds = append(cmds, c)
		}
		mustApply(t, f, cmds...)
	}
	for i := range 40 {
		mustChange(t, f, &SnapshotChange{
			Op: SnapshotPut, Stream: fmt.Sprint("s", i), Version: 2, Data: bytes.Repeat([]byte{'x'}, 150),
		})
	}
	mustChange(t, f, &StreamChange{Op: StreamDelete, Stream: "s3", Expected: api.ExpectAny})
	for more := true; more; {
		did, err := f.Scavenge()
		if err != nil {
			t.Fatal(err)
		}
		more = did.More
	}
	return f
}

// content returns every key and value that bbolt finds, both by iterating and by lookup, and checks the pages
// with bbolt's own checker.
func content(t *testing.T, path string) string {
	t.Helper()
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var all bytes.Buffer
	db.View(func(tx *bolt.Tx) error {
		for err := range tx.Check() {
			fmt.Fprintln(&all, err)
		}
		return tx.ForEach(func(name []byte, b *bolt.Bucket) error {
			return b.ForEach(func(k, v []byte) error {
				_, err := fmt.Fprintf(&all, "%s %x %x %x\n", name, k, v, b.Get(k))
				return err
			})
		})
	})
	return all.String()
}

// keyBytes returns the offsets of the buckets' keys in the file. bbolt lays a file out differently each time,
// so offsets drawn from a seed would hit these few bytes only by chance.
func keyBytes(t *testing.T, path string, raw []byte, buckets ...[]byte) (places []int) {
	t.Helper()
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	db.View(func(tx *bolt.Tx) error {
		for _, name := range buckets {
			tx.Bucket(name).ForEach(func(k, v []byte) error {
				pair := slices.Concat(k, v)
				for from := 0; bytes.Contains(raw[from:], pair); from++ { // free pages may have it too
					from += bytes.Index(raw[from:], pair)
					for i := range k {
						places = append(places, from+i)
					}
				}
				return nil
			})
		}
		return nil
	})
	return places
}

// Wherever a bit flips in a copy, the copy is refused or has the same contents as the original.
func TestACopyWithAFlippedBitIsRefused(t *testing.T) {
	f := variedState(t)
	sound, path := snapshotOf(t, f), filepath.Join(t.TempDir(), "copy")
	verifyCopy := func(raw []byte) error {
		if err := os.WriteFile(path, raw, 0o600); err != nil {
			t.Fatal(err)
		}
		return VerifyFile(t.Context(), path, f.cfg.Store, f.cfg.Incarnation)
	}
	if err := verifyCopy(sound); err != nil {
		t.Fatal(err)
	}
	want, random, page := content(t, path), rand.New(rand.NewPCG(1, 1)), os.Getpagesize()
	var places []int
	// Skips bbolt's two meta pages, which the sender rewrites.
	for start := 2 * page; start+page <= len(sound); start += page {
		used := len(bytes.TrimRight(sound[start:start+page], "\x00"))
		for i := 0; i < 32 && used > 0; i++ {
			places = append(places, start+i, start+random.IntN(used))
		}
	}
	places = append(places, keyBytes(t, path, sound, bucketMeta, runs.BucketFilters)...)
	refused := 0
	for _, at := range places {
		raw, bit := bytes.Clone(sound), random.IntN(8)
		raw[at] ^= 1 << bit
		switch err := verifyCopy(raw); {
		case errors.Is(err, ErrDamaged):
			refused++
		case err != nil:
			t.Errorf("bit %d of byte %d: %v", bit, at, err)
		case content(t, path) != want:
			t.Errorf("bit %d of byte %d (page %d) changes the content, and is not noticed", bit, at, at/page)
		}
	}
	if refused < len(places)/3 {
		t.Errorf("%d of %d flips were refused; that shows little", refused, len(places))
	}
}

// Verify finds nothing wrong with a state that is written to meanwhile.
func TestVerifyBesideWrites(t *testing.T) {
	f := variedState(t)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() {
		var err error
		for err == nil {
			err = f.Verify(ctx)
		}
		ended <- err
	}()
	for i := range 200 {
		stream := fmt.Sprint("s", i%40)
		mustApply(t, f, cmd(stream, api.ExpectAny, fmt.Sprint("later", i)))
		if i%3 == 0 {
			mustChange(t, f, &StreamChange{Op: StreamDelete, Stream: stream, Expected: api.ExpectAny})
		}
		if _, err := f.Scavenge(); err != nil {
			t.Error(err)
		}
	}
	stop()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

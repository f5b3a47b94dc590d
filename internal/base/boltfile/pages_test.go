//go:build !race

package boltfile

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"
)

func pagesOf(t *testing.T, path string, fn func(*Pages)) {
	t.Helper()
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true})
	must(t, err)
	defer db.Close()
	must(t, db.View(func(tx *bolt.Tx) error {
		p, err := PagesOf(tx)
		must(t, err)
		fn(p)
		return nil
	}))
}

// The file has trees of one to three levels, and a few values that take several pages.
func TestCheckFreeListFindsEveryFlippedBitInFewPages(t *testing.T) {
	const size = 1024
	path, random := filepath.Join(t.TempDir(), "file.db"), rand.New(rand.NewPCG(1, 2))
	db, err := bolt.Open(path, 0o600, &bolt.Options{PageSize: size, NoSync: true})
	must(t, err)
	for round, count := range []int{1, 8, 300, 10_000, 1, 1, 20, 20} {
		must(t, db.Update(func(tx *bolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte{byte(round % 4)})
			for i := 0; i < count && err == nil; i++ {
				value := make([]byte, 60+3*size*(random.IntN(500)/499))
				err = b.Put(binary.BigEndian.AppendUint32(nil, random.Uint32()), value)
			}
			return err
		}))
	}
	must(t, db.Close())
	var list, free int64
	pagesOf(t, path, func(p *Pages) {
		read := int64(0)
		must(t, p.CheckFreeList(1, func() error { read++; return nil }))
		if read > p.meta.pages/8 {
			t.Errorf("%d of %d pages are read", read, p.meta.pages)
		}
		list = p.meta.freeList * size
		free = int64(binary.NativeEndian.Uint16(p.data[list+10:]))
	})
	if free < 10 {
		t.Fatalf("only %d pages are free", free)
	}
	sound := contentOf(t, path)
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer file.Close()
	spots := []int64{list + 10, list + 11, list + 12}
	for i := range free {
		spots = append(spots, list+headerSize+8*i, list+headerSize+8*i+1)
	}
	for _, at := range spots {
		for bit := range 8 {
			_, err := file.WriteAt([]byte{sound[at] ^ 1<<bit}, at)
			must(t, err)
			pagesOf(t, path, func(p *Pages) {
				if err := p.CheckFreeList(1, func() error { return nil }); !errors.Is(err, ErrPages) {
					t.Errorf("with bit %d of the free list's byte %d flipped: %v", bit, at-list, err)
				}
			})
		}
		_, err := file.WriteAt(sound[at:at+1], at)
		must(t, err)
	}
}

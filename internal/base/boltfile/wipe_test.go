//go:build !race

package boltfile

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/internal/base/disk"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func contentOf(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return b
}

// littered returns a file with 500 keys, and with secrets in free pages and after its last commit.
func littered(t *testing.T) *bolt.DB {
	path := filepath.Join(t.TempDir(), "file.db")
	db, err := bolt.Open(path, 0o600, nil)
	must(t, err)
	each := func(n int, name string, do func(b *bolt.Bucket, key []byte) error) {
		must(t, db.Update(func(tx *bolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte("b"))
			for i := 0; i < n && err == nil; i++ {
				err = do(b, fmt.Appendf(nil, "%04d-%s", i, name))
			}
			return err
		}))
	}
	put := func(b *bolt.Bucket, key []byte) error { return b.Put(key, bytes.Repeat(key, 20)) }
	each(500, "other", put)
	each(500, "secret", put)
	each(500, "secret", (*bolt.Bucket).Delete)
	metas := contentOf(t, path)[:2*os.Getpagesize()]
	each(3000, "secret", put) // simulates a power failure after this commit's data pages, before its meta page
	must(t, db.Close())
	must(t, os.WriteFile(path, append(metas, contentOf(t, path)[len(metas):]...), 0o600))
	db, err = bolt.Open(path, 0o600, nil)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

// whole opens a copy of the file, as after a power cut.
func whole(t *testing.T, of string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "copy.db")
	must(t, os.WriteFile(path, contentOf(t, of), 0o600))
	db, err := bolt.Open(path, 0o600, nil)
	must(t, err)
	defer db.Close()
	must(t, db.View(func(tx *bolt.Tx) (err error) {
		for flaw := range tx.Check() {
			err = errors.Join(err, flaw)
		}
		for i := range 500 {
			if key := fmt.Appendf(nil, "%04d-other", i); !bytes.Equal(tx.Bucket([]byte("b")).Get(key),
				bytes.Repeat(key, 20)) {
				return fmt.Errorf("%s is lost", key)
			}
		}
		return err
	}))
}

func TestWipeLeavesOnlyTheLastCommit(t *testing.T) {
	for name, punch := range map[string]func(*os.File, int64, int64) error{
		"holes":    disk.PunchHole,
		"no holes": func(*os.File, int64, int64) error { return disk.ErrNoHoles },
	} {
		t.Run(name, func(t *testing.T) {
			db, secret := littered(t), []byte("secret")
			tx, err := db.Begin(true)
			must(t, err)
			defer tx.Rollback()
			if b := contentOf(t, db.Path()); !bytes.Contains(b[:tx.Size()], secret) ||
				!bytes.Contains(b[tx.Size():], secret) {
				t.Fatal("the test looks for what is not there")
			}
			file, err := os.OpenFile(db.Path(), os.O_RDWR, 0)
			must(t, err)
			defer file.Close()
			must(t, wipe(tx, file, func(f *os.File, offset, length int64) error {
				whole(t, db.Path())
				return punch(f, offset, length)
			}))
			if n := bytes.Count(contentOf(t, db.Path()), secret); n > 0 {
				t.Errorf("%d secrets are left", n)
			}
			whole(t, db.Path())
		})
	}
}

// A free list of 65,535 pages or more has a different format.
func TestWipeOfManyPages(t *testing.T) {
	const page = 256
	db, err := bolt.Open(filepath.Join(t.TempDir(), "file.db"), 0o600, &bolt.Options{PageSize: page, NoSync: true})
	must(t, err)
	defer db.Close()
	secret := []byte("a secret")
	must(t, db.Update(func(tx *bolt.Tx) error {
		b, err := tx.CreateBucket(secret)
		must(t, err)
		return b.Put(secret, bytes.Repeat(secret, manyFree*page/len(secret)))
	}))
	must(t, db.Update(func(tx *bolt.Tx) error { return tx.DeleteBucket(secret) }))
	must(t, db.Update(Wipe))
	if bytes.Contains(contentOf(t, db.Path()), secret) {
		t.Error("a secret is left")
	}
}

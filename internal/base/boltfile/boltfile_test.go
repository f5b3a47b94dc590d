package boltfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"
)

// Open parses bbolt's format: for every file length, it agrees with the size that bbolt's own transaction reports.
func TestOpen(t *testing.T) {
	check := func(path string) error {
		f, err := Open(path, os.O_RDONLY, 0)
		if err == nil {
			f.Close()
		}
		return err
	}
	path := filepath.Join(t.TempDir(), "file.db")
	if err := check(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a file that is not there: %v", err)
	}
	db, err := bolt.Open(path, 0o600, &bolt.Options{Timeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	var used int64
	for i := range 5 { // each commit alternates which of the two meta pages is the newer
		err := db.Update(func(tx *bolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte("b"))
			if err == nil {
				err = b.Put([]byte{byte(i)}, make([]byte, 20_000))
			}
			return err
		})
		if err == nil {
			err = db.View(func(tx *bolt.Tx) error { used = tx.Size(); return nil })
		}
		if err != nil {
			t.Fatal(err)
		}
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		copied := filepath.Join(t.TempDir(), "copy.db")
		for _, row := range []struct {
			bytes int64
			want  error
		}{{0, nil}, {used, nil}, {int64(len(whole)), nil}, {used - 1, ErrShort}, {used / 2, ErrShort}, {
			int64(2 * os.Getpagesize()), ErrShort,
		}} {
			if err := os.WriteFile(copied, whole[:row.bytes], 0o600); err != nil {
				t.Fatal(err)
			}
			if err := check(copied); row.bytes > 0 && !errors.Is(err, row.want) {
				t.Errorf("%d of %d bytes in use: %v, wanted %v", row.bytes, used, err, row.want)
			}
		}
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestGuard(t *testing.T) {
	boom := errors.New("boom")
	if err := Guard(func() error { return boom }); err != boom {
		t.Errorf("an error: %v", err)
	}
	var p *PanicError
	if err := Guard(func() error { panic("a page") }); !errors.As(err, &p) || p.Fault() || p.Error() != "a page" {
		t.Errorf("a panic: %v", err)
	}
	var none []int
	if err := Guard(func() error { _ = none[len(none)]; return nil }); !errors.As(err, &p) || p.Fault() {
		t.Errorf("a bug: %v", err)
	}
}

package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"

	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/quorate/quorate/internal/base/boltfile"
	"github.com/quorate/quorate/stores/fsm/runs"
)

// The state file is memory-mapped. All code that reads it, on any goroutine, runs inside guard and starts
// its transactions with begin. A truncated file or a failing disk then stops only this replica, not the
// node.

// guard turns a panic, which is how bbolt reacts to a corrupt page, into ErrPanic, and a memory fault into
// ErrDamaged.
func guard(fn func() error) error {
	err := boltfile.Guard(fn)
	p, panicked := err.(*boltfile.PanicError) // a PanicError is never wrapped
	switch {
	case !panicked:
		return err
	case p.Fault():
		return fmt.Errorf("%w: %w", ErrDamaged, p)
	}
	return fmt.Errorf("%w: %w", ErrPanic, p)
}

// openBolt opens a state file. It returns ErrDamaged if bbolt cannot use the file or the file is truncated.
// Any other error, such as a locked file or denied permission, implies nothing about the content.
func openBolt(path string, opts *bolt.Options) (db *bolt.DB, err error) {
	opts.Timeout, opts.OpenFile = lockWait, boltfile.Open
	err = guard(func() (err error) {
		db, err = bolt.Open(path, 0o640, opts)
		return err
	})
	for _, flaw := range []error{
		boltfile.ErrShort, berrors.ErrInvalid, berrors.ErrVersionMismatch, berrors.ErrChecksum,
	} {
		if errors.Is(err, flaw) {
			return nil, fmt.Errorf("%w: open %s: %w", ErrDamaged, path, err)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return db, nil
}

// FullLength reports whether the state file is as long as its last commit says. It reads only the
// file's first pages.
func FullLength(path string) bool { return boltfile.Whole(path) }

// begin is db.Begin that fails when the file's header cannot be read. The map must not be replaced
// meanwhile, which f.file ensures.
//
// The caller must end the transaction with Rollback, which reads nothing. bbolt's Update is avoided because
// it reads the free list when its function panics, and that read can fault as well.
func begin(db *bolt.DB, writable bool) (tx *bolt.Tx, err error) {
	err = guard(func() (err error) {
		tx, err = boltfile.Begin(db, writable)
		return err
	})
	if errors.Is(err, boltfile.ErrHeader) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return tx, err
}

// within runs fn in a transaction of its own, and commits it when it is for writing.
func within(db *bolt.DB, writable bool, fn func(tx *bolt.Tx) error) error {
	tx, err := begin(db, writable)
	if err != nil {
		return err
	}
	defer tx.Rollback() // does nothing after the commit
	return guard(func() error {
		if err := fn(tx); err != nil || !writable {
			return err
		}
		return tx.Commit()
	})
}

// checkLength refuses a file that was removed or truncated since it was opened. A later write would extend
// a truncated file to its old length, with zeros in place of the lost data.
func checkLength(path string, tx *bolt.Tx) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: the state file was removed while it was open", ErrDamaged)
	}
	if err != nil {
		return err
	}
	if info.Size() < tx.Size() {
		return fmt.Errorf("%w: %w: it has %d bytes, and its last commit %d",
			ErrDamaged, boltfile.ErrShort, info.Size(), tx.Size())
	}
	return nil
}

// disk is the flushed part of the state in one read transaction. It belongs to one goroutine.
type disk struct {
	tx                  *bolt.Tx
	events, names, keys *bolt.Bucket
	st                  state
	runs                runs.Set
	packed              unpacker
}

func openDisk(tx *bolt.Tx) (*disk, error) {
	d := &disk{tx: tx, events: tx.Bucket(bucketEvents), names: tx.Bucket(bucketNames), keys: tx.Bucket(bucketKeys)}
	if bodies := tx.Bucket(bucketBodies); bodies != nil {
		d.packed.cursor = bodies.Cursor()
	}
	if err := d.st.read(tx); err != nil {
		return nil, err
	}
	manifest, err := unseal(keyManifest, tx.Bucket(bucketMeta).Get(keyManifest))
	if err != nil {
		return nil, err
	}
	if d.runs, err = runs.Open(tx, manifest); err != nil {
		return nil, err
	}
	return d, nil
}

func writeManifest(tx *bolt.Tx, m *runs.Manifest) error {
	return tx.Bucket(bucketMeta).Put(keyManifest, seal(keyManifest, m.Encode()))
}

func hash64(s string) uint64 {
	if isAlias(s) {
		return binary.BigEndian.Uint64([]byte(s[1:9]))
	}
	sum := sha256.Sum256([]byte(s))
	return binary.BigEndian.Uint64(sum[:])
}

// record returns the record of the event at the position.
func (d *disk) record(position uint64) ([]byte, error) {
	value, err := d.stored(position)
	return d.packed.recordOf(position, value), err
}

// stored returns the record, or the reference that stands for it.
func (d *disk) stored(position uint64) ([]byte, error) {
	var key [8]byte
	binary.BigEndian.PutUint64(key[:], position)
	if v := d.events.Get(key[:]); v != nil {
		return v, nil
	}
	return nil, fmt.Errorf("%w: events: position %d is missing", ErrDamaged, position)
}

// name returns the name of a stream number.
func (d *disk) name(number uint64) (string, error) {
	name, err := d.rawName(number)
	return string(name), err
}

// rawName returns the name in the transaction's memory.
func (d *disk) rawName(number uint64) ([]byte, error) {
	var key [8]byte
	binary.BigEndian.PutUint64(key[:], number)
	v := d.names.Get(key[:])
	if v == nil {
		return nil, fmt.Errorf("%w: names: stream number %d is missing", ErrDamaged, number)
	}
	name, err := unseal(key[:], v)
	if err != nil {
		return nil, fmt.Errorf("names: stream number %d: %w", number, err)
	}
	return name, nil
}

// head returns the head of the stream with the name or alias; its count is 0 when there is none.
func (d *disk) head(name string) (h head, err error) {
	hash := hash64(name)
	for _, r := range d.runs.Of(runs.Heads) {
		err := d.runs.Scan(r, hash, func(key, value []byte) (bool, error) {
			number := binary.BigEndian.Uint64(key[8:])
			is, err := d.rawName(number)
			if err != nil || string(is) != name && aliasOf(string(is)) != aliasOf(name) {
				return true, err
			}
			h, err = decodeHead(number, value)
			return false, err
		})
		if err != nil || h.count > 0 {
			return h, err
		}
	}
	return h, nil
}

// candidates calls fn with the positions of events whose ids have the hash, until it returns false.
func (d *disk) candidates(hash uint64, fn func(position uint64) (more bool, err error)) error {
	for _, r := range d.runs.Of(runs.IDs) {
		more := true
		err := d.runs.Scan(r, hash, func(key, _ []byte) (bool, error) {
			var err error
			more, err = fn(parsePosition(key[8:]))
			return more, err
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// idEntry maps the hash of an event id to the event's position.
type idEntry struct{ hash, position uint64 }

func (e idEntry) key() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 16), e.hash)
	var p [8]byte
	binary.BigEndian.PutUint64(p[:], e.position)
	return append(b, bytes.TrimLeft(p[:], "\x00")...)
}

func parsePosition(b []byte) (p uint64) {
	for _, c := range b {
		p = p<<8 | uint64(c)
	}
	return p
}

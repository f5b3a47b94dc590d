package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/stores/fsm/runs"
)

// disk is the flushed part of the state in one read transaction. It belongs to one goroutine.
type disk struct {
	tx                  *bolt.Tx
	events, names, keys *bolt.Bucket
	st                  state
	runs                runs.Set
}

func openDisk(tx *bolt.Tx) (*disk, error) {
	d := &disk{tx: tx, events: tx.Bucket(bucketEvents), names: tx.Bucket(bucketNames), keys: tx.Bucket(bucketKeys)}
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

// idEntry is where an event with an id of the hash is.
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

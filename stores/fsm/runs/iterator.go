package runs

import (
	"bytes"
	"encoding/binary"
	"fmt"

	bolt "go.etcd.io/bbolt"
)

// Scan calls fn for the entries of a run whose keys begin with the hash, in key order, until fn
// returns false.
func (s *Set) Scan(r *Run, hash uint64, fn func(key, value []byte) (more bool, err error)) error {
	if ok, err := s.MayHold(r, hash); !ok || err != nil {
		return err
	}
	var prefix [8]byte
	binary.BigEndian.PutUint64(prefix[:], hash)
	it, err := s.Iterate(r, prefix[:])
	if err != nil {
		return err
	}
	for it.OK && bytes.HasPrefix(it.Key, prefix[:]) {
		more, err := fn(it.Key, it.Value)
		if err != nil || !more {
			return err
		}
		if err := it.Next(); err != nil {
			return err
		}
	}
	return nil
}

// Iterator walks a run's entries in key order, either way.
type Iterator struct {
	run        *Run
	cursor     *bolt.Cursor
	block      block
	fence      []byte // the current block's lower boundary key
	i          int
	OK         bool // whether the iterator is at an entry
	Key, Value []byte
}

// Iterate returns an iterator at the first entry whose key is not below from. If there is none, Prev moves to
// the run's last entry.
func (s *Set) Iterate(r *Run, from []byte) (*Iterator, error) {
	it := &Iterator{run: r, cursor: s.blocks.Cursor()}
	want := append(u64(r.ID), from...)
	k, v := it.cursor.Seek(want)
	if !bytes.Equal(k, want) { // the block that holds from begins before it
		if k == nil {
			k, v = it.cursor.Last()
		} else {
			k, v = it.cursor.Prev()
		}
	}
	if err := it.open(k, v); err != nil {
		return nil, err
	}
	if !it.OK {
		return nil, fmt.Errorf("%w: run %d has no block for the key %x", ErrDamaged, r.ID, from)
	}
	if bytes.Compare(from, it.fence) < 0 || it.block.end != nil && bytes.Compare(from, it.block.end) >= 0 {
		return nil, fmt.Errorf("%w: run %d: the key %x lies outside its block", ErrDamaged, r.ID, from)
	}
	it.i = it.block.find(from)
	return it, it.load()
}

func (it *Iterator) open(k, v []byte) (err error) {
	it.OK = len(k) >= 8 && binary.BigEndian.Uint64(k) == it.run.ID
	if it.OK {
		it.block, err = openBlock(k, v)
		it.fence, it.i = k[8:], 0
	}
	return err
}

// load makes Key and Value the entry at i, or the first of the next block.
func (it *Iterator) load() error {
	for it.i >= it.block.n {
		end := it.block.end
		if end == nil {
			it.OK = false
			return nil
		}
		k, v := it.cursor.Next()
		if err := it.open(k, v); err != nil {
			return err
		}
		if !it.OK || !bytes.Equal(k[8:], end) {
			return fmt.Errorf("%w: run %d: the block that begins with %x is missing", ErrDamaged, it.run.ID, end)
		}
	}
	it.Key, it.Value = it.block.entry(it.i)
	return nil
}

// Next advances to the next entry.
func (it *Iterator) Next() error {
	it.i++
	return it.load()
}

// Prev moves to the previous entry.
func (it *Iterator) Prev() error {
	it.i--
	for it.i < 0 {
		fence := it.fence
		if len(fence) == 0 {
			it.OK = false
			return nil
		}
		k, v := it.cursor.Prev()
		if err := it.open(k, v); err != nil {
			return err
		}
		if !it.OK || !bytes.Equal(it.block.end, fence) {
			return fmt.Errorf("%w: run %d: the block before %x is missing", ErrDamaged, it.run.ID, fence)
		}
		it.i = it.block.n - 1
	}
	it.OK = true
	it.Key, it.Value = it.block.entry(it.i)
	return nil
}

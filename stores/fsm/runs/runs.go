// Package runs keeps the indexes of a state file as sorted, immutable runs in two bbolt buckets.
//
// A flush adds one run to each tree, and does a bounded step of merging (compaction.go). A run is a
// chain of blocks (block.go), and has a filter if its keys begin with hashes (bloom.go). The caller
// owns the transactions, and stores the [Manifest] in the one that wrote the runs.
//
// The promise: a lookup finds every entry that was written, or fails with [ErrDamaged].
package runs

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// ErrDamaged means that what the disk holds is not what was written.
var ErrDamaged = errors.New("damaged")

// The buckets, which the caller creates.
var (
	BucketBlocks  = []byte("runs")
	BucketFilters = []byte("filters")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Set is one transaction's view of the runs. It belongs to one goroutine.
type Set struct {
	Manifest
	blocks, filters *bolt.Bucket
	order           [Trees][]*Run
}

// Open returns the runs that the encoded manifest names.
func Open(tx *bolt.Tx, manifest []byte) (Set, error) {
	m, err := decodeManifest(manifest)
	s := Set{Manifest: m, blocks: tx.Bucket(BucketBlocks), filters: tx.Bucket(BucketFilters)}
	for tree := range s.order {
		s.order[tree] = m.newest(uint8(tree))
	}
	return s, err
}

// Of returns the runs of a tree, newest first.
func (s *Set) Of(tree uint8) []*Run { return s.order[tree] }

// Verify checks that the buckets hold what the manifest says and nothing else. It calls check for
// every entry.
func (s *Set) Verify(check func(r *Run, key, value []byte) error) error {
	known := slices.Clone(s.Drops)
	for _, j := range s.Merges {
		known = append(known, j.out.ID)
	}
	for _, r := range slices.Concat(s.order[:]...) {
		known = append(known, r.ID)
		var entries uint64
		it, err := s.Iterate(r, nil)
		for ; err == nil && it.OK; err = it.Next() {
			entries++
			if err := check(r, it.Key, it.Value); err != nil {
				return err
			}
		}
		if err != nil {
			return err
		}
		if entries != r.Entries {
			return fmt.Errorf("%w: run %d: wanted %d entries, found %d", ErrDamaged, r.ID, r.Entries, entries)
		}
	}
	// Also visits the output of unfinished merges.
	each := func(b *bolt.Bucket, check func(key, value []byte) error) error {
		return b.ForEach(func(key, value []byte) error {
			if len(key) < 8 || !slices.Contains(known, binary.BigEndian.Uint64(key)) {
				return fmt.Errorf("%w: %x belongs to no run", ErrDamaged, key)
			}
			return check(key, value)
		})
	}
	return cmp.Or(each(s.filters, checkChunk), each(s.blocks, func(key, value []byte) error {
		_, err := openBlock(key, value)
		return err
	}))
}

func u64(v uint64) []byte { return binary.BigEndian.AppendUint64(nil, v) }

func appendBytes(b, v []byte) []byte { return append(binary.AppendUvarint(b, uint64(len(v))), v...) }

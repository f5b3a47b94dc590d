package runs

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// Unlist removes the names, which must be sorted, from the tree List, so that they remain in no block,
// boundary key or merge cursor. It is the only operation that modifies a run, and rewrites only the blocks
// around the names. tx is newer than the transaction of s. Afterwards only the Manifest of s is valid.
func (s *Set) Unlist(tx *bolt.Tx, names []string) error {
	for _, r := range s.order[List] {
		var from []byte // blocks before this key are done
		for _, name := range names {
			if name < string(from) {
				continue
			}
			it, err := s.Iterate(r, []byte(name))
			if err != nil {
				return err
			}
			if !it.OK || string(it.Key) != name {
				continue
			}
			s.abandonMerges(r, it.Key)
			if from, err = s.rewrite(tx, it, names); err != nil {
				return err
			}
			if from == nil {
				break
			}
		}
	}
	return s.drop(tx, math.MaxInt) // the inputs of finished merges still contain the names
}

// abandonMerges cancels any merge of the run that has reached the key. The merge will be planned again.
func (s *Set) abandonMerges(r *Run, key []byte) {
	s.Merges = slices.DeleteFunc(s.Merges, func(j Merge) bool {
		has := slices.Contains(j.inputs, r.ID) && bytes.Compare(j.Cursor, key) >= 0
		if has {
			s.Drops = append(s.Drops, j.out.ID)
		}
		return has
	})
}

// rewrite rewrites the iterator's block without the names. It also rewrites each neighbouring block whose
// boundary key is one of the names. It returns the end of the last rewritten block.
func (s *Set) rewrite(tx *bolt.Tx, it *Iterator, names []string) (end []byte, err error) {
	goes := func(key []byte) bool {
		_, found := slices.BinarySearch(names, string(key))
		return found
	}
	r, fence, blocks := it.run, it.fence, tx.Bucket(BucketBlocks)
	// the previous block's fence is not one of the names, or both blocks would have been rewritten together
	if goes(fence) {
		if err := it.open(it.cursor.Prev()); err != nil {
			return nil, err
		}
		if !it.OK || !bytes.Equal(it.block.end, fence) {
			return nil, missingBlock(r)
		}
	}
	w := newRunWriter(tx, r, it.fence)
	for {
		key := append(u64(r.ID), it.fence...)
		if blocks.Get(key) == nil { // a cursor steps past a damaged key of a branch, and Delete does not
			return nil, missingBlock(r)
		}
		if err := blocks.Delete(key); err != nil {
			return nil, err
		}
		r.Blocks, r.Entries = r.Blocks-1, r.Entries-uint64(it.block.n)
		for i := range it.block.n {
			if key, value := it.block.entry(i); !goes(key) {
				if err := w.add(key, value); err != nil {
					return nil, err
				}
			}
		}
		end = it.block.end
		if !goes(end) {
			return end, w.put(end)
		}
		if err := it.open(it.cursor.Next()); err != nil {
			return nil, err
		}
		if !it.OK || !bytes.Equal(it.fence, end) {
			return nil, missingBlock(r)
		}
	}
}

func missingBlock(r *Run) error {
	return fmt.Errorf("%w: run %d: a block is missing", ErrDamaged, r.ID)
}

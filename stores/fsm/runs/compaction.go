package runs

import (
	"bytes"
	"encoding/binary"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// Bounds limit the work on runs that a flush does in addition to writing its own entries.
type Bounds struct {
	MergeBase int // entries merged per tree
	MergeRate int // further entries merged for each flushed event
	DropBase  int // blocks deleted across all trees, plus one for every eight events
}

// UsualBounds merge a dozen entries for each new one. An entry is merged once per tier, so that is enough
// for a store of 10^11 events.
var UsualBounds = Bounds{MergeBase: 4096, MergeRate: 12, DropBase: 512}

// runWriter writes a run's blocks in key order.
type runWriter struct {
	bucket *bolt.Bucket
	filter *filterWriter
	run    *Run
	block  blockBuilder
}

func newRunWriter(tx *bolt.Tx, r *Run, from []byte) *runWriter {
	w := &runWriter{bucket: tx.Bucket(BucketBlocks), run: r}
	w.bucket.FillPercent = 1 // keys are written in ascending order, so pages can be filled
	w.block.fence = append(w.block.fence, from...)
	if r.lines > 0 {
		w.filter = &filterWriter{bucket: tx.Bucket(BucketFilters), run: r}
		w.filter.bucket.FillPercent = 1
	}
	return w
}

func (w *runWriter) add(key, value []byte) error {
	if w.block.full(key, value) {
		if err := w.put(key); err != nil {
			return err
		}
	}
	w.block.add(key, value)
	w.run.Entries++
	if w.filter == nil {
		return nil
	}
	return w.filter.add(binary.BigEndian.Uint64(key))
}

func (w *runWriter) put(end []byte) error {
	w.run.Blocks++
	return w.bucket.Put(w.block.build(w.run.ID, end))
}

// pause writes the entries before the key next, at which another writer will resume.
func (w *runWriter) pause(next []byte) error {
	if w.block.n > 0 {
		if err := w.put(next); err != nil {
			return err
		}
	}
	if w.filter == nil {
		return nil
	}
	return w.filter.close()
}

func (w *runWriter) finish() error {
	if err := w.put(nil); err != nil {
		return err
	}
	if w.filter == nil {
		return nil
	}
	return w.filter.finish()
}

// step advances a merge by at most budget input entries. It reads them from s, whose transaction is older
// than tx. It returns the remaining budget.
func (j *Merge) step(tx *bolt.Tx, s *Set, budget int) (left int, done bool, err error) {
	if budget <= 0 {
		return 0, false, nil
	}
	var inputs []*Iterator // newest first
	for _, r := range s.order[j.out.Tree] {
		if slices.Contains(j.inputs, r.ID) {
			it, err := s.Iterate(r, j.Cursor)
			if err != nil {
				return 0, false, err
			}
			inputs = append(inputs, it)
		}
	}
	w := newRunWriter(tx, &j.out, j.Cursor)
	for {
		var first *Iterator
		for _, it := range inputs {
			if it.OK && (first == nil || bytes.Compare(it.Key, first.Key) < 0) {
				first = it
			}
		}
		if first == nil {
			return budget, true, w.finish()
		}
		key := first.Key
		if budget <= 0 {
			j.Cursor = bytes.Clone(key)
			return 0, false, w.pause(j.Cursor)
		}
		if err := w.add(key, first.Value); err != nil {
			return 0, false, err
		}
		for _, it := range inputs {
			if it.OK && bytes.Equal(it.Key, key) { // this drops older values of the same key
				budget--
				if err := it.Next(); err != nil {
					return 0, false, err
				}
			}
		}
	}
}

// Compact advances the merges and deletes blocks of merged runs, both in proportion to flushed, the number
// of flushed entries. tx is newer than the transaction of s. Afterwards only the Manifest of s is valid.
func (s *Set) Compact(tx *bolt.Tx, flushed int, bounds Bounds, hook func(string) error) error {
	s.plan()
	var budget [Trees]int
	for tree := range budget {
		budget[tree] = bounds.MergeBase + bounds.MergeRate*flushed
	}
	var done []Merge
	for i := range s.Merges {
		j := &s.Merges[i]
		left, finished, err := j.step(tx, s, budget[j.out.Tree])
		if err != nil {
			return err
		}
		budget[j.out.Tree] = left
		if finished {
			done = append(done, *j)
		}
		if err := hook("merge"); err != nil {
			return err
		}
	}
	if err := s.drop(tx, bounds.DropBase+flushed/8); err != nil {
		return err
	}
	for i := range done { // after drop, which may delete only runs whose blocks are all visible to s
		s.install(&done[i])
		s.Merges = slices.DeleteFunc(s.Merges, func(j Merge) bool { return j.out.ID == done[i].out.ID })
	}
	return nil
}

// drop deletes blocks and filters of merged runs.
func (s *Set) drop(tx *bolt.Tx, budget int) error {
	for len(s.Drops) > 0 {
		prefix := u64(s.Drops[0])
		for _, b := range []struct {
			from *bolt.Bucket
			name []byte
		}{{s.blocks, BucketBlocks}, {s.filters, BucketFilters}} {
			cursor, to := b.from.Cursor(), tx.Bucket(b.name)
			for k, _ := cursor.Seek(prefix); bytes.HasPrefix(k, prefix); k, _ = cursor.Next() {
				if budget == 0 {
					return nil
				}
				if err := to.Delete(k); err != nil {
					return err
				}
				budget--
			}
		}
		s.Drops = s.Drops[1:]
	}
	return nil
}

// Add writes one run of tier 0; last is the last position that the run covers. When entries is called with
// a nil add, it must only return the number of entries.
func (m *Manifest) Add(
	tx *bolt.Tx, tree uint8, last uint64, entries func(add func(key, value []byte) error) (int, error),
) error {
	n, err := entries(nil)
	if n == 0 || err != nil {
		return err
	}
	m.next++
	r := Run{ID: m.next, Tree: tree, Last: last}
	if hashed(tree) {
		r.lines = linesFor(uint64(n))
	}
	w := newRunWriter(tx, &r, nil)
	if _, err := entries(w.add); err != nil {
		return err
	}
	if err := w.finish(); err != nil {
		return err
	}
	m.Runs = append(m.Runs, r)
	return nil
}

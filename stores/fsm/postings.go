package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"sort"
	"strings"

	"github.com/quorate/quorate/stores/fsm/runs"
)

// path is the range of positions that a search covers, from low to high or backward. Its steps are numbered
// from 1 to n in the order of travel, so the search code handles only one direction.
type path struct {
	low, high uint64
	back      bool
	n         uint64 // number of steps; 0 if the range is empty
}

func newPath(low, high uint64, back bool) path {
	p := path{low: low, high: high, back: back}
	if low <= high {
		p.n = high - low + 1
	}
	return p
}

// position returns the position of a step. Step 0 is where the search begins, before the first
// position.
func (p *path) position(step uint64) uint64 {
	if p.back {
		return p.high + 1 - step
	}
	return p.low - 1 + step
}

func (p *path) step(position uint64) uint64 {
	if p.back {
		return p.high + 1 - position
	}
	return position - p.low + 1
}

// errSpent ends a search that has used up its work budget before reaching its end.
var errSpent = errors.New("the search has used up its work")

// work is the budget of a search. It counts steps in the logical state, independent of the disk layout, so
// all replicas stop at the same place.
type work struct {
	left   int
	chunks int // chunks read from disk, for tests
}

func (w *work) spend(n int) error {
	if w.left < n {
		w.left = 0
		return errSpent
	}
	w.left -= n
	return nil
}

// finder finds candidates along a path. seek returns the first candidate at or after the given step, or a
// step beyond n if there is none. The steps passed to seek never decrease. With errSpent, seek returns a
// step before which there is no candidate.
type finder interface {
	seek(step uint64) (uint64, error)
}

// everything is a finder for which every position is a candidate.
type everything struct{ *work }

func (e everything) seek(step uint64) (uint64, error) { return step, e.spend(1) }

// either finds the union of its finders.
type either struct {
	of []finder
	at []uint64 // current step of each finder; 0 before its first seek
}

func (e *either) seek(step uint64) (uint64, error) {
	if e.at == nil {
		e.at = make([]uint64, len(e.of))
	}
	for i, f := range e.of {
		if e.at[i] >= step {
			continue
		}
		at, err := f.seek(step)
		if err != nil {
			return step, err
		}
		e.at[i] = at
	}
	return slices.Min(e.at), nil
}

// all finds the intersection of its finders. Each finder skips directly to the step that another has reached.
type all []finder

func (a all) seek(step uint64) (uint64, error) {
	for agreed, i := 0, 0; agreed < len(a); i = (i + 1) % len(a) {
		at, err := a[i].seek(step)
		if err != nil {
			return step, err
		}
		if at > step {
			step, agreed = at, 0
		}
		agreed++
	}
	return step, nil
}

// postings finds the events that are indexed under a hash: first in the runs on disk, which cover
// consecutive ranges, then in the memtables. A backward search uses the reverse order.
type postings struct {
	v    *readTx
	path *path
	work *work
	hash uint64

	runs  []*runs.Run // runs still to be searched, in the order of travel
	it    *runs.Iterator
	chunk []uint64 // the current chunk's positions, ascending; it may extend beyond the requested range
	room  []uint64
}

func (v *readTx) postings(p *path, w *work, hash uint64) *postings {
	order := slices.Clone(v.disk.runs.Of(runs.Tags)) // newest first
	if !p.back {
		slices.Reverse(order)
	}
	return &postings{v: v, path: p, work: w, hash: hash, runs: order}
}

func (s *postings) seek(step uint64) (uint64, error) {
	if step > s.path.n {
		return step, nil
	}
	if err := s.work.spend(1); err != nil {
		return step, err
	}
	position := s.path.position(step)
	if at, ok := s.inChunk(position); ok {
		return s.path.step(at), nil
	}
	find := s.forward
	if s.path.back {
		find = s.backward
	}
	at, err := find(position)
	if at == 0 || at < s.path.low || at > s.path.high || err != nil {
		return s.path.n + 1, err
	}
	return s.path.step(at), nil
}

// inChunk returns the first position in the current chunk that is at or beyond position along the path.
func (s *postings) inChunk(position uint64) (uint64, bool) {
	i := sort.Search(len(s.chunk), func(i int) bool { return s.chunk[i] >= position })
	if s.path.back && (i == len(s.chunk) || s.chunk[i] > position) {
		i--
	}
	if i < 0 || i == len(s.chunk) {
		return 0, false
	}
	return s.chunk[i], true
}

// forward returns the first posting at or after the position, or 0 if there is none.
func (s *postings) forward(position uint64) (uint64, error) {
	end := s.v.diskEnd()
	for position <= end && len(s.runs) > 0 {
		r := s.runs[0]
		if r.Last < position {
			s.runs, s.it = s.runs[1:], nil
			continue
		}
		found, err := s.loadChunk(r, position)
		if err != nil {
			return 0, err
		}
		if found {
			if at, ok := s.inChunk(position); ok {
				if at > end { // a concurrent flush wrote this posting; it is read from the memtable instead
					break
				}
				return at, nil
			}
		}
		s.runs, s.it = s.runs[1:], nil
	}
	s.runs, s.it = nil, nil
	s.chunk = s.v.lowerTags.of(s.hash, max(position, end+1), min(s.v.lowerEnd(), s.path.high))
	if len(s.chunk) == 0 {
		s.chunk = s.v.upperTags.of(s.hash, max(position, s.v.lowerEnd()+1), s.path.high)
	}
	if len(s.chunk) == 0 {
		return 0, nil
	}
	return s.chunk[0], nil
}

// loadChunk loads the run's first chunk that ends at or after the position.
func (s *postings) loadChunk(r *runs.Run, position uint64) (bool, error) {
	if s.it != nil { // usually it is the next chunk
		if err := s.it.Next(); err != nil {
			return false, err
		}
		if found, err := s.decode(); err != nil || !found {
			return false, err
		}
		if s.chunk[len(s.chunk)-1] >= position {
			return true, nil
		}
	}
	if err := s.open(r, position); err != nil || s.it == nil {
		return false, err
	}
	return s.decode()
}

// open places the iterator at the run's first chunk that ends at or after the position. It leaves the
// iterator nil if the run's filter excludes the hash.
func (s *postings) open(r *runs.Run, position uint64) (err error) {
	s.it = nil
	ok, err := s.v.disk.runs.MayHold(r, s.hash)
	if !ok || err != nil {
		return err
	}
	s.it, err = s.v.disk.runs.Iterate(r, postingKey(s.hash, position))
	return err
}

// decode makes the iterator's entry the current chunk, if the entry has the hash.
func (s *postings) decode() (found bool, err error) {
	s.chunk = nil
	if !s.it.OK || binary.BigEndian.Uint64(s.it.Key) != s.hash {
		return false, nil
	}
	s.work.chunks++
	_, s.room, err = decodeChunk(s.it.Key, s.it.Value, s.room)
	s.chunk = s.room
	return err == nil, err
}

// backward returns the last posting at or before the position, or 0 if there is none at or above the path's
// low end.
func (s *postings) backward(position uint64) (uint64, error) {
	for _, o := range []struct {
		terms *tagIndex
		above uint64
	}{{s.v.upperTags, s.v.lowerEnd()}, {s.v.lowerTags, s.v.diskEnd()}} {
		if position > o.above {
			s.chunk = o.terms.of(s.hash, max(o.above+1, s.path.low), position)
			if len(s.chunk) > 0 {
				return s.chunk[len(s.chunk)-1], nil
			}
		}
	}
	position = min(position, s.v.diskEnd())
	for ; len(s.runs) > 0; s.runs, s.it = s.runs[1:], nil {
		if s.runs[0].Last < s.path.low {
			return 0, nil
		}
		if len(s.runs) > 1 && s.runs[1].Last >= position { // the whole run is after the position
			continue
		}
		if s.it == nil {
			if err := s.open(s.runs[0], position); err != nil {
				return 0, err
			}
			if s.it == nil {
				continue
			}
			found, err := s.decode()
			if err != nil {
				return 0, err
			}
			if found {
				if at, ok := s.inChunk(position); ok {
					return at, nil
				}
			}
		}
		// Step back through the chunks that lie after the position; there may be several if the search
		// skipped ahead.
		for {
			if err := s.it.Prev(); err != nil {
				return 0, err
			}
			found, err := s.decode()
			if err != nil {
				return 0, err
			}
			if !found {
				break
			}
			if at, ok := s.inChunk(position); ok {
				return at, nil
			}
			if s.chunk[0] > position { // the search skipped ahead: seek instead of stepping chunk by chunk
				if err := s.open(s.runs[0], position); err != nil || s.it == nil {
					return 0, err
				}
				if found, err := s.decode(); err != nil {
					return 0, err
				} else if found {
					if at, ok := s.inChunk(position); ok {
						return at, nil
					}
				}
			}
		}
	}
	return 0, nil
}

// typesWith returns the types that begin with the prefix. more reports whether there are more than limit.
func (v *readTx) typesWith(prefix string, limit int) (types []string, more bool, err error) {
	known := make(map[string]bool)
	for _, r := range v.disk.runs.Of(runs.Types) {
		it, err := v.disk.runs.Iterate(r, []byte(prefix))
		for ; err == nil && it.OK && bytes.HasPrefix(it.Key, []byte(prefix)); err = it.Next() {
			known[string(it.Key)] = true
			if len(known) > limit {
				return nil, true, nil
			}
		}
		if err != nil {
			return nil, false, err
		}
	}
	for _, t := range []*tagIndex{v.lowerTags, v.upperTags} {
		t.typesWith(prefix, func(typ string) {
			if len(known) <= limit {
				known[strings.Clone(typ)] = true
			}
		})
	}
	for typ := range known {
		types = append(types, typ)
	}
	slices.Sort(types)
	return types, len(types) > limit, nil
}

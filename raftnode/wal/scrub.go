package wal

import (
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/internal/base/boltfile"
)

// scrub is a running call of Scrub or Trim. No segment file is reused while it runs. fullMu guards it.
type scrub struct {
	upTo uint64 // number of the segment that the scrub ended early; 0 until then
	trim bool   // a Trim, which ends no segment
	done bool
	err  error
}

// Scrub implements [Log]. It ends the current segment early. That segment and all earlier ones are
// checkpointed and removed, and the files kept for reuse are removed too. Then the bbolt file is wiped.
//
// A busy log performs all but the last step routinely, so Scrub adds no new crash states.
func (l *SegmentLog) Scrub() error {
	l.scrubbing.Lock()
	defer l.scrubbing.Unlock()
	s := &scrub{}
	l.fullMu.Lock()
	l.scrub = s
	l.fullMu.Unlock()
	r := &segmentRequest{ends: true}
	err := l.do(r)
	l.fullMu.Lock()
	defer l.fullMu.Unlock()
	defer func() { l.scrub = nil }()
	if err != nil {
		return err
	}
	s.upTo = r.ended
	return l.awaitLocked(s)
}

// Trim implements [Log]. An ordinary checkpoint also applies deletions from later segments to the bbolt file,
// so Trim adds no new crash states.
func (l *SegmentLog) Trim() error {
	if l.cfg.ReadOnly {
		return ErrReadOnly
	}
	l.scrubbing.Lock()
	defer l.scrubbing.Unlock()
	l.fullMu.Lock()
	defer l.fullMu.Unlock()
	defer func() { l.scrub = nil }()
	l.scrub = &scrub{trim: true}
	return l.awaitLocked(l.scrub)
}

// awaitLocked hands the scrub to the checkpointer, and waits until it is finished.
func (l *SegmentLog) awaitLocked(s *scrub) error {
	l.drained.Broadcast()
	for !s.done {
		if err := l.err(); err != nil {
			return err
		}
		l.drained.Wait()
	}
	return s.err
}

// groupCost is the disk space that a checkpoint needs for each group in addition to its entries: a few pages.
const groupCost = 16 << 10

// ScrubCost implements [Log]. The bbolt file may grow by twice the size of the entries that move to it.
// Removing their segments, one at a time, frees half of that. A new segment is started too.
func (l *SegmentLog) ScrubCost() uint64 {
	cost := 2 * uint64(l.cfg.SegmentSize)
	for g := range l.inSegments() {
		cost += groupCost
		g.mu.RLock()
		for _, at := range g.recent {
			cost += uint64(at.size)
		}
		g.mu.RUnlock()
	}
	return cost
}

// inSegments returns the sound groups that have records in segments.
func (l *SegmentLog) inSegments() map[*group]bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	groups := make(map[*group]bool)
	for _, g := range l.groups {
		g.mu.RLock()
		if g.damaged == nil && g.newest > l.checkpointed {
			groups[g] = true
		}
		g.mu.RUnlock()
	}
	return groups
}

// Traces implements [Log].
func (l *SegmentLog) Traces(id GroupID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.groups[id] != nil || !l.wiped {
		return true
	}
	found, err := l.file.has(id)
	return found || err != nil
}

// endsEarly reports whether one of the requests ends the current segment. If so, the next segment must not be
// in a reused file.
func (l *SegmentLog) endsEarly(reqs []*segmentRequest) (ends bool, err error) {
	for _, r := range reqs {
		if r.ends {
			r.ended, ends = l.current.number, true
		}
	}
	p := l.prepared
	if !ends || p == nil {
		return ends, nil
	}
	<-p.done
	if p.err != nil || !p.seg.reused {
		return true, nil
	}
	l.prepared = nil
	return true, errors.Join(p.seg.file.Close(), l.dir.Remove(p.seg.name))
}

// scrubsLocked reports whether a scrub waits for the checkpointer.
func (l *SegmentLog) scrubsLocked() bool {
	return l.scrub != nil && (l.scrub.upTo > 0 || l.scrub.trim) && !l.scrub.done
}

// finishScrub performs the last step of a scrub. The checkpointer calls it once the scrub's segments are
// removed.
func (l *SegmentLog) finishScrub(s *scrub) {
	err := l.dropSpare()
	if err == nil && s.trim {
		err = l.trim()
	}
	if err == nil {
		err = l.file.wipe()
	}
	l.mu.Lock()
	l.wiped = err == nil && (l.wiped || !s.trim)
	l.mu.Unlock()
	l.fullMu.Lock()
	s.done, s.err = true, err
	l.fullMu.Unlock()
	l.drained.Broadcast()
}

// trimGroups is how many groups are trimmed before their space is returned to the file system. Trimming a
// group may rewrite a few large live entries.
const trimGroups = 16

// trim deletes from the bbolt file what is no longer needed. The caller must wipe the file's free pages
// afterwards.
func (l *SegmentLog) trim() error {
	empty := &segment{groups: make(map[*group]bool)} // has nothing to move
	for g := range l.inSegments() {
		if g.plan(empty) == nil {
			continue
		}
		empty.groups[g] = true
		if len(empty.groups) == trimGroups {
			if err := errors.Join(l.moveOut(empty), l.file.wipe()); err != nil {
				return err
			}
			clear(empty.groups)
		}
	}
	return l.moveOut(empty)
}

// dropSpare removes the spare segment file, if there is one. An error makes the whole log fail.
func (l *SegmentLog) dropSpare() error {
	l.fullMu.Lock()
	spare := l.spare
	l.spare = nil
	l.fullMu.Unlock()
	if spare == nil {
		return nil
	}
	err := errors.Join(spare.file.Close(), l.dir.Remove(spare.name))
	if err != nil {
		l.fail(fmt.Errorf("remove %s: %w", spare.name, err))
	}
	return err
}

// wipe zeroes the file's free pages. Only the checkpointer calls it, so nothing is committed in the meantime.
func (l *checkpointFile) wipe() error {
	l.viewing.Lock() // waits for readers of earlier commits
	err := l.err()
	l.viewing.Unlock()
	if err == nil && !l.accounted { // once is enough, since bbolt keeps the list in memory
		err = l.checkFreeList()
		l.accounted = err == nil
	}
	if err != nil {
		return err
	}
	defer l.touch()
	err = guard(func() error {
		tx, err := l.db.Begin(true)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		return boltfile.Wipe(tx)
	})
	if isUnreadable(err) {
		return l.fail(err)
	}
	return err
}

// checkFreeList makes sure that wiping the free pages leaves nothing unused, and destroys nothing in use. Only the
// checkpointer calls it.
func (l *checkpointFile) checkFreeList() error {
	err := l.view(func(tx *bolt.Tx) error {
		pages, err := boltfile.PagesOf(tx)
		if err != nil {
			return err
		}
		return pages.CheckFreeList(2, func() error { return nil }) // a group has buckets for its log and its values
	})
	if errors.Is(err, boltfile.ErrPages) {
		return &CorruptError{Item: "file", Detail: err.Error() + "; treat this node's disk as lost, and replace it"}
	}
	return err
}

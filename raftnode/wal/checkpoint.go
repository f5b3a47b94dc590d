package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Limits of one bbolt transaction of a checkpoint. Each group costs it a page or more.
const (
	checkpointBytes  = 4 << 20
	checkpointGroups = 512
)

// runCheckpoints moves the live records of full segments into the bbolt file, oldest segment first, and
// removes the segments.
//
// A crash at any step is safe, because a start replays the segments over the bbolt file in order. A record
// that was already moved is found in its segment first. Any stale record in the bbolt file was deleted by a
// record in the same or a later segment, which is replayed too. A segment is removed only after the bbolt
// file durably records that it is checkpointed.
func (l *SegmentLog) runCheckpoints() {
	defer l.checkpointer.Done()
	for {
		l.fullMu.Lock()
		for len(l.full) <= l.restingLocked() && !l.stop && !l.scrubsLocked() && (l.spare == nil || l.busyLocked()) {
			l.drained.Wait()
		}
		if l.stop {
			l.fullMu.Unlock()
			return
		}
		scrubs := l.scrubsLocked()
		if scrub := l.scrub; scrubs && (len(l.full) == 0 || l.full[0].number > scrub.upTo) {
			l.fullMu.Unlock()
			l.finishScrub(scrub)
			continue
		}
		// The log is idle, so the spare segment file is not needed soon.
		if !scrubs && len(l.full) <= l.restingLocked() {
			l.fullMu.Unlock()
			if l.dropSpare() != nil {
				return
			}
			continue
		}
		s, many := l.full[0], len(l.full) > l.cfg.Resting
		l.fullMu.Unlock()
		if !many && !scrubs && l.costsRoom(s) {
			l.fullMu.Lock()
			if !l.stop && !l.scrubsLocked() {
				l.calm.Reset(calmAfter)
				l.drained.Wait()
			}
			l.fullMu.Unlock()
			continue
		}
		if err := l.checkpoint(s); err != nil {
			if !errors.Is(err, errLogClosed) {
				l.fail(fmt.Errorf("checkpoint %s: %w", s.name, err))
			}
			return
		}
		l.fullMu.Lock()
		l.full = slices.Clone(l.full[1:]) // lets the segment and its groups be garbage collected
		l.fullMu.Unlock()
		l.drained.Broadcast()
	}
}

// costsRoom reports whether checkpointing the segment would take space that the disk cannot spare. That is so
// if more than a quarter of the segment is live, since the bbolt file may grow by twice the live size before
// the segment is removed.
func (l *SegmentLog) costsRoom(s *segment) bool {
	if l.cfg.Tight == nil || !l.cfg.Tight() {
		return false
	}
	live := int64(0)
	for g := range s.groups {
		l.mu.Lock()
		damaged := g.damaged
		l.mu.Unlock()
		if damaged != nil {
			continue
		}
		if m := g.plan(s); m != nil {
			live += m.size
		}
	}
	return live > s.end/4
}

// restingLocked returns how many full segments may currently rest, that is, wait without being checkpointed.
func (l *SegmentLog) restingLocked() int {
	if l.cfg.Tight != nil && l.cfg.Tight() {
		return 0 // the disk is nearly full; costsRoom may still delay a checkpoint
	}
	if l.busyLocked() && (len(l.full) == 0 || len(l.full[0].groups) <= fewGroups) {
		return l.cfg.Resting
	}
	if !l.busyLocked() && slices.ContainsFunc(l.full, func(s *segment) bool { return len(s.groups) > manyGroups }) {
		return 0
	}
	return min(restingCalm, l.cfg.Resting)
}

// busyLocked reports whether a segment has filled up recently.
func (l *SegmentLog) busyLocked() bool { return time.Since(l.filling) < calmAfter }

// move is the work that a checkpoint has to do for one group.
type move struct {
	group   *group
	drop    bool // delete everything that the bbolt file holds of the group
	removes int
	dead    spans // ranges to delete from the bbolt file
	entries []location
	stable  map[string][]byte
	size    int64
}

// moveOut copies the segment's live records to the bbolt file, and deletes from that file what the segment's
// groups do not need any more.
func (l *SegmentLog) moveOut(s *segment) error {
	var moves []*move
	for g := range s.groups {
		l.mu.Lock()
		damaged := g.damaged
		l.mu.Unlock()
		if damaged != nil { // the group is set aside, so adding records to it is pointless
			l.cfg.Logger.Warn("a damaged group's newest records are not kept",
				"group", g.id.String(), "damage", damaged)
			continue
		}
		if m := g.plan(s); m != nil {
			moves = append(moves, m)
		}
	}
	// Sort by id, because groups with adjacent ids share pages in the bbolt file.
	slices.SortFunc(moves, func(a, b *move) int { return a.group.id.compare(b.group.id) })
	for len(moves) > 0 {
		n, size := 0, int64(0)
		for n < min(len(moves), checkpointGroups) && (n == 0 || size+moves[n].size <= checkpointBytes) {
			size += moves[n].size
			n++
		}
		chunk := moves[:n]
		moves = moves[n:]
		if l.stopping() {
			return errLogClosed
		}
		err := l.file.update(func(b *checkpointTx) error {
			for _, m := range chunk {
				if err := m.apply(b); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		for _, m := range chunk {
			m.done(s)
		}
	}
	return nil
}

func (l *SegmentLog) checkpoint(s *segment) error {
	if err := l.moveOut(s); err != nil {
		return err
	}
	err := l.file.update(func(b *checkpointTx) error {
		return putMeta(b.tx, checkpointedKey, binary.BigEndian.AppendUint64(nil, s.number))
	})
	if err != nil {
		return err
	}
	l.mu.Lock()
	l.checkpointed = s.number
	l.mu.Unlock()
	for g := range s.groups {
		l.forget(g)
	}
	return l.retire(s)
}

// retire removes a checkpointed segment, or keeps its file as the spare for the next segment. The file's
// blocks are already written, so it need not be filled with zeroes.
func (l *SegmentLog) retire(s *segment) error {
	l.fullMu.Lock()
	again := l.spare == nil && l.scrub == nil && l.busyLocked() && s.size == l.cfg.SegmentSize
	l.fullMu.Unlock()
	if !again {
		return errors.Join(s.file.Close(), l.dir.Remove(s.name))
	}
	old := &spare{s.name + spareSuffix, s.file}
	if err := l.dir.Rename(s.name, old.name); err != nil {
		return errors.Join(err, s.file.Close())
	}
	l.fullMu.Lock()
	l.spare = old
	l.fullMu.Unlock()
	return nil
}

// forget drops a group from memory if it is closed and no segment has a record of it. The bbolt file then
// holds everything about it, as after a start.
func (l *SegmentLog) forget(g *group) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.groups[g.id] != g || l.open[g.id] || l.busy[g.id] || g.damaged != nil {
		return
	}
	g.mu.RLock()
	left, written := g.removed || g.newest > l.checkpointed || g.pending.logs != nil, g.newest > 0
	g.mu.RUnlock()
	if left {
		return
	}
	delete(l.groups, g.id)
	if written && g.empty() {
		l.wiped = false
	}
}

func (l *SegmentLog) stopping() bool {
	l.fullMu.Lock()
	defer l.fullMu.Unlock()
	return l.stop
}

// plan returns the work that makes the group independent of the segment, or nil if there is none. Entries
// that are dead now stay dead, because only the checkpointer makes entries of the bbolt file live.
func (g *group) plan(s *segment) *move {
	g.mu.RLock()
	defer g.mu.RUnlock()
	m := &move{group: g, drop: g.removed, removes: g.removes, stable: make(map[string][]byte)}
	if h := g.checkpointed.getHead(); h.entries > 0 && !g.removed {
		m.dead = g.live.gaps(h.first, h.last)
	}
	for _, at := range g.recent {
		if at.seg == s {
			m.entries = append(m.entries, at)
			m.size += int64(at.size)
		}
	}
	for key, v := range g.stable {
		if v.seg == s {
			m.stable[key] = v.sealed
			m.size += int64(len(v.sealed))
		}
	}
	if !m.drop && len(m.dead) == 0 && len(m.entries) == 0 && len(m.stable) == 0 {
		return nil
	}
	return m
}

// apply carries out the move within a transaction.
func (m *move) apply(b *checkpointTx) error {
	g := m.group
	if m.drop {
		if err := b.remove(g.id); err != nil {
			return err
		}
		delete(b.groups, g.id)
		g.checkpointed.setHead(head{})
	}
	if len(m.dead) == 0 && len(m.entries) == 0 && len(m.stable) == 0 {
		return nil
	}
	gt, err := b.group(g.checkpointed)
	if err != nil {
		return err
	}
	for _, p := range m.dead {
		if err := b.delete(gt, p.lo, p.hi); err != nil {
			return err
		}
	}
	for _, at := range m.entries {
		record := make([]byte, at.size)
		if _, err := at.seg.file.ReadAt(record, at.at); err != nil {
			return err
		}
		// The segment's checksum was verified when the batch was read or written. Check the entry's own
		// checksum, which moves with it.
		if _, err := unseal(domainLog, g.id, indexKey(at.index), record); err != nil {
			return err
		}
		if err := b.put(gt, at.index, record); err != nil {
			return err
		}
	}
	for key, sealed := range m.stable {
		if err := b.putStable(gt, []byte(key), sealed); err != nil {
			return err
		}
	}
	return nil
}

// done updates the group's in-memory index after the move is committed. An entry that was deleted or replaced
// in the meantime is not marked live in the bbolt file, and a later checkpoint deletes it there.
func (m *move) done(s *segment) {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.drop && g.removes == m.removes {
		g.removed = false
	}
	if g.removes == m.removes {
		var run span // consecutive indexes
		flush := func() {
			if run.lo > 0 {
				g.live = g.live.add(run.lo, run.hi)
			}
		}
		moved := make(map[uint64]int64, len(m.entries))
		for _, at := range m.entries {
			moved[at.index] = at.at
		}
		kept := g.recent[:0]
		for _, at := range g.recent {
			if place, ok := moved[at.index]; !ok || at.seg != s || place != at.at {
				kept = append(kept, at)
				continue
			}
			if run.lo > 0 && at.index == run.hi+1 {
				run.hi = at.index
				continue
			}
			flush()
			run = span{at.index, at.index}
		}
		flush()
		clear(g.recent[len(kept):]) // lets the segment be garbage collected
		g.recent = kept
	}
	for key := range m.stable {
		if v := g.stable[key]; v.seg == s {
			v.seg = nil
			g.stable[key] = v
		}
	}
}

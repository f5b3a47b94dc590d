package raftnode

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// These constants set how much log a replica keeps. hashicorp/raft counts entries, but one of our entries
// holds everything that waited in the batcher, from a hundred bytes to a megabyte. So 8,192 entries may be
// 100 MB of log for a state that is no larger. Each replica therefore also counts bytes. When the log has
// grown by half of the amount to keep, the replica has raft take a snapshot, which writes only a snapshot
// marker, and compact the log.
//
// The amount kept determines how long a follower can be away and still be sent entries instead of the whole
// state. A larger state costs more to send, so it keeps more log: a sixteenth of its size, between
// keepAtLeast and keepAtMost. While a follower is being sent the state, the entries written in the meantime
// are retained for it; see logretention.go.
const (
	keepAtLeast = 8 << 20
	keepAtMost  = 64 << 20
	keepShare   = 16
	keepEntries = 16 // minimum, however large the entries are
)

// growth counts the entries and bytes that a replica has applied since its log was last compacted.
type growth struct {
	snapshotDue atomic.Uint64 // applying this index makes a snapshot due; set to never while one is scheduled

	mu      sync.Mutex // guards what follows
	entries uint64
	bytes   int64
	limit   int64 // bytes at which the log is cut; 0 until start is called
	cutting bool
	typical int64 // the entry size that average last returned

	allEntries uint64 // applied since the replica was opened
	allBytes   int64
}

// start enables compaction once raft can be called. raft may apply entries before Group.raft is set.
func (w *growth) start() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.limit = keepAtLeast / 2
}

// grew counts applied entries and reports whether the log should be cut now. After returning true, it returns
// false until cut is called.
func (w *growth) grew(logs []*raft.Log) bool {
	bytes := 0
	for _, l := range logs {
		bytes += len(l.Data)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.entries += uint64(len(logs))
	w.bytes += int64(bytes)
	w.allEntries += uint64(len(logs))
	w.allBytes += int64(bytes)
	if w.limit == 0 || w.cutting || w.bytes < w.limit {
		return false
	}
	w.cutting = true
	return true
}

// due reports whether a cut may start now, however little the log has grown. It returns false while a cut is
// in progress.
func (w *growth) due() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.limit == 0 || w.cutting {
		return false
	}
	w.cutting = true
	return true
}

// all returns the entries and bytes applied since the replica was opened.
func (w *growth) all() (entries uint64, bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.allEntries, w.allBytes
}

// average returns the average size of an entry in bytes, and resets the counts. If too few entries were
// counted, it returns the previous average.
func (w *growth) average() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.entries >= keepEntries || w.typical == 0 || w.bytes >= w.limit {
		w.typical = max(w.bytes/int64(max(w.entries, 1)), 1)
	}
	w.entries, w.bytes = 0, 0
	return w.typical
}

// cut records that a cut has finished or failed, and how many bytes of log the replica keeps.
func (w *growth) cut(keep int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.limit, w.cutting = keep/2, false
}

// retainedBytes returns how many bytes of log to keep for a state of the given size.
func retainedBytes(state int64) int64 { return min(max(state/keepShare, keepAtLeast), keepAtMost) }

// grew is called with entries that have been applied.
func (g *Group) grew(logs []*raft.Log) {
	if g.growth.grew(logs) {
		g.startCompact()
	}
}

func (g *Group) startCompact() {
	if g.enter() {
		go g.compact() // ends with raft's answer; Close waits for it
	}
}

// compact has raft take a snapshot and cut the log down to about the number of bytes to keep. It estimates
// the size of an entry from those applied since the last cut.
func (g *Group) compact() {
	defer g.inflight.Done()
	state, err := g.machine.Bytes()
	if err != nil {
		g.log.Debug("the size of the state is not known; the least of the log is kept", "error", err)
	}
	kept := retainedBytes(state)
	defer g.growth.cut(kept)
	trailing := uint64(min(max(kept/g.growth.average(), keepEntries), trailingLogs))
	if err := g.reload(g.raft, func(conf *raft.ReloadableConfig) { conf.TrailingLogs = trailing }); err != nil {
		g.log.Error("the log is kept longer than it should be", "error", err)
		return
	}
	if err := g.snapshotNow(); err != nil && g.ctx.Err() == nil {
		g.log.Warn("no snapshot was taken; the log is cut later", "error", err)
	}
}

// lookAtLog is raft's SnapshotInterval. raft checks every group's log once per interval, which for a thousand
// idle groups would be twenty useless checks a second: a log grows only when entries are stored. So the
// interval is long, and a group schedules its snapshot when it applies the entry that makes one due.
const lookAtLog = 24 * time.Hour

// never is an index that no entry has.
const never = math.MaxUint64

// armSnapshot arranges for the next snapshot to be scheduled once the log has grown by snapshotThreshold
// entries since the newest snapshot. If it already has, the snapshot is scheduled at once.
func (g *Group) armSnapshot() {
	due := uint64(snapshotThreshold)
	if m := g.snapshots.current(); m != nil {
		due += m.Index
	}
	g.growth.snapshotDue.Store(due)
	if g.raft.LastIndex() >= due {
		g.grown()
	}
}

// grown schedules a snapshot unless one is already scheduled. The random delay of one to two
// snapshotIntervals limits a busy group to one snapshot per interval, and keeps groups that grow together
// from taking their snapshots at the same time.
func (g *Group) grown() {
	if g.growth.snapshotDue.Swap(never) == never {
		return
	}
	g.planSnapshot()
}

func (g *Group) planSnapshot() {
	g.gate.Lock()
	defer g.gate.Unlock()
	if !g.closing {
		// Ends with the snapshot; Close stops the timer or waits for the snapshot.
		g.snapshotPlan = time.AfterFunc(snapshotInterval+rand.N(snapshotInterval), g.snapshot)
	}
}

// snapshot takes a snapshot, unless one has arrived from a leader in the meantime, and then arms the next
// one. A failed snapshot is retried.
func (g *Group) snapshot() {
	if !g.enter() {
		return
	}
	defer g.inflight.Done()
	if m := g.snapshots.current(); m == nil || g.raft.LastIndex() >= m.Index+snapshotThreshold {
		if err := g.snapshotNow(); err != nil {
			if g.ctx.Err() == nil {
				g.log.Warn("no snapshot was taken; it is tried again", "error", err)
				g.planSnapshot()
			}
			return
		}
	}
	g.armSnapshot()
}

// snapshotNow has raft take a snapshot and cut its log. Having nothing new to snapshot is not an error.
func (g *Group) snapshotNow() error {
	err := g.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}

// Logs reports whether the log still holds the entry at index or an earlier one. It also returns true if the
// log cannot be read.
func (g *Group) Logs(index uint64) bool {
	first, err := g.store.FirstIndex()
	return err != nil || first != 0 && first <= index
}

// Behind returns the names of the replicas that do not confirm having the entry at index.
func (g *Group) Behind(ctx context.Context, index uint64) (names []string) {
	all, _ := g.node.askStatusOf(ctx, []*Group{g}, (*Group).Replicas, askStatusWithin)
	for _, id := range g.Replicas() {
		if !slices.ContainsFunc(all[g], func(s replicaStatus) bool { return s.member == id && s.lastIndex >= index }) {
			names = append(names, ServerName(id))
		}
	}
	return names
}

// CutLog deletes the entries up to and including upTo, however short the log is. A later entry must have been
// applied. A member that lacks the deleted entries is sent the state. CutLog returns nil once the deletion is
// durable.
//
// These are the steps of raft's own cut: a snapshot, and then the deletion of what it covers.
func (g *Group) CutLog(upTo uint64) error {
	if !g.enter() {
		return ErrClosed
	}
	defer g.inflight.Done()
	if m := g.snapshots.current(); m == nil || m.Index <= upTo && m.Incoming == "" {
		if err := g.snapshotNow(); err != nil {
			return err
		}
	}
	if m := g.snapshots.current(); m == nil || m.Index <= upTo || m.Incoming != "" {
		return errors.New("no snapshot covers its log yet")
	}
	first, err := g.store.FirstIndex()
	if err == nil && first != 0 && first <= upTo {
		err = g.logs.DeleteRange(first, upTo)
	}
	if err == nil && g.Logs(upTo) {
		err = errors.New("its log is kept for a member that is being sent the state")
	}
	return err
}

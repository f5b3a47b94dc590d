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

// How much log a replica keeps. hashicorp/raft counts entries, but an entry of ours is all that
// waited in the batcher, from a hundred bytes to a megabyte: 8,192 of them may be 100 MB behind a
// state that is no larger. So each replica also counts bytes, and has raft take a snapshot, which
// is only a marker, and cut the log behind it when the log has grown by half of what it keeps.
//
// What it keeps decides how long a follower may be away and still be sent entries instead of the
// state. Sending the state costs the more the larger it is, so a large one keeps more: a sixteenth
// of the state, between keepAtLeast and keepAtMost. A follower that is sent the state is not cut
// off from what is written meanwhile, see logretention.go.
const (
	keepAtLeast = 8 << 20
	keepAtMost  = 64 << 20
	keepShare   = 16
	keepEntries = 16 // at least, however fat they are
)

// growth is what a replica has applied since its log was last cut.
type growth struct {
	snapshotDue atomic.Uint64 // the entry whose application makes a snapshot due; never: one is planned

	mu      sync.Mutex // guards what follows
	entries uint64
	bytes   int64
	limit   int64 // bytes at which the log is cut; 0: raft cannot be asked yet
	cutting bool
	typical int64 // what average last returned

	allEntries uint64 // applied since the replica was opened
	allBytes   int64
}

// start is called when raft can be asked: it may apply entries before its owner has it.
func (w *growth) start() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.limit = keepAtLeast / 2
}

// grew counts entries that were applied and reports whether the log is to be cut now. Until cut is
// called the answer is then no.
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

// due reports whether the log is to be cut now, however little it has grown. It is not while it is
// being cut.
func (w *growth) due() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.limit == 0 || w.cutting {
		return false
	}
	w.cutting = true
	return true
}

// all returns what was applied since the replica was opened.
func (w *growth) all() (entries uint64, bytes int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.allEntries, w.allBytes
}

// average returns the bytes of an entry, and begins to count anew. When hardly any were counted
// they are what they were.
func (w *growth) average() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.entries >= keepEntries || w.typical == 0 || w.bytes >= w.limit {
		w.typical = max(w.bytes/int64(max(w.entries, 1)), 1)
	}
	w.entries, w.bytes = 0, 0
	return w.typical
}

// cut notes that the log was cut, or could not be, and how much a replica keeps.
func (w *growth) cut(keep int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.limit, w.cutting = keep/2, false
}

// retainedBytes returns how many bytes of log to keep behind a state of so many bytes.
func retainedBytes(state int64) int64 { return min(max(state/keepShare, keepAtLeast), keepAtMost) }

// grew is told of entries that were applied.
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

// compact has raft take a snapshot and cut the log so that about as many bytes are left as are to
// be kept, judged by the entries since the last time.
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

// raft itself looks at every group's log once in an interval, and a thousand idle groups are then
// looked at twenty times a second, for nothing: a log grows only when entries are stored. So raft's
// interval is long (lookAtLog), and a group whose log has grown plans its snapshot when it applies
// the entry that makes it due.
const lookAtLog = 24 * time.Hour

// never is an index that no entry has.
const never = math.MaxUint64

// armSnapshot has the next snapshot planned when the log has grown by snapshotThreshold entries
// since the newest one; at once when it has already.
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

// grown plans a snapshot unless one is planned. It is taken after snapshotInterval, up to twice, so
// that a busy group takes no more than one in that time, and that many that grow together do not
// take theirs together.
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
		g.snapshotPlan = time.AfterFunc(snapshotInterval+rand.N(snapshotInterval), g.snapshot) // ends with the snapshot; Close stops it or waits
	}
}

// snapshot takes a snapshot, unless a leader's has come meanwhile, and waits for the log to grow
// again. One that fails is tried again.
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

// snapshotNow has raft take a snapshot and cut its log. That there is nothing new is no error.
func (g *Group) snapshotNow() error {
	err := g.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}

// Logs reports whether the log has the entry, or one before it, or cannot tell.
func (g *Group) Logs(index uint64) bool {
	first, err := g.store.FirstIndex()
	return err != nil || first != 0 && first <= index
}

// Behind names the replicas that do not say that they have the entry.
func (g *Group) Behind(ctx context.Context, index uint64) (names []string) {
	all, _ := g.node.askStatusOf(ctx, []*Group{g}, (*Group).Replicas, askStatusWithin)
	for _, id := range g.Replicas() {
		if !slices.ContainsFunc(all[g], func(s replicaStatus) bool { return s.member == id && s.lastIndex >= index }) {
			names = append(names, ServerName(id))
		}
	}
	return names
}

// CutLog cuts off the entries up to the index, however short the log is. A later one must be applied.
// A member that misses them is sent the state. It returns nil when they are cut off, durably.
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

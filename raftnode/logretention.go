package raftnode

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// A peer that lags too far is sent the state, and then the entries after the snapshot. Those entries are
// written while the state is in transit, which takes minutes for a large one. logRetention keeps them from
// being compacted. Without it, a peer of a busy store would be sent the state over and over.
//
// The log is retained for a peer from the start of its snapshot until it has nearly caught up. Retention ends
// early, and the peer may be sent the state again, in three cases: the snapshot fails; the retained log
// exceeds both retainBytes and the size of the state (the peer would never catch up, or the log would fill
// the disk); or the peer accepts no entry for retainPatience.
const (
	retainBytes    = 256 << 20
	retainPatience = time.Minute
	retainEntry    = 64 // overhead of an entry in bytes, in the log and in the log's in-memory index
)

// logRetention is what this replica keeps of its log for peers.
type logRetention struct {
	written func() (entries uint64, bytes int64) // totals written to the log
	log     *slog.Logger

	some  atomic.Bool // peers is not empty
	short atomic.Bool // the last compaction kept extra entries for peers

	mu    sync.Mutex // guards what follows
	peers map[string]*peerRetention
}

// peerRetention is the retention state of one peer.
type peerRetention struct {
	// acked is the peer's newest known entry. It is retained too, because raft names each entry's predecessor.
	acked   uint64
	sending bool      // the state is on its way
	heard   time.Time // when acked last increased, or the state arrived
	limit   int64     // the most bytes of log to retain for the peer
	entries uint64    // totals written when retention began
	bytes   int64
}

// begin retains the log for the peer from index on. index is the last entry of the snapshot being sent, and
// state is the snapshot's size in bytes.
func (r *logRetention) begin(peer string, index uint64, state int64) *peerRetention {
	h := &peerRetention{acked: index, sending: true, limit: max(state, retainBytes)}
	h.entries, h.bytes = r.written()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.peers == nil {
		r.peers = make(map[string]*peerRetention)
	}
	r.peers[peer] = h
	r.some.Store(true)
	return h
}

// arrived is called when the snapshot is installed.
func (r *logRetention) arrived(h *peerRetention) {
	r.mu.Lock()
	defer r.mu.Unlock()
	h.sending, h.heard = false, time.Now()
}

// failed is called when the snapshot could not be installed.
func (r *logRetention) failed(peer string, h *peerRetention) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.peers[peer] == h {
		r.drop(peer)
	}
}

func (r *logRetention) drop(peer string) {
	delete(r.peers, peer)
	r.some.Store(len(r.peers) > 0)
}

// acknowledged records that the peer has the entries up to index.
func (r *logRetention) acknowledged(peer string, index uint64) {
	if !r.some.Load() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if h := r.peers[peer]; h != nil && !h.sending && index > h.acked {
		h.acked, h.heard = index, time.Now()
	}
}

// cut returns the index up to which the log may be cut. last is the log's last index, and want is where it
// would be cut without retention. cut also ends retention for peers that have exceeded its limits or have
// caught up. A peer has caught up once it is in the newer half of the log that would be kept anyway.
func (r *logRetention) cut(want, last uint64, now time.Time) uint64 {
	if !r.some.Load() {
		r.short.Store(false)
		return want
	}
	entries, bytes := r.written()
	r.mu.Lock()
	defer r.mu.Unlock()
	upTo := want
	for peer, h := range r.peers {
		kept := int64(0)
		if n := entries - h.entries; n > 0 && last > h.acked {
			behind := int64(last - h.acked)
			// Not all entries that the peer lacks are commands, and all the commands were written since
			// retention began.
			kept = min((bytes-h.bytes)/int64(n)*behind, bytes-h.bytes) + retainEntry*behind
		}
		switch {
		case !h.sending && h.acked >= want+(last-want)/2:
			r.drop(peer)
		case !h.sending && now.Sub(h.heard) > retainPatience:
			r.log.Info("a peer that was sent the state takes no entries: the log is no longer kept for it",
				"peer", peer, "at", h.acked, "last", last)
			r.drop(peer)
		case kept > h.limit:
			r.log.Warn("so much was written since a peer was sent the state that it will be sent again",
				"peer", peer, "bytes", kept, "limit", h.limit)
			r.drop(peer)
		default:
			upTo = min(upTo, h.acked-1)
		}
	}
	r.short.Store(upTo < want)
	return upTo
}

// cutLate cuts a log that was kept longer for a peer, once retention has ended. The store may get no more
// writes that would trigger the cut.
func (g *Group) cutLate() {
	if g.retention.short.Load() && g.growth.due() {
		g.retention.short.Store(false) // until a cut sets it again
		g.startCompact()
	}
}

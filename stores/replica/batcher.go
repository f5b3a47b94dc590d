package replica

import (
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// batcher collects appends into Raft entries. While an entry is in flight, new appends accumulate, and are
// then proposed as one entry: one round trip to the majority and one fsync for all of them. A lone append
// is proposed at once, without a timer. A second entry is proposed alongside the first only when enough is
// waiting to justify its own round trip. Two half-empty entries cost more, and no client gets its answer
// sooner.
//
// Appends take effect in the order in which they reached the batcher, and are answered in that order. When
// one is refused because this replica does not lead, every append that arrived before that answer is
// refused too, even if the replica leads again by then. Otherwise a node that forwards the refused appends
// in order could find that a later append was already written.
type batcher struct {
	store   *writer
	propose func(entry []byte) (proposal, error) // keeps the order of calls
	now     func() uint64                        // returns the group's term

	mu              sync.Mutex // guards what follows
	turn            *sync.Cond // uses mu; signalled when an entry is answered or a goroutine ends
	waiting         []*pending
	size            int // total bytes of the waiting commands
	inflight        int
	running         int    // goroutines that have an entry to answer
	proposed        uint64 // entries so far
	answered        uint64 // entries answered so far, in order
	added, decided  uint64 // writes that were queued, and how many of the first ones have their result
	term            uint64 // the term in which the waiting and in-flight appends arrived
	refusing        bool   // an entry was refused; appends that arrive before it is answered are refused too
	pendingRefusals int    // calls of refuseAll that have not finished yet
	paused          bool   // nothing is proposed, see pause
}

func newBatcher(s *writer, propose func(entry []byte) (proposal, error)) *batcher {
	b := &batcher{store: s, propose: propose, now: func() uint64 { return 0 }}
	b.turn = sync.NewCond(&b.mu)
	return b
}

// proposal is an entry in flight.
type proposal interface {
	Wait() (result any, err error)
}

// pending is an append or a change that is not answered yet.
type pending struct {
	body   fsm.Body // the encoded command
	stream string   // the append's stream, or the first of several
	lists  bool     // the request names no stream, so the reply lists them

	withHistory bool // see Append
	// Builds the reply to a change from the FSM's result. Nil for an append.
	answer func(value any) any
	done   func(reply any, err *api.Error)

	came, since timing.Moment // when an append reached this node (see Append), and when it reached the batcher
}

const (
	entriesInFlight = 2
	entryBytes      = 1 << 20 // limit for the commands in one entry, which always has at least one
	entryCommands   = 1024
	worthBytes      = 256 << 10 // a second entry is proposed when this many bytes are waiting …
	worthCommands   = 128       // … or this many commands

	pauseWait = time.Second // how long a leadership transfer waits for entries in flight
)

// add queues appends that arrived together: all of them, or none if this replica does not lead. Each
// append's done is called once, from another goroutine.
func (b *batcher) add(ps ...*pending) {
	now := timing.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	term := b.now()
	if b.idleLocked() {
		b.term = term
	} else if b.refusing || term != b.term {
		b.pendingRefusals++
		go b.refuseAll(ps) // in a goroutine, since the caller may hold a lock that done needs; it ends with the call
		return
	}
	for _, p := range ps {
		p.since = now
		b.waiting = append(b.waiting, p)
		b.size += len(p.body.Data)
	}
	b.added += uint64(len(ps))
	b.startLocked(now)
}

// refuseAll refuses the appends. Until it finishes, no later append is accepted.
func (b *batcher) refuseAll(refused []*pending) {
	for _, p := range refused {
		p.done(nil, b.refused())
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pendingRefusals--
	b.restLocked()
}

// restLocked stops refusing once every append is answered.
func (b *batcher) restLocked() {
	if b.idleLocked() {
		b.refusing = false
	}
}

// startLocked proposes an entry, if appends wait and another entry may be in flight.
func (b *batcher) startLocked(now timing.Moment) {
	if !b.paused && len(b.waiting) > 0 && (b.inflight == 0 || b.inflight < entriesInFlight && b.worthLocked()) {
		b.inflight++
		b.running++
		go b.run(b.proposeLocked(now)) // ends when no appends wait, or another goroutine takes them
	}
}

// idleLocked reports whether every append is answered.
func (b *batcher) idleLocked() bool {
	return len(b.waiting) == 0 && b.answered == b.proposed && b.pendingRefusals == 0
}

func (b *batcher) refused() *api.Error {
	return api.ErrNoLeader.With("the leadership of store %s is moving; nothing was written; retry shortly",
		b.store.Name())
}

// pause returns when no entry is in flight any more, or after pauseWait. Appends that come later
// wait until resume is called.
func (b *batcher) pause() (resume func()) {
	late := time.Now().Add(pauseWait)
	alarm := time.AfterFunc(pauseWait, func() {
		b.mu.Lock() // otherwise the broadcast could fall between the check of the time and the Wait
		defer b.mu.Unlock()
		b.turn.Broadcast()
	})
	defer alarm.Stop()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.paused = true
	for b.inflight > 0 && time.Now().Before(late) {
		b.turn.Wait()
	}
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.paused = false
		b.startLocked(timing.Now())
	}
}

// worthLocked reports whether enough is waiting to justify another entry in flight.
func (b *batcher) worthLocked() bool { return b.size >= worthBytes || len(b.waiting) >= worthCommands }

// entry is a batch on its way to a majority.
type entry struct {
	number   uint64 // how many were proposed before
	batch    []*pending
	proposal proposal
	err      error // why the entry was not proposed
	proposed timing.Moment
}

// proposeLocked proposes one entry of waiting appends. It holds the lock, so entries keep their order.
// Raft's queue has room, since so few entries are in flight.
func (b *batcher) proposeLocked(now timing.Moment) entry {
	n, size := 0, 0
	for n < len(b.waiting) && n < entryCommands && (n == 0 || size+len(b.waiting[n].body.Data) <= entryBytes) {
		size += len(b.waiting[n].body.Data)
		n++
	}
	b.size -= size
	e := entry{number: b.proposed, batch: b.waiting[:n:n], proposed: now}
	b.proposed++
	b.waiting = b.waiting[n:]
	if len(b.waiting) == 0 {
		b.waiting = nil // releases the array
	}
	bodies := make([]fsm.Body, n)
	for i, p := range e.batch {
		bodies[i], p.body = p.body, fsm.Body{}
	}
	if b.refusing || b.now() != b.term {
		e.err = raftnode.ErrNotLeader
	} else {
		e.proposal, e.err = b.propose(fsm.EncodeBodies(bodies))
	}
	return e
}

func (b *batcher) run(e entry) {
	for {
		result, err := any(nil), e.err
		if err == nil {
			result, err = e.proposal.Wait()
		}
		took := stages{entry: &e, taken: timing.Now()}
		// Propose the next entry before answering the callers of this one, so that the disk does not wait
		// for them.
		b.mu.Lock()
		b.refusing = b.refusing || errors.Is(err, raftnode.ErrNotLeader)
		more := !b.paused && len(b.waiting) > 0 && (b.inflight == 1 || b.worthLocked())
		var next entry
		if more {
			next = b.proposeLocked(took.taken)
		} else {
			b.inflight--
			b.turn.Broadcast()
		}
		for b.answered != e.number { // answer the entries in order
			b.turn.Wait()
		}
		b.decided += uint64(len(e.batch))
		b.mu.Unlock()
		b.answer(&took, result, err)
		b.mu.Lock()
		b.answered++
		b.restLocked()
		if !more {
			b.running--
		}
		b.turn.Broadcast()
		b.mu.Unlock()
		if !more {
			return
		}
		e = next
	}
}

func (b *batcher) answer(took *stages, result any, err error) {
	s, batch := b.store, took.entry.batch
	r, ok := result.(fsm.Result)
	ok = ok && len(r.Append) == len(batch)
	if ok {
		took.apply = applying(took.entry.proposal)
	}
	for i, p := range batch {
		if ok {
			took.record(p)
		}
		switch {
		case err != nil:
			p.done(nil, s.APIError(err))
		case !ok: // committed, but this replica could not apply it
			p.done(nil, api.ErrOutcomeUnknown.With("store %s failed on this node while the write was under way; "+
				"send an append again with the same event ids, and read before you repeat a delete", s.Name()))
		case r.Append[i].Err != nil:
			p.done(nil, r.Append[i].Err)
		case p.answer != nil:
			p.done(p.answer(r.Append[i].Value), nil)
		default:
			p.done(s.reply(p, &r.Append[i]), nil)
		}
	}
	took.answered(&s.host.Times)
}

// close waits until every append is answered. The group must be closing, so that no new ones are
// taken.
func (b *batcher) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.running > 0 || len(b.waiting) > 0 {
		b.turn.Wait()
	}
}

// busy reports whether an entry is in flight.
func (b *batcher) busy() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.inflight > 0
}

// progress returns how many writes were queued, and how many of the first ones have their result.
func (b *batcher) progress() (added, decided uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.added, b.decided
}

package httpapi

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

const (
	headsWait = 10_000 // long-poll limit in ms; a node that is cut off then returns an error
	// newsEvery is the pause between two reads of the stores' last positions, or of a store's events, so that
	// one read covers many changes.
	newsEvery = 10 * time.Millisecond
	// While the stores' last positions are unavailable, all streams are woken every pollEvery, plus pollEach
	// for each stream.
	pollEvery, pollEach = 250 * time.Millisecond, 500 * time.Microsecond
	doubtEvery          = 5 * time.Second // see wakeUnheardLocked
	// If at most fewStreams clients follow a store, each change wakes all of them. With more, it is cheaper
	// to read the new events once, and wake only the clients whose filters match one.
	fewStreams = 8
)

// news wakes the server-sent event streams whose stores have new events. It follows the node's table of heads
// (each store's last position), so an idle stream has no request under way, and its store may sleep.
//
// A stream registers before it reads, and its reads are linearizable. So it finds earlier events by reading,
// and each later event wakes it.
type news struct {
	node Node
	ctx  context.Context
	work *watch.Tasks

	mu        sync.Mutex // guards what follows, and the audiences
	of        map[string]*audience
	listening bool
	doubted   time.Time // see wakeUnheardLocked
	after     string    // the cursor in the table of heads; only listen uses it
}

// audience is the set of server-sent event streams that follow one store.
type audience struct {
	byName         map[string]map[*stream]struct{} // by the event stream that they follow; "" for the whole store
	count          int
	notified, head reach // the streams have been woken for events up to notified
	notifying      bool
	pacers         map[string]*pacer // by share
}

// reach identifies the end of a store: its incarnation and last position.
type reach struct {
	incarnation, position uint64
	erasures              uint64
	history               api.History // of the events
	dropped               bool
}

func reachOf(h api.Head) reach {
	return reach{h.Incarnation, h.Position, h.Erasures, h.History.Events(), h.Dropped}
}

func (n *news) join(st *stream) {
	store := st.asked.Store
	now := reachOf(n.node.Head(store))
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.of[store] == nil {
		n.of[store] = &audience{
			byName: map[string]map[*stream]struct{}{}, notified: now, head: now, pacers: map[string]*pacer{},
		}
	}
	a := n.of[store]
	if a.pacers[st.share] == nil {
		a.pacers[st.share] = newPacer()
	}
	a.count, st.pacer = a.count+1, a.pacers[st.share]
	if a.byName[st.asked.Name] == nil {
		a.byName[st.asked.Name] = map[*stream]struct{}{}
	}
	a.byName[st.asked.Name][st] = struct{}{}
	if !n.listening {
		n.listening = true
		n.work.Go(n.listen)
	}
}

func (n *news) leave(st *stream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	a := n.of[st.asked.Store]
	delete(a.byName[st.asked.Name], st)
	if len(a.byName[st.asked.Name]) == 0 {
		delete(a.byName, st.asked.Name)
	}
	a.count--
	if a.count == 0 {
		delete(n.of, st.asked.Store)
	}
}

// listen follows the table of heads until no stream is left, or the server stops.
func (n *news) listen() {
	for again := true; again; {
		res, err := n.node.Heads(n.ctx, api.HeadsRequest{After: n.after, WaitMS: headsWait, Limit: api.MaxHeads})
		pause := newsEvery
		n.mu.Lock()
		if err == nil {
			n.after = res.Next
			for _, h := range res.Heads {
				n.raiseLocked(h)
			}
			if time.Since(n.doubted) >= doubtEvery {
				n.wakeUnheardLocked()
			}
		} else { // the node is cut off, so each stream must read to find out its state
			pause = pollEvery
			for _, a := range n.of {
				pause += time.Duration(a.count) * pollEach
				a.wakeAll()
			}
		}
		n.mu.Unlock()
		stopped := watch.Pause(n.ctx, pause) != nil
		n.mu.Lock()
		again = !stopped && len(n.of) > 0
		n.listening = again
		n.mu.Unlock()
	}
}

// wakeUnheardLocked wakes the streams of stores whose heads this node cannot trust. If their reads fail, the
// clients resume elsewhere. It also wakes those that a local replica has answered although its store is gone.
func (n *news) wakeUnheardLocked() {
	n.doubted = time.Now()
	for store, a := range n.of {
		if n.node.Head(store).Unsure {
			a.wakeAll()
			continue
		}
		for st := range a.all {
			if read := st.incarnation.Load(); read != 0 && (a.head.dropped || read < a.head.incarnation) {
				st.wake()
			}
		}
	}
}

func (n *news) raiseLocked(h api.Head) {
	a := n.of[h.Store]
	if a == nil {
		return
	}
	a.head = reachOf(h)
	if a.head != a.notified && !a.notifying {
		a.notifying = true
		n.work.Go(func() { n.notify(a) })
	}
}

// notify wakes the streams that are affected by the events after a.notified, until it has caught up with
// a.head.
func (n *news) notify(a *audience) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for a.notified != a.head && n.ctx.Err() == nil {
		from, to := a.notified, a.head
		if a.count <= fewStreams || to.dropped || to.incarnation != from.incarnation || to.position <= from.position ||
			to.erasures != from.erasures {
			a.wakeAll()
			a.notified = to
			break
		}
		scout := a.scout(from)
		n.mu.Unlock()
		page, err := scout.read(n.ctx)
		n.mu.Lock()
		a.notified = to
		if err != nil || from.history.Differs(page.AfterHistory) { // the store may have gone back in time
			a.wakeAll()
			continue
		}
		if !page.End && page.Next < to.position {
			a.notified.position, a.notified.history = page.Next, page.History
		}
		streams := a.following(page.Events)
		n.mu.Unlock()
		for _, st := range streams {
			if st.query == nil && st.cursor.streams == nil || slices.ContainsFunc(page.Events, st.selects) {
				st.wake()
			}
		}
		if page.End {
			watch.Pause(n.ctx, newsEvery)
		}
		n.mu.Lock()
	}
	a.notifying = false
}

// scout returns a reader of all events after from, with the rights of the user of one of the streams.
func (a *audience) scout(from reach) *stream {
	for st := range a.all {
		return st.scout(api.ReadStreamRequest{From: &from.position, Incarnation: from.incarnation})
	}
	return nil
}

func (a *audience) wakeAll() {
	for st := range a.all {
		st.wake()
	}
}

func (a *audience) all(yield func(*stream) bool) {
	for _, streams := range a.byName {
		for st := range streams {
			if !yield(st) {
				return
			}
		}
	}
}

// following returns the streams that follow the whole store, or one of the events' streams.
func (a *audience) following(events []api.Event) []*stream {
	streams, seen := slices.Collect(maps.Keys(a.byName[""])), map[string]bool{}
	for i := range events {
		if name := events[i].Stream; a.byName[name] != nil && !seen[name] {
			streams, seen[name] = slices.AppendSeq(streams, maps.Keys(a.byName[name])), true
		}
	}
	return streams
}

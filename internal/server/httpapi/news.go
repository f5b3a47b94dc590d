package httpapi

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

const (
	headsWait = 10_000 // milliseconds, after which a node that is cut off says so
	// newsEvery lies between two looks at the heads, or at a store, so that busy stores share them.
	newsEvery = 5 * time.Millisecond
	// Without heads, all streams are woken after so long, and so much more for each of them.
	pollEvery, pollEach = 250 * time.Millisecond, 500 * time.Microsecond
	// fewStreams of a store are all woken by each change. For more, it pays to read the new events once
	// and wake only those that select one.
	fewStreams = 8
)

// news wakes the streams whose stores have new events. It follows the node's table of heads, so an
// idle stream has no request under way, and its store may sleep.
//
// A stream joins before it reads, and its reads are linearizable. So a head that was passed before it
// joined is in its first page, and each later one wakes it.
type news struct {
	node Node
	ctx  context.Context
	work *watch.Tasks

	mu        sync.Mutex // guards what follows, and the audiences
	of        map[string]*audience
	listening bool
	after     string // the mark among the heads; only listen uses it
}

// audience is the streams of one store.
type audience struct {
	streams    map[*stream]struct{}
	told, head reach // up to told, the streams were woken
	telling    bool
}

// reach is how far a store is.
type reach struct {
	incarnation, position uint64
	dropped               bool
}

func reachOf(h api.Head) reach { return reach{h.Incarnation, h.Position, h.Dropped} }

func (n *news) join(st *stream) {
	store := st.asked.Store
	now := reachOf(n.node.Head(store))
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.of[store] == nil {
		n.of[store] = &audience{streams: map[*stream]struct{}{}, told: now, head: now}
	}
	n.of[store].streams[st] = struct{}{}
	if !n.listening {
		n.listening = true
		n.work.Go(n.listen)
	}
}

func (n *news) leave(st *stream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	a := n.of[st.asked.Store]
	if delete(a.streams, st); len(a.streams) == 0 {
		delete(n.of, st.asked.Store)
	}
}

// listen ends when there is no stream, or the server stops.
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
		} else { // the node is cut off, or a voter runs 0.3.0. Each stream finds out what that means for it
			pause = pollEvery
			for _, a := range n.of {
				pause += time.Duration(len(a.streams)) * pollEach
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

func (n *news) raiseLocked(h api.Head) {
	a := n.of[h.Store]
	if a == nil {
		return
	}
	if a.head = reachOf(h); a.head != a.told && !a.telling {
		a.telling = true
		n.work.Go(func() { n.tell(a) })
	}
}

// tell wakes the streams that what has happened since told concerns, until nothing more has.
func (n *news) tell(a *audience) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for a.told != a.head && n.ctx.Err() == nil {
		from, to := a.told, a.head
		if len(a.streams) <= fewStreams || to.dropped || to.incarnation != from.incarnation || to.position < from.position {
			a.wakeAll()
			a.told = to
			break
		}
		scout := a.scout(from)
		n.mu.Unlock()
		page, err := scout.read(n.ctx)
		scout.reply.free()
		n.mu.Lock()
		if a.told = to; err != nil {
			a.wakeAll()
			continue
		}
		if !page.End {
			a.told.position = min(page.Next, to.position)
		}
		streams := make([]*stream, 0, len(a.streams))
		for st := range a.streams {
			streams = append(streams, st)
		}
		n.mu.Unlock()
		wakeFor(page.Events, streams)
		if page.End {
			watch.Pause(n.ctx, newsEvery)
		}
		n.mu.Lock()
	}
	a.telling = false
}

// scout returns a reader of all events after from, with the rights of one of the streams. Whoever may
// read a part of a store may read all of it.
func (a *audience) scout(from reach) *stream {
	for st := range a.streams {
		asked := api.Subject{Store: st.asked.Store, Class: api.ClassRead, Verb: "all"}
		return &stream{
			exchange: &exchange{server: st.server, subject: st.server.subjects.Read(asked.Store, asked.Verb, ""), asked: asked, caller: st.caller, link: st.link},
			cursor:   &cursor{request: api.ReadStreamRequest{From: &from.position, Incarnation: from.incarnation}},
		}
	}
	return nil
}

func (a *audience) wakeAll() {
	for st := range a.streams {
		st.wake()
	}
}

// wakeFor wakes the streams that may select one of the events.
func wakeFor(events []api.Event, streams []*stream) {
	written := make(map[string]bool, len(events))
	for i := range events {
		written[events[i].Stream] = true
	}
	for _, st := range streams {
		switch q := st.query; {
		case st.cursor.byVersion && !written[st.asked.Name]:
		case q == nil || slices.ContainsFunc(events, func(e api.Event) bool { return q.Matches(e.Type, e.Tags, e.Stream) }):
			st.wake()
		}
	}
}

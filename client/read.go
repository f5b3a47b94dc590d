package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"time"

	"github.com/quorate/quorate/api"
)

// ReadOptions say what to read. The zero value reads everything there is, forward.
type ReadOptions struct {
	From        uint64     // a stream: the first version; all: the position behind which to begin. Ignored with FromEnd
	FromEnd     bool       // begin at the end: backward from the last event; with Follow behind it, at the next one
	Backward    bool       // newest first
	Limit       int        // how many events at most; 0: no limit
	Follow      bool       // go on with events that come, until ctx is done
	Query       *api.Query // only what it selects; nil: everything. Of a stream it has no stream prefixes
	FromTime    time.Time  // only events that happened then or later; zero: all
	Consistency string     // api.Linearizable (default): everything that was acknowledged before; or api.Local
	MinPosition uint64     // the node must have applied this position: with api.Local, reads one's own writes
	PageSize    int        // events a request; default 3,000, or Limit when it is less
	OnPage      func()     // called for each answer, also one without events, from another goroutine; nil: nobody is told
	Incarnation uint64     // of the store in which From was remembered, as Info tells it; 0: not known, and only a From beyond the end is noticed
	// OnIncarnation is told which incarnation is read, before its first event comes, from another
	// goroutine: what to keep beside the position, for Incarnation. It is told again when the store
	// was restored meanwhile and the read goes on in it. Nil: nobody is told.
	OnIncarnation func(uint64)
}

// Times and sizes of reading.
const (
	followWait      = 10 * time.Second // one request of a follower waits so long at the node
	defaultPageSize = 3000
	staleAgain      = 250 * time.Millisecond // until a node is asked again that knows an older store only
	theEnd          = math.MaxInt64          // as a position or version: whatever is the last
	pagesAhead      = 1                      // besides the page that the caller works on and the one that is being fetched
)

// ErrStoreRecreated is matched by the error of a read, or a backup, that found another store behind
// the name than the one with which it began, or in which ReadOptions.From was remembered: what was
// read before and its positions and versions belong to a store that is gone. Read the new one from
// its beginning, if that is what it takes the place of. Who waits for events in the instant of the
// drop may be told api.ErrStoreNotFound instead.
//
// A store that was restored from a backup is another one too. A reader that had read no further than
// the backup goes on in it.
var ErrStoreRecreated = errors.New("the store was dropped and created again")

// recreated is ErrStoreRecreated with both incarnations.
func recreated(now, before uint64) error {
	return fmt.Errorf("%w meanwhile: this is incarnation %d, and it began with %d, whose positions and versions no longer apply; start over", ErrStoreRecreated, now, before)
}

// ReadStream yields the stream's events. It ends with the first error. A stream that does not exist
// is an error, except with Follow, which waits for it. As with ReadAll, that the store was dropped
// and created again ends it with ErrStoreRecreated; a follower of a stream that the new store does
// not have is told when it has.
func (s *Store) ReadStream(ctx context.Context, stream string, o ReadOptions) iter.Seq2[api.Event, error] {
	return s.read(ctx, o, func(ro api.ReadOptions, of uint64, next *uint64, limit, waitMS int) request {
		return request{
			subject: s.client.subjects.Read(s.name, "stream", stream), wait: time.Duration(waitMS) * time.Millisecond,
			body: api.ReadStreamRequest{
				ReadOptions: ro, From: next, Limit: limit, Backward: o.Backward, WaitMS: waitMS, Query: o.Query, FromTime: o.fromTime(), Incarnation: of,
			},
		}
	})
}

// ReadAll yields the store's events in position order, or those that o.Query selects. With Follow
// there is neither a gap nor a double between what was there and what comes, whatever happens to
// leaders, nodes and connections meanwhile. It ends with the first error that trying again does not
// help; ErrStoreRecreated is one.
func (s *Store) ReadAll(ctx context.Context, o ReadOptions) iter.Seq2[api.Event, error] {
	verb := "all"
	if o.Query != nil {
		verb = "query"
	}
	return s.read(ctx, o, func(ro api.ReadOptions, of uint64, next *uint64, limit, waitMS int) request {
		return request{
			subject: s.client.subjects.Read(s.name, verb, ""), wait: time.Duration(waitMS) * time.Millisecond,
			body: api.ReadAllRequest{
				ReadOptions: ro, After: next, Limit: limit, Backward: o.Backward, WaitMS: waitMS, Query: o.Query, FromTime: o.fromTime(), Incarnation: of,
			},
		}
	})
}

func (o *ReadOptions) fromTime() *time.Time {
	if o.FromTime.IsZero() {
		return nil
	}
	return &o.FromTime
}

// pageRequest asks for the page at next; nil stands for the end when reading backward. of is the
// incarnation in which next was remembered, when the node is to look at that.
type pageRequest func(ro api.ReadOptions, of uint64, next *uint64, limit, waitMS int) request

// page is a part of what is read.
type page struct {
	events []api.Event
	err    error
}

func (s *Store) read(ctx context.Context, o ReadOptions, ask pageRequest) iter.Seq2[api.Event, error] {
	return func(yield func(api.Event, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		pages := make(chan page, pagesAhead)
		ended := make(chan struct{})
		complete := false // set before pages is closed
		var failed error  // likewise: it says more than that ctx is done
		defer func() { cancel(); <-ended }()
		go func() { // fetches while the caller works; ends with the last page, or when the caller does not want more
			defer close(ended)
			defer close(pages)
			complete = s.fetchPages(ctx, o, ask, func(p page) bool {
				failed = p.err
				select {
				case pages <- p:
					return true
				case <-ctx.Done():
					return false
				}
			})
		}()
		for p := range pages {
			for i := range p.events {
				if !yield(p.events[i], nil) {
					return
				}
			}
			if p.err != nil {
				yield(api.Event{}, p.err)
				return
			}
		}
		if err := context.Cause(ctx); err != nil && !complete {
			yield(api.Event{}, cmp.Or(failed, err))
		}
	}
}

// fetchPages gives page after page to send until there are no more, one is an error, or send
// returns false. It reports whether it got to the end.
func (s *Store) fetchPages(ctx context.Context, o ReadOptions, ask pageRequest, send func(page) bool) (complete bool) {
	c, err := s.newCursor(ctx, o, ask)
	if err != nil {
		return send(page{err: err})
	}
	for !c.done {
		res, err := c.fetch(ctx)
		if err != nil {
			return send(page{err: err})
		}
		c.advance(res)
		if len(res.Events) > 0 && !send(page{events: res.Events}) {
			return false
		}
	}
	return true
}

// Streams yields the store's streams whose names begin with prefix, in name order.
func (s *Store) Streams(ctx context.Context, prefix string) iter.Seq2[api.StreamInfo, error] {
	return func(yield func(api.StreamInfo, error) bool) {
		for after := ""; ; {
			res, err := s.StreamsPage(ctx, api.StreamsRequest{After: after, Prefix: prefix, Limit: 1000})
			if err != nil {
				yield(api.StreamInfo{}, err)
				return
			}
			for _, st := range res.Streams {
				if !yield(st, nil) {
					return
				}
			}
			if res.End {
				return
			}
			after = res.Next
		}
	}
}

// Info describes the store.
func (s *Store) Info(ctx context.Context) (*api.StoreInfoResponse, error) {
	return call[api.StoreInfoResponse](ctx, s.client, request{subject: s.client.subjects.Read(s.name, "info", ""), body: api.InfoRequest{}})
}

// HistoryAt identifies the store's events up to the position, also if they were deleted since. A reader
// compares it with the api.Event.History of the last event that it has read. It is unknown beyond the
// store's end. A node of 0.4.0 answers api.ErrBadRequest.
func (s *Store) HistoryAt(ctx context.Context, position uint64) (api.History, error) {
	if position == 0 {
		return api.HistoryAt(0, 0, 0), nil
	}
	r := request{subject: s.client.subjects.Read(s.name, "info", ""), body: api.InfoRequest{At: position}}
	res, err := call[api.StoreInfoResponse](ctx, s.client, r)
	if err != nil {
		return "", err
	}
	return res.History, nil
}

// LocalInfo describes the store as one replica has it. It works without a leader, and may be
// behind.
func (s *Store) LocalInfo(ctx context.Context) (*api.StoreInfoResponse, error) {
	return call[api.StoreInfoResponse](ctx, s.client, request{subject: s.client.subjects.Read(s.name, "info", ""), body: api.ReadOptions{Consistency: api.Local}})
}

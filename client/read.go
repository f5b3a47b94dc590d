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

// ReadOptions selects what to read. The zero value reads all existing events, oldest first.
type ReadOptions struct {
	// From is the first version for ReadStream, and the position after which to begin for ReadAll. It is
	// ignored with FromEnd.
	From uint64
	// FromEnd begins at the end: at the last event with Backward, and at the next new event with Follow.
	FromEnd  bool
	Backward bool // newest first
	Limit    int  // maximum number of events; 0 means no limit
	Follow   bool // keep waiting for new events until ctx is done
	// Query filters the events, if it is not nil. For ReadStream it must not have stream prefixes.
	Query    *api.Query
	FromTime time.Time // if set, only events that happened at or after this time
	// Consistency is api.Linearizable (the default), which sees every write acknowledged before, or api.Local.
	Consistency string
	// MinPosition is a position that the node must have applied. With api.Local, use it to read your own writes.
	MinPosition uint64
	PageSize    int // events per request; default 3,000, or Limit if that is less
	// OnPage, if not nil, is called from another goroutine for each reply, even one without events.
	OnPage func()
	// Incarnation is the store's incarnation at the time when From was saved, as Info reports it. If it is 0,
	// a recreated store is detected only if From is beyond its end.
	Incarnation uint64
	// OnIncarnation, if not nil, is called from another goroutine with the incarnation being read, before its
	// first event is yielded. Save the value with the position, to pass it as Incarnation later. It is called
	// again if the store is restored and the read continues in the restored store.
	OnIncarnation func(uint64)
}

// Times and sizes of reading.
const (
	followWait      = 10 * time.Second // how long a request with Follow waits at the node
	defaultPageSize = 3000
	staleAgain      = 250 * time.Millisecond // pause before a retry, if a node still has the dropped store of this name
	theEnd          = math.MaxInt64          // as a position or version, stands for the last one
	// pagesAhead is how many pages are buffered, besides the one that the caller works on and the one that is
	// being fetched.
	pagesAhead = 1
)

// ErrStoreRecreated matches the error of a read or a backup that finds another store under the name than the
// one it began with, or the one in which ReadOptions.From was saved. The events read so far, with their
// positions and versions, belong to a store that does not exist any more. If the new store replaces the old
// one, read it from the beginning. A reader that is waiting for events at the moment of the drop may get
// api.ErrStoreNotFound instead.
//
// A store that was restored from a backup also counts as another store. However, a reader that had read no
// further than the backup continues in it. The same holds for a store that has lost events in a recovery.
var ErrStoreRecreated = errors.New("the store was dropped and created again")

// recreated is ErrStoreRecreated with both incarnations.
func recreated(now, before uint64) error {
	return fmt.Errorf("%w meanwhile: this is incarnation %d, and it began with %d, "+
		"whose positions and versions no longer apply; start over", ErrStoreRecreated, now, before)
}

// ReadStream yields the stream's events. It ends with the first error. A stream that does not exist is an
// error, except with Follow, which waits for it. As with ReadAll, it ends with ErrStoreRecreated if the store
// was dropped and recreated. With Follow, if the new store lacks the stream, that error comes once the stream
// is created.
func (s *Store) ReadStream(ctx context.Context, stream string, o ReadOptions) iter.Seq2[api.Event, error] {
	return s.read(ctx, o, func(ro api.ReadOptions, of uint64, next *uint64, limit, waitMS int) request {
		return request{
			subject: s.client.subjects.Read(s.name, "stream", stream), wait: time.Duration(waitMS) * time.Millisecond,
			body: api.ReadStreamRequest{
				ReadOptions: ro, From: next, Limit: limit, Backward: o.Backward, WaitMS: waitMS,
				Query: o.Query, FromTime: o.fromTime(), Incarnation: of,
			},
		}
	})
}

// ReadAll yields the store's events in position order, or those that o.Query selects. With Follow, there are
// no gaps or duplicates between existing and new events, whatever happens to leaders, nodes and connections.
// It ends with the first error that a retry cannot fix, such as ErrStoreRecreated.
func (s *Store) ReadAll(ctx context.Context, o ReadOptions) iter.Seq2[api.Event, error] {
	verb := "all"
	if o.Query != nil {
		verb = "query"
	}
	return s.read(ctx, o, func(ro api.ReadOptions, of uint64, next *uint64, limit, waitMS int) request {
		return request{
			subject: s.client.subjects.Read(s.name, verb, ""), wait: time.Duration(waitMS) * time.Millisecond,
			body: api.ReadAllRequest{
				ReadOptions: ro, After: next, Limit: limit, Backward: o.Backward, WaitMS: waitMS,
				Query: o.Query, FromTime: o.fromTime(), Incarnation: of,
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

// pageRequest builds the request for the page at next; nil stands for the end when reading backward. The
// parameter of is the incarnation in which next was saved, if the node should check it.
type pageRequest func(ro api.ReadOptions, of uint64, next *uint64, limit, waitMS int) request

// page is one page of a read, or an error.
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
		var failed error  // also set before pages is closed; more informative than ctx's error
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

// fetchPages passes each page to send until there are no more, one is an error, or send returns false. It
// reports whether it got to the end.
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
	return call[api.StoreInfoResponse](ctx, s.client,
		request{subject: s.client.subjects.Read(s.name, "info", ""), body: api.InfoRequest{}})
}

// HistoryAt identifies the store's events up to the position, even if they have since been deleted. A reader
// compares it with the api.Event.History of the last event that it has read. The result is unknown (empty)
// beyond the store's end. A node of 0.4.0 answers api.ErrBadRequest.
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

// LocalInfo describes the store as one replica has it. It works without a leader, and may be stale.
func (s *Store) LocalInfo(ctx context.Context) (*api.StoreInfoResponse, error) {
	return call[api.StoreInfoResponse](ctx, s.client,
		request{subject: s.client.subjects.Read(s.name, "info", ""), body: api.ReadOptions{Consistency: api.Local}})
}

package client

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

const (
	defaultBatchSize = 1000
	// passOver is the longest time that a view's checkpoint waits to advance past an event that its query
	// does not select.
	passOver = 50 * time.Millisecond
)

// viewReader follows a store page by page, including events that its query does not select.
//
// A read with a query keeps waiting when such events arrive. So while events are arriving, the reader waits
// for passOver only. When the store is idle, the reader does a long wait for any event, and applies the query
// locally.
type viewReader struct {
	view   *View
	cursor *cursor
	quiet  bool        // the last page has not moved the cursor
	known  api.History // of the events up to the cursor; empty if unknown

	erasures *uint64 // the erasure count from the last page, sent with the next read; nil if none is sent
}

// pages yields the pages after the checkpoint, including empty ones, and ends with an error. It fetches the
// next page while the caller works.
func (v *View) pages(ctx context.Context, at Checkpoint) iter.Seq2[*api.ReadResponse, error] {
	return func(yield func(*api.ReadResponse, error) bool) {
		r, err := v.newReader(ctx, at)
		ctx, cancel := context.WithCancel(ctx)
		pages := make(chan *api.ReadResponse)
		go func() { // ends with the first error, such as that of ctx
			defer close(pages)
			for err == nil {
				var page *api.ReadResponse
				if page, err = r.next(ctx); err == nil {
					pages <- page
				}
			}
		}()
		defer func() {
			cancel()
			for range pages {
			}
		}()
		for page := range pages {
			if ctx.Err() == nil && !yield(page, nil) {
				return
			}
		}
		yield(nil, err)
	}
}

func (v *View) newReader(ctx context.Context, at Checkpoint) (r *viewReader, err error) {
	r = &viewReader{view: v, known: v.History}
	size := min(cmp.Or(max(v.BatchSize, 0), defaultBatchSize), api.MaxReadLimit)
	o := ReadOptions{From: at.Position, Incarnation: at.Incarnation, Follow: true, PageSize: size}
	if r.cursor, err = v.Store.newCursor(ctx, o, r.request); err != nil {
		return nil, err
	}
	r.cursor.atOnce = true // the first page shows where the store ends
	return r, nil
}

func (r *viewReader) request(ro api.ReadOptions, of uint64, after *uint64, limit, waitMS int) request {
	verb, body := "all", api.ReadAllRequest{
		ReadOptions: ro, After: after, Limit: limit, WaitMS: waitMS, Incarnation: of, Erasures: r.erasures,
	}
	switch {
	case r.quiet:
		body.Consistency = api.Linearizable // a node that is cut off from the cluster would also return no new events
	case r.view.Query != nil:
		verb, body.Query, body.WaitMS = "query", r.view.Query, min(waitMS, int(passOver.Milliseconds()))
	}
	s := r.view.Store
	return request{
		subject: s.client.subjects.Read(s.name, verb, ""),
		body:    body,
		wait:    time.Duration(body.WaitMS) * time.Millisecond,
	}
}

func (r *viewReader) next(ctx context.Context) (*api.ReadResponse, error) {
	after := *r.cursor.next
	page, err := r.cursor.fetch(ctx)
	if err != nil {
		return nil, err
	}
	if r.known.Differs(page.AfterHistory) {
		return nil, notThisStore{fmt.Errorf("store %s has gone back in time: its events up to position %d "+
			"are not those that the view has read", page.Store, after)}
	}
	r.known = page.History
	if r.view.Erase != nil {
		r.erasures = new(page.Erasures)
	}
	r.cursor.advance(page)
	if q := r.view.Query; q != nil && r.quiet {
		page.Events = slices.DeleteFunc(page.Events, func(e api.Event) bool {
			return !q.Matches(e.Type, e.Tags, e.Stream)
		})
	}
	r.quiet = page.Next == after
	// The remaining events may be erased ones. A waiting read would block after them, and delay their erasure.
	r.cursor.atOnce = !r.quiet && page.Next < page.LastPosition
	return page, nil
}

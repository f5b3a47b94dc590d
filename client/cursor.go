package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
)

// cursor is the position of a read.
//
// The first page has the consistency that the caller asked for. Later pages do not involve the leader: they
// only require the node to have reached the last position that the first page reported (min_position). So a
// catch-up read sees every write that was acknowledged before it began, and costs the leader one request.
// With Follow, later pages need no min_position, because the read keeps waiting at the end.
type cursor struct {
	store *Store
	o     ReadOptions // Limit counts down
	ask   pageRequest

	demand          api.ReadOptions // options for the next page
	next            *uint64         // where the next page begins; nil means the end
	incarnation     uint64          // the incarnation being read; 0 if unknown
	lastIncarnation uint64          // the incarnation of the last page
	history         api.History     // of the events before next, if the last page has shown it
	remembered      bool            // next came from the caller, and the store is not known to have reached it
	atOnce          bool            // the next request does not wait for events
	done            bool
}

func (s *Store) newCursor(ctx context.Context, o ReadOptions, ask pageRequest) (*cursor, error) {
	c := &cursor{store: s, o: o, ask: ask, next: &o.From, incarnation: o.Incarnation}
	c.demand = api.ReadOptions{Consistency: o.Consistency, MinPosition: o.MinPosition}
	switch {
	case o.FromEnd && o.Backward:
		c.next = nil
	case o.FromEnd && o.Follow:
		return c, c.seekEnd(ctx)
	case !o.FromEnd && !o.Backward && o.From > 0 && o.From < theEnd:
		c.remembered, c.atOnce = true, true
	}
	return c, nil
}

// seekEnd moves the cursor past all existing events.
func (c *cursor) seekEnd(ctx context.Context) error {
	last := uint64(theEnd)
	res, err := c.store.readPage(ctx, c.ask(c.demand, 0, &last, 1, 0))
	switch {
	case errors.Is(err, api.ErrStreamNotFound):
		*c.next, c.incarnation = 0, 0
	case err != nil:
		return err
	case res.LastVersion != nil: // a stream: from is inclusive
		*c.next, c.incarnation = uint64(*res.LastVersion+1), res.Incarnation
	default:
		*c.next, c.incarnation = res.LastPosition, res.Incarnation
	}
	c.atOnce = true // to learn the history
	return nil
}

// request builds the request for the next page. With wait and Follow, the request waits for events.
func (c *cursor) request(demand api.ReadOptions, of uint64, wait bool) request {
	size, waitMS := cmp.Or(max(c.o.PageSize, 0), defaultPageSize), 0
	if c.o.Limit > 0 {
		size = min(size, c.o.Limit)
	}
	if wait && c.o.Follow {
		waitMS = int(followWait / time.Millisecond)
	}
	return c.ask(demand, of, c.next, size, waitMS)
}

// fetch returns the next page. It refuses a position that the store never reached, or no longer has.
func (c *cursor) fetch(ctx context.Context) (*api.ReadResponse, error) {
	for {
		res, err := c.fetchOnce(ctx)
		if hasRead := c.history != "" && !c.o.Backward; err == nil && (c.remembered || hasRead) {
			switch unknown := beyond(res, *c.next); {
			case unknown == nil:
				c.remembered = false
			case c.demand.Consistency != api.Local:
				err = unknown
			case c.o.Follow || hasRead: // the node may be lagging
				c.demand.Consistency, c.atOnce = api.Linearizable, true
				continue
			}
		}
		if err == nil && c.history.Differs(res.AfterHistory) {
			return nil, errGoneBack(res.Store)
		}
		switch {
		case errors.Is(err, api.ErrPositionUnknown):
			return nil, notThisStore{err}
		// The node's wait for the stream has ended, so wait again.
		case c.o.Follow && errors.Is(err, api.ErrStreamNotFound) && ctx.Err() == nil:
		default:
			return res, err
		}
	}
}

// fetchOnce returns a page from the incarnation that is being read, or from a restored one that has the same
// events so far.
func (c *cursor) fetchOnce(ctx context.Context) (*api.ReadResponse, error) {
	r := c.request(c.demand, 0, !c.atOnce)
	c.atOnce = false
	if c.incarnation == 0 {
		return c.store.readPage(ctx, r)
	}
	r.final = api.ErrPositionAhead
	res, err := c.store.readPage(ctx, r)
	// Either the node lags, or the store was recreated and has not reached this position. A linearizable read
	// shows which.
	if errors.Is(err, api.ErrPositionAhead) || errors.Is(err, api.ErrRestoring) && c.demand.Consistency == api.Local {
		c.demand.MinPosition = 0 // the store may have lost events that were not read yet
		res, err = c.store.readPage(ctx, c.request(api.ReadOptions{}, 0, true))
	}
	if err != nil || res.Incarnation == c.incarnation {
		return res, err
	}
	return c.store.continued(ctx, c.incarnation, c.demand.Consistency != api.Local,
		c.request(api.ReadOptions{}, c.incarnation, false))
}

// advance moves the cursor past the page, and calls the caller's hooks.
func (c *cursor) advance(res *api.ReadResponse) {
	if c.o.OnPage != nil {
		c.o.OnPage()
	}
	if res.Incarnation > 0 && res.Incarnation != c.lastIncarnation && c.o.OnIncarnation != nil {
		c.o.OnIncarnation(res.Incarnation)
	}
	if res.History != "" || c.next == nil || res.Next != *c.next {
		c.history = res.History
	}
	c.next, c.incarnation, c.lastIncarnation = &res.Next, max(c.incarnation, res.Incarnation), res.Incarnation
	c.demand = api.ReadOptions{Consistency: api.Local, MinPosition: max(c.demand.MinPosition, res.LastPosition)}
	if c.o.Follow {
		c.demand.MinPosition = 0
	}
	c.done = res.End && !c.o.Follow || c.o.Limit > 0 && len(res.Events) >= c.o.Limit
	c.o.Limit = max(c.o.Limit-len(res.Events), 0)
}

// notThisStore is the error of a read that tried to resume at a position of another store.
type notThisStore struct{ error }

func (n notThisStore) Is(target error) bool { return target == ErrStoreRecreated }
func (n notThisStore) Unwrap() error        { return n.error }

func errGoneBack(store string) error {
	return notThisStore{api.ErrPositionUnknown.With("store %s has gone back in time, and no longer has all events "+
		"that were read; read it from the beginning", store)}
}

// continued repeats the request r after a page came from an unexpected incarnation. The parameter of is the
// incarnation read so far, and the node reports whether the events read from it are in this store too. proven
// means that the leader has confirmed the other incarnation. Incarnations only grow, so an older, unproven
// one comes from a restarted node that has not yet learned that the store was dropped. In that case the
// request is repeated.
func (s *Store) continued(ctx context.Context, of uint64, proven bool, r request) (*api.ReadResponse, error) {
	for {
		res, err := s.readPage(ctx, r)
		if err != nil {
			return nil, err
		}
		if res.Incarnation == of || res.Continues == of {
			return res, nil
		}
		if now := res.Incarnation; now > of || proven {
			return nil, fmt.Errorf("%s: %w", r.subject, recreated(now, of))
		}
		timer := time.NewTimer(staleAgain)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return nil, ctx.Err()
		}
	}
}

// beyond returns an error if the page shows that the store ends before next, the point at which the caller
// wants to resume. Otherwise it returns nil.
func beyond(page *api.ReadResponse, next uint64) error {
	switch {
	case len(page.Events) > 0 || !page.End:
	case page.LastVersion != nil && int64(next) > *page.LastVersion+1:
		return api.ErrPositionUnknown.With("the read was to resume at version %d, but the last event of stream %s "+
			"has version %d; if the store was recreated or restored since, read from the beginning, "+
			"or resume after a version that you know it has", next, page.Stream, *page.LastVersion)
	case page.LastVersion == nil && next > page.LastPosition:
		return api.ErrPositionUnknown.With("position %d is beyond the end of store %s, whose last event "+
			"has position %d; if the store was recreated or restored since you saved it, read from the beginning, "+
			"or resume after a position that you know it has", next, page.Store, page.LastPosition)
	}
	return nil
}

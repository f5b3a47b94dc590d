package configsvc

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/stores/replica"
)

// Limits on how far a request for changes scans for a change that its user may see.
const (
	scanPage   = 1000   // events per read, after the first page
	maxScanned = 20_000 // events in total; the reply then reports how far the scan got
)

// Changes reads, in position order, the changes of the stores that the user has a role for, or of all
// stores if user is "". It skips other positions, so that next always advances. A wait ends early when
// waits is done.
//
// The user's grants are taken from a copy of the configuration that is at least as new as the changes. So a
// user who is granted a store while it waits misses no later change of that store.
func (s *Service) Changes(
	ctx, waits context.Context, user string, r api.ConfigChangesRequest,
) (*api.ConfigChangesResponse, *api.Error) {
	limit, err := replica.CheckPage(r.Limit, r.WaitMS, false)
	if err != nil {
		return nil, err
	}
	waits, cancel := context.WithTimeout(waits, time.Duration(r.WaitMS)*time.Millisecond)
	defer cancel()
	res := &api.ConfigChangesResponse{Type: api.TypeConfigChanges}
	found := changePage{limit: limit, next: r.After, changes: []api.ConfigEvent{}}
	read := api.ReadAllRequest{ReadOptions: r.ReadOptions, Limit: limit}
	for scanned := 0; ; {
		read.After = new(found.next)
		page, err := s.store.Load().ReadAll(ctx, read)
		if err != nil {
			return nil, err
		}
		if user != "" && len(page.Events) > 0 {
			err = s.awaitPosition(ctx, page.Next)
		}
		if err == nil {
			err = found.take(page, s.sight(user))
		}
		if err != nil {
			return nil, err
		}
		res.End, res.Applied = page.End && found.next >= page.Next, page.Applied
		read.ReadOptions, read.Limit = api.ReadOptions{Consistency: api.Local}, scanPage
		scanned += max(len(page.Events), 1)
		if found.open > 0 && len(page.Events) > 0 {
			// Read the rest of the transaction. It is available, since a transaction is committed as a whole.
			read.Limit = found.open
			continue
		}
		if len(found.changes) > 0 || !page.End && scanned >= maxScanned {
			break
		}
		if page.End {
			var news bool
			found.next, news = s.awaitChange(ctx, waits, user, found.next)
			if !news {
				break
			}
			scanned, read.Limit = 0, limit
		}
	}
	if len(found.changes) == 0 {
		if err := s.store.Load().Beyond(ctx, r.After); err != nil {
			return nil, err
		}
	}
	res.Changes, res.Next = found.changes, found.next
	return res, nil
}

// allStores is what a request without a user sees.
var allStores = []api.Grant{{Role: api.Reader, Stores: []string{"*"}}}

// sight returns grants that cover the stores which the user sees now.
func (s *Service) sight(user string) []api.Grant {
	if user == "" {
		return allStores
	}
	switch u := s.Users().Named(user); {
	case u == nil:
		return nil
	case slices.ContainsFunc(u.Grants, func(g api.Grant) bool { return !g.Role.OfStores() }):
		return allStores
	default:
		return u.Grants
	}
}

// awaitPosition returns once this node's copy of the configuration has reached the position.
func (s *Service) awaitPosition(ctx context.Context, position uint64) *api.Error {
	if s.Version() >= position {
		return nil
	}
	turn := budget.TurnOf(ctx)
	turn.Yield()
	if err := s.waitFor(ctx, func() bool { return s.state.position >= position }); err != nil {
		return err
	}
	return turn.Take(ctx)
}

// awaitChange waits for a change after the position that affects the user or a store that the user sees. It
// returns the position up to which there is no such change, and whether to continue reading from there.
// Other changes do not wake it.
func (s *Service) awaitChange(ctx, waits context.Context, user string, after uint64) (next uint64, news bool) {
	if waits.Err() != nil {
		return after, false
	}
	w := &watcher{after: after, user: user, woken: make(chan struct{})}
	s.mu.Lock()
	if s.state.position > after {
		s.mu.Unlock()
		return after, true
	}
	for _, g := range s.sight(user) {
		w.patterns = append(w.patterns, g.Stores...)
	}
	s.waiting.add(w)
	s.mu.Unlock()
	budget.TurnOf(ctx).Yield()
	select {
	case <-w.woken:
	case <-waits.Done():
	case <-ctx.Done():
	case <-s.ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting.remove(w)
	if w.at > 0 {
		return w.at - 1, true
	}
	return max(after, s.state.position), false
}

// changePage collects the changes that a user sees.
type changePage struct {
	limit   int
	changes []api.ConfigEvent
	next    uint64 // the last position that was looked at
	// The next two fields describe the transaction that the last change belongs to.
	begin int // the index of its first change in changes
	open  int // how many of its events remain, visible or not
}

// take adds the changes that the grants cover, until the limit is reached and a transaction has ended. It
// adjusts each change's More to count only changes that the user sees.
func (p *changePage) take(page *api.ReadResponse, grants []api.Grant) *api.Error {
	for _, e := range page.Events {
		if p.open == 0 {
			p.begin = len(p.changes)
			if p.begin >= p.limit {
				return nil
			}
		}
		p.next, p.open = e.Position, max(p.open-1, 0)
		if !AboutAStore(e.Stream) ||
			!slices.ContainsFunc(grants, func(g api.Grant) bool { return g.Covers(e.Stream) }) {
			continue
		}
		c, err := describe(e)
		if err != nil {
			return api.AsError(err)
		}
		for i := p.begin; i < len(p.changes); i++ {
			p.changes[i].More++
		}
		p.open, c.More = c.More, 0
		p.changes = append(p.changes, *c)
	}
	p.next = max(p.next, page.Next)
	return nil
}

// AboutAStore reports whether a stream of the config store is the record of a store. No store's name has a dot.
func AboutAStore(stream string) bool { return stream != rosterStream && !strings.Contains(stream, ".") }

package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
)

const (
	followPause = 100 * time.Millisecond // between two questions, so that what moves together is shown together
	followRetry = time.Second            // after a question that was refused
)

// leaderships is who leads what, and what has moved. It is followed whether or not a page is open:
// who opens one at night asks what happened an hour ago.
type leaderships struct {
	mu      sync.Mutex // guards what follows
	stores  map[string]api.StoreLeader
	moves   moves
	changes uint64 // counts the answers that changed something
	refusal string // why the view is not known now; empty: it is
}

// follow asks for what changes until ctx is done.
func (l *leaderships) follow(ctx context.Context, ask func(context.Context, api.LeadersRequest) *api.LeadersResponse) {
	var after *api.Revision
	for ctx.Err() == nil {
		res := ask(ctx, api.LeadersRequest{After: after, WaitMS: api.MaxWait})
		pause := followPause
		if err := l.update(res); err != nil {
			pause = followRetry
		} else {
			after = &res.Revision
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// update brings the view up to date with an answer.
func (l *leaderships) update(res *api.LeadersResponse) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if res.Error != nil {
		if l.refusal != res.Error.Description {
			l.refusal = res.Error.Description
			l.changes++
		}
		return res.Error
	}
	old := l.stores
	if !res.Changes {
		l.stores = make(map[string]api.StoreLeader, len(res.Stores))
	}
	if !res.Changes || len(res.Stores) > 0 || l.refusal != "" {
		l.changes++
	}
	l.refusal = ""
	in := slices.Clone(res.Stores)
	slices.SortStableFunc(in, func(a, b api.StoreLeader) int { return a.Since.Compare(b.Since) })
	for _, now := range in {
		if now.Dropped {
			delete(l.stores, now.Store)
			continue
		}
		was, known := old[now.Store]
		if now.Previous == "" && known {
			now.Previous = was.Previous // as when there was no leader for a while
			if was.Leader != "" && was.Leader != now.Leader {
				now.Previous = was.Leader
			}
		}
		if now.Leader != "" && now.Previous != "" && now.Previous != now.Leader && !(known && was.Leader == now.Leader) {
			l.moves.add(now)
		}
		l.stores[now.Store] = now
	}
	return nil
}

// changed returns a number that grows with each change.
func (l *leaderships) changed() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changes
}

// find returns the stores whose names contain the text, at most limit of them, and how many there
// are. The one of that name comes first, then those that begin so.
func (l *leaderships) find(text string, limit int) (found []api.StoreLeader, total int) {
	text = strings.ToLower(text)
	rank := func(s api.StoreLeader) int {
		switch name := strings.ToLower(s.Store); {
		case name == text:
			return 0
		case strings.HasPrefix(name, text):
			return 1
		}
		return 2
	}
	l.mu.Lock()
	for name, s := range l.stores {
		if strings.Contains(strings.ToLower(name), text) {
			found = append(found, s)
		}
	}
	l.mu.Unlock()
	slices.SortFunc(found, func(a, b api.StoreLeader) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Store, b.Store))
	})
	return found[:min(limit, len(found))], len(found)
}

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
	followPause = 100 * time.Millisecond // between requests, so that simultaneous moves are shown together
	followRetry = time.Second            // after a refused request
	// long-poll limit in ms; a change in the number of sleeping stores does not end the wait.
	followWait     = 2000
	searchedAsleep = 1000 // with more sleeping stores, a search matches only name prefixes
)

// leaderships is the dashboard's copy of the leadership table, with a timeline of moves. It is followed even
// while no page is open, since an operator who opens one at night wants to know what happened an hour ago.
type leaderships struct {
	ask func(context.Context, api.LeadersRequest) *api.LeadersResponse

	mu               sync.Mutex                 // guards what follows
	stores           map[string]api.StoreLeader // the awake stores
	asleep, stranded int
	nodes            []api.NodeLeads
	others           []api.StoreLeader // the asleep and stranded stores, as long as all stores fit on the map
	moves            moves
	changes          uint64 // counts the answers that changed something
	refusal          string // why the table is unavailable; empty if it is available
}

// follow polls the leadership table for changes until ctx is done.
func (l *leaderships) follow(ctx context.Context) {
	var after *api.Revision
	for ctx.Err() == nil {
		res := l.ask(ctx, api.LeadersRequest{After: after, WaitMS: followWait, Awake: true})
		pause := followPause
		if err := l.update(res); err != nil {
			pause = followRetry
		} else {
			after = &res.Revision
			l.nameOthers(ctx)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// nameOthers asks for the stores that are not awake, if the map has room for them.
func (l *leaderships) nameOthers(ctx context.Context) {
	l.mu.Lock()
	count, awake := l.asleep+l.stranded, len(l.stores)
	l.mu.Unlock()
	var others []api.StoreLeader
	if count > 0 && count+awake <= shownStores {
		others = l.notAwake(ctx, api.LeadersRequest{Limit: shownStores})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.others = others
}

// notAwake sends the request, and returns the listed stores that are not awake.
func (l *leaderships) notAwake(ctx context.Context, r api.LeadersRequest) (others []api.StoreLeader) {
	all := l.ask(ctx, r).Stores
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range all {
		if _, awake := l.stores[s.Store]; !awake {
			others = append(others, s)
		}
	}
	return others
}

// update applies an answer to the copy of the table.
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
	l.refusal, l.asleep, l.stranded, l.nodes = "", res.Asleep, res.Stranded, res.Nodes
	in := slices.Clone(res.Stores)
	slices.SortStableFunc(in, func(a, b api.StoreLeader) int { return a.Since.Compare(b.Since) })
	for _, now := range in {
		if now.Dropped || now.Asleep {
			delete(l.stores, now.Store)
			continue
		}
		was, known := old[now.Store]
		if now.Previous == "" && known && now.Reason != api.ReasonWake {
			now.Previous = was.Previous // for example, if there was no leader for a while
			if was.Leader != "" && was.Leader != now.Leader {
				now.Previous = was.Leader
			}
		}
		if now.Leader != "" && now.Previous != "" && now.Previous != now.Leader &&
			!(known && was.Leader == now.Leader) {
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

// findAsleep returns stores that are not awake and have the text in their names, and whether the list is
// complete. If many stores sleep, it finds only names that begin with the text.
func (l *leaderships) findAsleep(ctx context.Context, text string, limit int) (found []api.StoreLeader, all bool) {
	l.mu.Lock()
	count := l.asleep + l.stranded
	l.mu.Unlock()
	if count > searchedAsleep {
		found = append(l.notAwake(ctx, api.LeadersRequest{Store: text}),
			l.notAwake(ctx, api.LeadersRequest{AfterStore: text, Limit: limit})...)
	} else if count > 0 {
		found = l.notAwake(ctx, api.LeadersRequest{})
	}
	text = strings.ToLower(text)
	return slices.DeleteFunc(found, func(s api.StoreLeader) bool {
		return !strings.Contains(strings.ToLower(s.Store), text)
	}), count <= searchedAsleep
}

// find returns the stores whose names contain the text, at most limit of them, and how many there are. An
// exact match comes first, then names that begin with the text. asleep has the matches among the sleeping
// stores.
func (l *leaderships) find(text string, limit int, asleep ...api.StoreLeader) (found []api.StoreLeader, total int) {
	text, found = strings.ToLower(text), asleep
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

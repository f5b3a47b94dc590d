package configsvc

import (
	"strings"

	"github.com/quorate/quorate/api"
)

// watcher is a request that waits for a change of some stores.
type watcher struct {
	after    uint64
	patterns []string
	user     string        // the user whose grants supplied the patterns; a change of that user ends the wait too
	woken    chan struct{} // closed when at is set
	at       uint64        // the position from which to continue reading
}

func (w *watcher) wake(position uint64) {
	if w.at == 0 && position > w.after {
		w.at = position
		close(w.woken)
	}
}

// watchers indexes the waiting requests, so that a change wakes only those that it concerns. There may be one
// for every tenant. The zero value is empty.
type watchers struct {
	byPattern, byUser watcherSets
	index             patternIndex // of the keys of byPattern
}

type watcherSets map[string]map[*watcher]struct{}

func (sets *watcherSets) add(key string, w *watcher) {
	if *sets == nil {
		*sets = make(watcherSets)
	}
	if (*sets)[key] == nil {
		(*sets)[key] = make(map[*watcher]struct{})
	}
	(*sets)[key][w] = struct{}{}
}

// remove reports whether the key has no watcher left.
func (sets watcherSets) remove(key string, w *watcher) (last bool) {
	delete(sets[key], w)
	if len(sets[key]) > 0 {
		return false
	}
	delete(sets, key)
	return true
}

func (ws *watchers) add(w *watcher) {
	ws.byUser.add(w.user, w)
	for _, pattern := range w.patterns {
		ws.byPattern.add(pattern, w)
		ws.index.add(pattern)
	}
}

func (ws *watchers) remove(w *watcher) {
	ws.byUser.remove(w.user, w)
	for _, pattern := range w.patterns {
		if ws.byPattern.remove(pattern, w) {
			ws.index.remove(pattern)
		}
	}
}

// wake ends the waits that an event of the config store is about.
func (ws *watchers) wake(e *api.Event) {
	if user, is := strings.CutPrefix(e.Stream, userStream); is {
		for w := range ws.byUser[user] { // the user has changed, so w's patterns are stale however far it has read
			w.wake(max(e.Position, w.after+1))
		}
	} else if AboutAStore(e.Stream) {
		for pattern := range ws.index.matching(e.Stream) {
			for w := range ws.byPattern[pattern] {
				w.wake(e.Position)
			}
		}
	}
}

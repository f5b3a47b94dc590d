package heads

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
)

// watchers are the readers that wait for changes of a table. One goroutine compares each change with what they want,
// so a change wakes no reader that it does not concern. The table's mu guards all.
type watchers struct {
	all  map[*watcher]struct{}
	stop context.CancelFunc
}

type watcher struct {
	Query
	notify func()
}

// Watch calls notify after each change of a row that wanted selects, until stop is called. It may also call it
// without one. notify must not block.
func (t *Table) Watch(wanted func(*Row) bool, notify func()) (stop func()) {
	return t.watch(&watcher{Query{Wanted: wanted}, notify})
}

func (t *Table) watch(w *watcher) (stop func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.watchers == nil {
		ctx, cancel := context.WithCancel(context.Background())
		t.watchers = &watchers{map[*watcher]struct{}{}, cancel}
		go t.tell(ctx, t.watchers, t.Mark(t.last)) // ends with the last watcher
	}
	ws := t.watchers
	ws.all[w] = struct{}{}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(ws.all, w)
		if len(ws.all) == 0 {
			ws.stop()
			t.watchers = nil
		}
	}
}

// These limit the cost of many watchers while stores are busy.
const (
	lookAgain = 10 * time.Millisecond // the pause after changes that no watcher wants
	rests     = 4                     // otherwise the pause is this many times as long as the comparison has taken
)

// tell notifies the watchers of the changes after the mark, until ctx is done.
func (t *Table) tell(ctx context.Context, ws *watchers, after Mark) {
	for afterOwn := after; ctx.Err() == nil; {
		changed := t.changed.Next()
		shown := t.Since(Query{After: after, Limit: math.MaxInt})
		own := t.Since(Query{After: afterOwn, Limit: math.MaxInt, own: true})
		after, afterOwn = shown.Next, own.Next
		t.mu.Lock()
		all := slices.Collect(maps.Keys(ws.all))
		t.mu.Unlock()
		began, wanted := time.Now(), len(shown.Rows)+len(own.Rows) == 0
		for _, w := range all {
			rows := shown.Rows
			if w.own {
				rows = own.Rows
			}
			if len(rows) > 0 && (w.Wanted == nil || slices.ContainsFunc(rows, w.Wanted)) {
				wanted = true
				w.notify()
			}
		}
		pause := rests * time.Since(began)
		if !wanted {
			pause = max(pause, lookAgain)
		}
		watch.Pause(ctx, pause)
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// Await is like Since, but waits until there is a wanted row, the page is Whole, or ctx is done.
func (t *Table) Await(ctx context.Context, q Query) Page {
	var changed watch.Signal
	defer t.watch(&watcher{q, changed.Notify})()
	for {
		next := changed.Next()
		p := t.Since(q)
		q.After = p.Next
		if len(p.Rows) > 0 || p.Whole || ctx.Err() != nil {
			return p
		}
		select {
		case <-next:
		case <-ctx.Done():
		}
	}
}

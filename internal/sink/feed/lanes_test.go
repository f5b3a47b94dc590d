package feed

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// road wraps lanes with a test clock. Each message is the one-letter name of its store.
type road struct {
	lanes[string]
	t   *testing.T
	now time.Time
}

func newRoad(t *testing.T, concurrency int) *road {
	return &road{
		lanes[string]{
			concurrency: concurrency,
			slowAfter:   5 * time.Second,
			patience:    15 * time.Second,
			byStore:     map[string]*lane[string]{},
		}, t, time.Unix(1, 0),
	}
}

// come adds one message for each letter of stores. A letter names a store.
func (r *road) come(stores string) {
	for store := range strings.SplitSeq(stores, "") {
		r.add(store, store, r.now)
	}
}

// begin starts all requests that may start, and fails the test unless want lists their stores.
func (r *road) begin(want string) {
	r.t.Helper()
	got := ""
	for next := r.next(r.now); next != nil; next = r.next(r.now) {
		got += next.message
	}
	if got != want {
		r.t.Fatalf("%q begin, want %q", got, want)
	}
}

// answer ends the oldest request of each store that a letter of stores names.
func (r *road) answer(stores string, pause time.Duration) {
	for store := range strings.SplitSeq(stores, "") {
		r.end(r.running[slices.IndexFunc(r.running, func(q *request[string]) bool { return q.message == store })],
			pause, r.now)
	}
}

func TestAStoreGetsItsShareOnceItIsAnswered(t *testing.T) {
	r := newRoad(t, 8)
	r.come("aaaabbb")
	r.begin("ab")
	r.answer("ab", 0)
	r.begin("abab")
	r.answer("aabb", 0)
	r.begin("a")
	r.answer("a", 0)
	if !r.idle() || r.waiting != 0 {
		t.Errorf("left over: %v", r.byStore)
	}
}

func TestSlowStoresLeaveHalfOfTheRequests(t *testing.T) {
	r := newRoad(t, 4)
	r.come("aabbccdd")
	r.begin("abcd")
	r.now = r.now.Add(5 * time.Second)
	if !r.full() || len(r.overdue(r.now)) != 4 {
		t.Error("four requests are to be overdue")
	}
	r.answer("abcd", 0)
	r.come("xy")
	r.begin("abxy")
	r.answer("axy", 0)
	r.begin("c")
}

func TestAPausedStoreGivesItsMessagesBack(t *testing.T) {
	r := newRoad(t, 4)
	r.come("aa")
	r.begin("a")
	r.answer("a", time.Minute)
	r.come("b")
	r.begin("b")
	r.now = r.now.Add(r.patience)
	if got := r.expire(r.now); !slices.Equal(got, []string{"a"}) {
		t.Errorf("expired: %v", got)
	}
	r.now = r.now.Add(r.patience)
	r.expire(r.now)
	r.come("a")
	r.begin("")
	r.now = r.now.Add(30 * time.Second)
	r.begin("a")
}

package stores

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/watch"
	"github.com/quorate/quorate/stores/scrub"
)

func filesWith(m *Manager, text string) (paths []string) {
	filepath.WalkDir(m.cfg.Dir, func(path string, _ fs.DirEntry, _ error) error {
		if b, _ := os.ReadFile(path); bytes.Contains(b, []byte(text)) {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

func appendTexts(t *testing.T, s *Store, stream string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if _, err := s.Append(&Append{Stream: stream, Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", DataBase64: []byte(text)}}}); err != nil {
			t.Fatal(err)
		}
	}
}

func mustChange(t *testing.T, begin func(Done) *api.Error) {
	t.Helper()
	if _, err := Await(begin); err != nil {
		t.Fatal(err)
	}
}

func comesTrue(t *testing.T, ok func() bool) bool {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	return watch.Poll(ctx, 10*time.Millisecond, ok) == nil
}

func TestAPassScrubsWhatIsGoneWithoutAppends(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	m, s := openLone(t, Config{Now: func() time.Time { return time.Unix(1_800_000_000+ahead.Load(), 0) }})
	m.Reconcile([]Spec{s.spec})
	appendTexts(t, s, "deleted", "GONE-1")
	appendTexts(t, s, "truncated", "GONE-2", "stays")
	appendTexts(t, s, "counted", "GONE-3", "stays", "stays")
	appendTexts(t, s, "aged", "GONE-4")
	mustChange(t, func(done Done) *api.Error { return s.DeleteStream("deleted", api.DeleteStreamRequest{}, done) })
	mustChange(t, func(done Done) *api.Error {
		return s.TruncateStream("truncated", api.TruncateStreamRequest{Before: 1}, done)
	})
	setMetadata(t, s, "counted", api.StreamMetadataRequest{MaxCount: 2})
	setMetadata(t, s, "aged", api.StreamMetadataRequest{MaxAge: 60})
	ahead.Store(61)
	s.expire([]string{"aged"}, nil)
	if err := s.machine.Flush(); err != nil || len(filesWith(m, "GONE-")) != 2 {
		t.Fatalf("it is in %v, wanted the log and the state file; %v", filesWith(m, "GONE-"), err)
	}
	m.scrubber.Pass()
	if !comesTrue(t, func() bool { return s.machine.Scrubbed().Entry > 0 }) || len(filesWith(m, "GONE-")) > 0 {
		t.Errorf("it is left in %v", filesWith(m, "GONE-"))
	}
	if page, err := s.ReadAll(t.Context(), api.ReadAllRequest{}); err != nil || len(page.Events) != 3 {
		t.Errorf("what stays: %+v, %v", page, err)
	}
}

func TestANodeSaysGoneOnlyWhileItIs(t *testing.T) {
	t.Parallel()
	m, s := openLone(t, Config{})
	says := func() api.ErasureNode {
		res, err := m.Erased(t.Context(), s, api.ErasedRequest{}, []api.NodeInfo{{ServerID: s.self, Up: true}}, []Spec{{ID: 9, Incarnation: 9}})
		if err != nil {
			t.Fatal(err)
		}
		return res.Nodes[0]
	}
	gone := func() {
		t.Helper()
		if !comesTrue(t, func() bool { return says().State == api.ErasureGone }) || len(filesWith(m, "SECRET")) > 0 {
			t.Fatalf("it says %+v, and %v have it", says(), filesWith(m, "SECRET"))
		}
	}
	appendTexts(t, s, "SECRET", "SECRET")
	late := s.command(&Append{Stream: "SECRET", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T"}}})
	mustChange(t, func(done Done) *api.Error { return s.EraseStream("SECRET", api.EraseRequest{}, done) })
	gone()
	Await(func(done Done) *api.Error { // it had passed the leader's check before the erasure
		s.batcher.add(&pending{body: late.Body(), done: done})
		return nil
	})
	gone()
	other := scrub.Question{Store: s.spec.scrubbed(), Erasures: 1, Hash: api.StreamHash("another")}
	if got := m.scrubber.Ask(t.Context(), []api.NodeInfo{{ServerID: s.self}}, other); got[0].State != api.ErasurePending {
		t.Errorf("of an erasure that it has not had it says %+v", got)
	}
	for file, want := range map[string]string{
		"stores/1-1/incoming-1.snap": api.ErasurePending,
		"copies/1-1/incoming-1.snap": api.ErasurePending,
		"stores/9-9/store.db":        api.ErasurePending,
		"removed/9-9-T/store.db":     api.ErasureKept,
		"removed/1-1-T/damaged.txt":  api.ErasureKept,
	} {
		path := filepath.Join(m.cfg.Dir, file)
		os.MkdirAll(filepath.Dir(path), 0o750)
		os.WriteFile(path, []byte(errDiffers.Error()), 0o600)
		if got := says(); got.State != want || want == api.ErasureKept && !strings.Contains(got.Reason, filepath.Dir(file)) {
			t.Errorf("with %s it says %+v, want %s", file, got, want)
		}
		if err := os.Remove(path); err != nil {
			t.Error(err)
		}
	}
	gone()
}

func TestSubscriptionsDeliverNothingThatWentAfterTheyReadAhead(t *testing.T) {
	t.Parallel()
	_, s := openLone(t, Config{})
	for _, stream := range []string{"first", "erased", "second"} {
		appendTexts(t, s, stream, "x")
	}
	createSubscription(t, s, api.SubscriptionConfig{})
	next := func(want string) {
		t.Helper()
		res, err := Await(func(done Done) *api.Error {
			return s.FetchSubscription("mail", api.SubscriptionFetchRequest{Limit: 1}, time.Now().Add(time.Minute), nil, done)
		})
		if got, _ := res.(*api.SubscriptionFetchResponse); err != nil || len(got.Events) != 1 || got.Events[0].Stream != want {
			t.Fatalf("got %+v, %v; want %s", got, err, want)
		}
	}
	next("first")
	mustChange(t, func(done Done) *api.Error { return s.EraseStream("erased", api.EraseRequest{}, done) })
	next("second")
	appendTexts(t, s, "cut", "x", "x")
	appendTexts(t, s, "third", "x")
	next("cut")
	mustChange(t, func(done Done) *api.Error { return s.DeleteStream("cut", api.DeleteStreamRequest{}, done) })
	next("third")
}

// removals are the ways in which the first event of the stream "s" goes. The stream has two events.
func removals(t *testing.T, s *Store, ahead *atomic.Int64) map[string]func() {
	return map[string]func(){
		"delete": func() {
			mustChange(t, func(done Done) *api.Error { return s.DeleteStream("s", api.DeleteStreamRequest{}, done) })
		},
		"truncate": func() {
			mustChange(t, func(done Done) *api.Error { return s.TruncateStream("s", api.TruncateStreamRequest{Before: 1}, done) })
		},
		"erase": func() {
			mustChange(t, func(done Done) *api.Error { return s.EraseStream("s", api.EraseRequest{}, done) })
		},
		"max_count": func() { appendTexts(t, s, "s", "x") },
		"max_age": func() {
			ahead.Store(61)
			s.expire([]string{"s"}, nil)
		},
	}
}

func TestEventsThatAreGoneLeaveTheirSubscriptions(t *testing.T) {
	t.Parallel()
	for way := range removals(t, nil, nil) {
		for _, order := range []string{"parked", "postponed", "parked late", "postponed late", "read ahead"} {
			t.Run(way+", "+order, func(t *testing.T) {
				t.Parallel()
				var ahead atomic.Int64
				_, s := openLone(t, Config{Now: func() time.Time { return time.Unix(1_800_000_000+ahead.Load(), 0) }})
				appendTexts(t, s, "stays", "x")
				appendTexts(t, s, "s", "x", "x")
				setMetadata(t, s, "s", api.StreamMetadataRequest{MaxCount: 2, MaxAge: 60})
				createSubscription(t, s, api.SubscriptionConfig{AckWaitMS: 600_000})
				fetch := func(limit int) []api.DeliveredEvent {
					res, err := Await(func(done Done) *api.Error {
						return s.FetchSubscription("mail", api.SubscriptionFetchRequest{Limit: limit}, s.now().Add(time.Minute), nil, done)
					})
					if err != nil {
						t.Fatal(err)
					}
					return res.(*api.SubscriptionFetchResponse).Events
				}
				remove := removals(t, s, &ahead)[way]
				if order == "read ahead" {
					fetch(1)
					remove()
					appendTexts(t, s, "stays", "x")
					if got := fetch(1); len(got) != 1 || got[0].Position == 2 {
						t.Errorf("got %+v", got)
					}
					return
				}
				nack, want := api.SubscriptionNackRequest{Positions: []uint64{1, 2}, Park: true, Reason: "why"}, [2]uint64{1, 0}
				if strings.HasPrefix(order, "postponed") {
					nack, want = api.SubscriptionNackRequest{Positions: nack.Positions, LaterMS: []int64{86_400_000}}, [2]uint64{0, 1}
				}
				steps := []func(){func() {
					mustChange(t, func(done Done) *api.Error { return s.NackSubscription("mail", nack, done) })
				}, remove}
				if strings.HasSuffix(order, "late") {
					slices.Reverse(steps)
				}
				fetch(2)
				for _, step := range steps {
					step()
					comesTrue(t, func() bool { s.maintain(nil); return !sweeping(s) })
				}
				if list, err := s.Parked(t.Context(), "mail", api.ParkedRequest{}); err != nil || len(list.Events) != int(want[0]) {
					t.Errorf("parked: %+v, %v", list, err)
				}
				if sub, _, err := s.machine.Subscription("mail"); err != nil || [2]uint64{sub.Parked, sub.Postponed} != want {
					t.Errorf("got %+v, %v; want %v parked and postponed", sub, err, want)
				}
			})
		}
	}
}

// sweeping waits for the worker's turn to end, and reports whether a sweep is under way.
func sweeping(s *Store) bool {
	Await(func(done Done) *api.Error { return s.ExtendSubscription("mail", 0, 1, done) })
	s.subscriptions.mu.Lock()
	defer s.subscriptions.mu.Unlock()
	return s.subscriptions.sweeping
}

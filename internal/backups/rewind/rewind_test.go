package rewind

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/quoratetest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// history is a store and its backups.
type history struct {
	*client.Store
	t        *testing.T
	cl       *client.Client
	files    client.BackupChain
	restores int
}

func newHistory(t *testing.T) *history {
	cl := quoratetest.Start(t, quoratetest.WithStores("s"))
	return &history{Store: cl.Store("s"), t: t, cl: cl}
}

func (h *history) add(stream string, n int) Point {
	events := slices.Repeat([]api.NewEvent{{Type: "T", Data: []byte("{}")}}, n)
	return Point{Position: must(h.Append(h.t.Context(), stream, events, client.Any)).Position}
}

func (h *history) backUp(before client.BackupChain) *client.BackupFile {
	var file bytes.Buffer
	must(h.Backup(h.t.Context(), &file, client.BackupOptions{Continue: before}))
	h.files = append(h.files, must(client.ReadBackupFiles("f", bytes.NewReader(file.Bytes()), int64(file.Len())))...)
	return h.files.Last()
}

func (h *history) restore(p Point) (*client.Store, *Report) {
	h.t.Helper()
	h.restores++
	name := fmt.Sprint("r", h.restores)
	b, report, err := To(must(h.files.Open()), p)
	if err == nil {
		err = h.cl.Restore(h.t.Context(), name, b, client.RestoreOptions{})
	}
	if err != nil {
		h.t.Fatalf("up to %+v: %v", p, err)
	}
	return h.cl.Store(name), report
}

// seen returns everything that readers can see of a stream.
func seen(t *testing.T, s *client.Store, stream string) string {
	state, err := s.StreamState(t.Context(), stream)
	if errors.Is(err, api.ErrStreamNotFound) {
		return "none"
	}
	text := fmt.Sprintf("%+v", *must(state, err))
	for e, err := range s.ReadStream(t.Context(), stream, client.ReadOptions{}) {
		if !errors.Is(err, api.ErrStreamNotFound) {
			text += fmt.Sprint(" ", must(e, err).Position, e.ID)
		}
	}
	return text
}

// change applies a random change other than an append to the stream.
func (h *history) change(random *rand.Rand, stream string) {
	ctx := h.t.Context()
	state := must(h.StreamState(ctx, stream))
	switch n := random.IntN(7); {
	case state.MaxCount > 0 || n < 2: // a limit would remove the same events as a delete, and so hide the delete
		must(h.SetStreamMetadata(ctx, stream, api.StreamMetadataRequest{
			MaxCount: random.Uint64N(4), Custom: fmt.Appendf(nil, `{"n":%d}`, random.Int32()),
		}))
	case n < 4:
		must(h.TruncateStream(ctx, stream,
			api.TruncateStreamRequest{Before: 1 + random.Uint64N(uint64(state.Version)+1)}))
	default:
		must(h.DeleteStream(ctx, stream, api.DeleteStreamRequest{Hard: n == 6}))
	}
}

// TestExactOrNamed: at every point of a random history, each stream is either restored exactly or named
// in the report.
func TestExactOrNamed(t *testing.T) {
	seeds := uint64(1)
	if os.Getenv("QUORATE_SOAK") != "" {
		seeds = 40
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { exactOrNamed(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func exactOrNamed(t *testing.T, random *rand.Rand) {
	h, streams := newHistory(t), []string{"a", "b", "c", "d", "e"}
	was, named := make(map[Point][]string), 0
	note := func(p Point) {
		for _, stream := range streams {
			was[p] = append(was[p], seen(t, h.Store, stream))
		}
	}
	h.backUp(nil)
	for round := range 5 {
		changed := make(map[string]bool)
		for range 6 {
			stream := streams[random.IntN(len(streams))]
			if strings.Contains(seen(t, h.Store, stream), "Tombstoned:true") {
				continue
			}
			note(h.add(stream, 1+random.IntN(2)))
			if !changed[stream] && random.IntN(2) == 0 {
				h.change(random, stream)
				changed[stream] = true
			}
		}
		before := h.files.Newest()
		if round == 3 {
			before = nil
		}
		note(Point{Time: h.backUp(before).Moment})
	}
	for p, want := range was {
		s, report := h.restore(p)
		for i, stream := range streams {
			if slices.ContainsFunc(report.Undone, func(c Change) bool { return c.Stream == stream }) ||
				slices.ContainsFunc(report.Lost, func(l Loss) bool { return l.Stream == stream }) {
				named++
			} else if got := seen(t, s, stream); got != want[i] {
				t.Errorf("up to %+v:\n got %s\nwant %s\n%+v", p, got, want[i], report)
			}
		}
	}
	if named > len(was)*len(streams)*2/3 {
		t.Errorf("%d streams are named at %d points", named, len(was))
	}
}

func TestSubscriptionsAndSnapshots(t *testing.T) {
	h, ctx := newHistory(t), t.Context()
	mail := h.Subscription("mail")
	must(mail.Create(ctx, api.SubscriptionConfig{}))
	round := func() { // of three events, one is done, one parked and one postponed
		last := h.add("a", 3).Position
		for got := 0; got < 3; {
			got += len(must(mail.Fetch(ctx, 3, time.Second)).Events)
		}
		must(mail.Ack(ctx, last-2))
		must(mail.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{last - 1}, Park: true}))
		must(mail.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{last}, LaterMS: api.Delays{3600_000}}))
		must(h.PutSnapshot(ctx, "a", api.SnapshotPutRequest{Version: last - 1, Data: []byte("1")}))
	}
	round()
	h.backUp(nil)
	round()
	round()
	must(h.Subscription("late").Create(ctx, api.SubscriptionConfig{After: 9}))
	h.backUp(nil)
	both := h.files
	for _, row := range []struct {
		name     string
		files    client.BackupChain
		position uint64
		want     string
	}{
		{"as in the earlier file", both, 7, "1 subscriptions, at 3, 1 parked, 1 postponed, 1 snapshots"},
		{"as in the file that ends there", both, 9, "2 subscriptions, at 9, 3 parked, 3 postponed, 3 snapshots"},
		{"cut back", both[1:], 7, "1 subscriptions, at 7, 2 parked, 2 postponed, 2 snapshots"},
		{"cut back to the beginning", both[1:], 1, "1 subscriptions, at 1, 0 parked, 0 postponed, 0 snapshots"},
	} {
		h.files = row.files
		s, report := h.restore(Point{Position: row.position})
		all := must(s.Subscriptions(ctx))
		m := all[len(all)-1]
		got := fmt.Sprintf("%d subscriptions, at %d, %d parked, %d postponed, %d snapshots",
			len(all), m.Cursor, m.Parked, m.Postponed, len(must(s.Snapshots(ctx, "a"))))
		if got != row.want || report.Parted != (row.position != 9) || report.Before.IsZero() != (len(row.files) == 1) {
			t.Errorf("%s: got %s, want %s; %+v", row.name, got, row.want, report)
		}
		must(s.Append(ctx, "a", []api.NewEvent{{Type: "New"}}, int64(row.position)-1))
		if next := must(s.Subscription("mail").Fetch(ctx, 1, 30*time.Second)).Events; len(next) != 1 ||
			next[0].Position != m.Cursor+1 {
			t.Errorf("%s: behind %d comes %+v", row.name, m.Cursor, next)
		}
	}
}

func TestPointsOutside(t *testing.T) {
	h := newHistory(t)
	h.add("a", 2)
	at := h.backUp(nil).Moment
	for want, p := range map[string]Point{
		"ends at position 2": {Position: 3},
		"has no event up to": {Time: at.AddDate(0, 0, -1)},
		"ends earlier":       {Time: at.Add(time.Hour)},
	} {
		var said strings.Builder
		if _, report, err := To(must(h.files.Open()), p); err != nil {
			said.WriteString(err.Error())
		} else {
			report.Print(&said)
		}
		if !strings.Contains(said.String(), want) {
			t.Errorf("%+v: %s", p, &said)
		}
	}
	if p, err := ParsePoint(Stamp(at), time.UTC); err != nil || !p.Time.Equal(at) {
		t.Errorf("%s is read as %v, %v", Stamp(at), p, err)
	}
}

// TestSettle covers the changes that a node makes on its own schedule: stubs and expiry.
func TestSettle(t *testing.T) {
	type state = api.StreamState
	for _, row := range []struct {
		name string
		// events: in the earlier file | up to the point | after it; s is a stub, o an old stub.
		events              string
		before, after, want state
		undone              []string
		lost                uint64
	}{
		{"a delete is undone", "ee||", state{}, state{FirstVersion: 2, Deleted: true}, state{}, []string{Deleted}, 0},
		{"one that came later", "ee||s", state{}, state{FirstVersion: 3, Tombstoned: true}, state{}, nil, 0},
		{"stubs leave a gap", "ee|ss|", state{}, state{FirstVersion: 4, Deleted: true}, state{}, []string{Deleted}, 2},
		{"stubs at the head", "|sse|", state{}, state{FirstVersion: 2}, state{FirstVersion: 2}, []string{Truncated}, 2},
		{"nothing comes back", "|ss|", state{}, state{FirstVersion: 2, Tombstoned: true},
			state{FirstVersion: 2, Tombstoned: true}, []string{Deleted}, 2},
		{"deleted before, and back", "ss|e|", state{FirstVersion: 2, Deleted: true},
			state{FirstVersion: 2}, state{FirstVersion: 2}, nil, 0},
		{"expired", "|ooe|", state{MaxAge: 1}, state{FirstVersion: 2, MaxAge: 1},
			state{FirstVersion: 2, MaxAge: 1}, nil, 0},
		{"young and truncated", "ee||", state{MaxAge: 1}, state{FirstVersion: 1, MaxAge: 1},
			state{MaxAge: 1}, []string{Truncated}, 0},
	} {
		const now = 1e9
		s := stream{before: row.before, after: row.after}
		for i, events := range strings.Split(row.events, "|") {
			for _, kind := range events {
				e := map[rune]api.BackupEvent{
					'e': {Time: now}, 's': {Time: now, Body: []byte{4}}, 'o': {Body: []byte{4}},
				}[kind]
				e.Version = s.countAfter
				s.add(&e, i == 0, i < 2)
			}
		}
		if undone, lost := s.settle(now), s.cutStubs(now); !same(s.then, row.want) ||
			!slices.Equal(undone, row.undone) || lost != row.lost {
			t.Errorf("%s: %+v, undone %v, %d lost", row.name, s.then, undone, lost)
		}
	}
}

package configsvc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// box is an outbox on a directory, with a clock that stands still.
type box struct {
	*Outbox
	t   *testing.T
	dir string
	now time.Time
}

func openBox(t *testing.T) *box {
	t.Helper()
	b := &box{t: t, dir: filepath.Join(t.TempDir(), "submissions"), now: noon}
	b.reopen()
	return b
}

func (b *box) reopen() {
	b.t.Helper()
	o, err := OpenOutbox(b.dir, func() time.Time { return b.now }, slog.New(slog.DiscardHandler))
	if err != nil {
		b.t.Fatal(err)
	}
	b.Outbox = o
}

func (b *box) add(ids ...string) {
	b.t.Helper()
	for _, id := range ids {
		if _, err := b.Add(id, changeOf(id)); err != nil {
			b.t.Fatal(err)
		}
	}
}

func changeOf(id string) api.StoreChange {
	return api.StoreChange{Store: "orders", Put: &api.StorePut{Options: &api.StoreOptions{Description: id}}}
}

// deliver makes one delivery attempt for each of the answers, and returns the ids that were tried.
func (b *box) deliver(answers ...*api.Error) (tried []string) {
	for _, answer := range answers {
		b.try(b.t.Context(), func(_ context.Context, s Submission) *api.Error {
			tried = append(tried, s.ID)
			return answer
		})
	}
	return tried
}

func TestOutboxDeliversInOrder(t *testing.T) {
	b := openBox(t)
	b.add("a", "b", "c", "d")
	wrong := api.ErrWrongVersion.With("the record is elsewhere")
	tried := b.deliver(nil, api.ErrNoLeader, api.ErrTimeout, wrong)
	if want := []string{"a", "b", "b", "b"}; !slices.Equal(tried, want) {
		t.Fatalf("tried %v, want %v", tried, want)
	}
	for range 2 { // also after a restart
		if _, ok := b.Get("a"); ok {
			t.Error("a is written, and still there")
		}
		if s, ok := b.Get("b"); !ok || !errors.Is(s.Reason(), api.ErrWrongVersion) ||
			s.Refused == nil || !s.Decided.Equal(noon) {
			t.Errorf("b was refused: %+v", s)
		}
		if s, ok := b.Get("c"); !ok || s.Refused != nil {
			t.Errorf("c waits: %+v", s)
		}
		b.reopen()
	}
	// An internal error, such as a bug or a failing disk, is not final: the submission is tried again.
	if tried := b.deliver(api.ErrInternal, nil); !slices.Equal(tried, []string{"c", "c"}) {
		t.Errorf("tried %v", tried)
	}
}

func TestOutboxKnowsAnID(t *testing.T) {
	b := openBox(t)
	b.add("a")
	b.now = b.now.Add(time.Hour)
	b.reopen()
	if s, err := b.Add("a", changeOf("a")); err != nil || !s.Accepted.Equal(noon) {
		t.Errorf("the same again: %+v, %v", s, err)
	}
	if _, err := b.Add("a", changeOf("b")); !errors.Is(err, api.ErrEventIDConflict) {
		t.Errorf("another change with its id: %v", err)
	}
}

func TestOutboxHasBounds(t *testing.T) {
	b := openBox(t)
	for i := range maxWaiting {
		b.kept = append(b.kept, &Submission{ID: fmt.Sprint(i), n: uint64(i)})
	}
	b.next = maxWaiting
	if _, err := b.Add("one-more", changeOf("x")); !errors.Is(err, api.ErrOverloaded) {
		t.Errorf("got %v, want overloaded", err)
	}
	for _, s := range b.kept {
		s.Refused, s.Decided = api.ErrWrongVersion, noon
	}
	b.add("one-more", "two-more")
	if got := b.deliver(api.ErrWrongVersion); !slices.Equal(got, []string{"one-more"}) {
		t.Fatal(got)
	}
	if _, ok := b.Get("0"); ok || len(b.kept) != maxRefused+1 {
		t.Errorf("%d are kept, the oldest is there: %v", len(b.kept), ok)
	}
	b.now = b.now.Add(refusedFor + time.Second)
	b.deliver(nil)
	if len(b.kept) != 0 {
		t.Errorf("%d are kept after a week", len(b.kept))
	}
}

func TestOutboxSetsAsideWhatItCannotRead(t *testing.T) {
	b := openBox(t)
	b.add("a", "b", "c")
	for n, text := range map[uint64]string{0: "{", 1: `{"id":"b","change":{"store":"config","delete":true}}`} {
		if err := os.WriteFile(b.path(n), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	half := b.path(7) + ".tmp" // as a crash leaves it
	if err := os.WriteFile(half, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	b.reopen()
	if len(b.kept) != 1 || b.kept[0].ID != "c" {
		t.Errorf("kept %+v", b.kept)
	}
	for n := range uint64(2) {
		if _, err := os.Stat(b.path(n) + damagedSuffix); err != nil {
			t.Error(err)
		}
	}
	b.add("d")
	if got := b.deliver(nil, nil); !slices.Equal(got, []string{"c", "d"}) {
		t.Errorf("tried %v", got)
	}
}

// Run automatically delivers new submissions and those that were refused temporarily.
func TestOutboxRuns(t *testing.T) {
	b := openBox(t)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	var tried []string
	go func() { // ends with ctx
		defer close(ended)
		b.Run(ctx, func(_ context.Context, s Submission) *api.Error {
			tried = append(tried, s.ID)
			if len(tried) == 2 {
				return api.ErrNoLeader
			}
			return nil
		})
	}()
	for _, id := range []string{"a", "b", "c"} {
		b.add(id)
		b.Flush(ctx)
		if _, ok := b.Get(id); ok {
			t.Errorf("%s waits behind Flush", id)
		}
	}
	cancel()
	<-ended
	if want := []string{"a", "b", "b", "c"}; !slices.Equal(tried, want) {
		t.Errorf("tried %v, want %v", tried, want)
	}
}

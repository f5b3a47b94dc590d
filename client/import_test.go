package client_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// TestImporterKeeps: the next Flush appends the events that could not be appended, but not an event
// that Add rejected.
func TestImporterKeeps(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "importing")
	im := st.Import()
	add := func(ctx context.Context, events []api.NewEvent) error {
		for _, e := range events {
			e.Stream = "a"
			if err := im.Add(ctx, e); err != nil {
				return err
			}
		}
		return nil
	}
	over, cancel := context.WithCancel(ctx)
	cancel()
	if err := add(ctx, numbered(0, 1000)); err != nil { // the maximum for one append
		t.Fatal(err)
	}
	for range 2 {
		if err := im.Flush(over); !errors.Is(err, context.Canceled) || im.Events != 0 {
			t.Errorf("Flush: %v, %d events", err, im.Events)
		}
		if err := add(over, numbered(1000, 1)); !errors.Is(err, context.Canceled) { // Add has to flush first
			t.Errorf("Add: %v", err)
		}
	}
	if err := add(ctx, numbered(1000, 1)); err != nil || im.Events != 1000 {
		t.Errorf("Add again: %v, %d events", err, im.Events)
	}
	if err := im.Flush(ctx); err != nil || im.Events != 1001 || im.Duplicates != 0 || im.Position != 1001 {
		t.Errorf("Flush again: %v, %+v", err, im)
	}
	if info, err := st.Info(ctx); err != nil || info.Events != 1001 {
		t.Errorf("%+v, %v", info, err)
	}
}

// TestImporterCountsOnce: if a batch is appended in several requests, the events appended before an error are
// not appended or counted again.
func TestImporterCountsOnce(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "importing-parts")
	used := client.Event("Counted", 100)
	used.ID = "used"
	if _, err := st.Append(ctx, "b", []api.NewEvent{used}, client.Any); err != nil {
		t.Fatal(err)
	}
	im := st.Import()
	events := numbered(0, 4)
	events[3].ID = "used" // the id of a different event
	for _, e := range events {
		e.Stream = "a"
		if err := im.Add(ctx, e); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		if err := im.Flush(ctx); !errors.Is(err, api.ErrEventIDConflict) || im.Events != 3 || im.Duplicates != 0 {
			t.Errorf("%v, %d events, %d duplicates", err, im.Events, im.Duplicates)
		}
	}
}

// TestImporterTrace: every event has the trace of the context with which it was added, whichever call flushes it.
func TestImporterTrace(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "importing-trace")
	im := st.Import()
	want := []string{"c-1", "c-1", "c-2", ""}
	for i, e := range numbered(0, len(want)) {
		e.Stream = "a"
		if err := im.Add(client.WithTrace(ctx, client.Trace{Correlation: want[i]}), e); err != nil {
			t.Fatal(err)
		}
	}
	if err := im.Flush(client.WithTrace(ctx, client.Trace{Correlation: "flush"})); err != nil {
		t.Fatal(err)
	}
	for e, err := range st.ReadStream(ctx, "a", client.ReadOptions{}) {
		if err != nil {
			t.Fatal(err)
		}
		if got := client.TraceOf(e).Correlation; got != want[e.Version] {
			t.Errorf("event %d has the correlation %q, want %q", e.Version, got, want[e.Version])
		}
	}
}

// TestImportDeleted: events of a deleted stream are not reimported by default, and are counted as such. With
// Undelete they are imported once, however often the import is repeated or interrupted.
func TestImportDeleted(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "importing-deleted")
	events := numbered(0, 6)
	for i := range events {
		events[i].ID, events[i].Stream = fmt.Sprint("e", i), []string{"a", "b", "c"}[i%3]
	}
	imported := func(undelete bool, events []api.NewEvent, duplicates, deleted, undeleted int) {
		t.Helper()
		im := st.Import()
		im.Undelete = undelete
		for _, e := range events {
			if err := im.Add(ctx, e); err != nil {
				t.Fatal(err)
			}
		}
		if err := im.Flush(ctx); err != nil || im.Events != len(events) || im.Duplicates != duplicates ||
			im.Deleted != deleted || im.Undeleted != undeleted {
			t.Fatalf("%v, %+v", err, im)
		}
	}
	ids := func(stream, want string) {
		t.Helper()
		got := ""
		for e, err := range st.ReadStream(ctx, stream, client.ReadOptions{}) {
			if err != nil {
				got += err.Error()
				break
			}
			got += fmt.Sprintf("%d:%s ", e.Version, e.ID)
		}
		if got != want {
			t.Errorf("stream %s has %s, want %s", stream, got, want)
		}
	}
	change := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	imported(false, events, 0, 0, 0)
	imported(false, events, 6, 0, 0)
	change(st.DeleteStream(ctx, "a", api.DeleteStreamRequest{}))
	change(st.TruncateStream(ctx, "b", api.TruncateStreamRequest{Before: 1}))
	imported(false, events, 6, 3, 0)
	imported(true, events[:1], 1, 0, 1) // an import that is interrupted
	imported(true, events, 6, 1, 2)
	imported(false, events, 6, 1, 2)
	ids("a", "2:e0~2 3:e3~2 ")
	ids("b", "1:e4 ")
	change(st.DeleteStream(ctx, "a", api.DeleteStreamRequest{}))
	imported(false, events, 6, 3, 0)
	imported(true, events, 6, 1, 2)
	ids("a", "4:e0~4 5:e3~4 ")
	change(st.DeleteStream(ctx, "a", api.DeleteStreamRequest{Hard: true}))
	imported(true, events, 6, 3, 0)
}

// TestImportSkipsStreamsThatAreGoneForEver: the other events are imported once and in order.
func TestImportSkipsStreamsThatAreGoneForEver(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "importing-erased")
	run := func(events int) *client.Importer {
		t.Helper()
		im := st.Import()
		for i, e := range numbered(0, events) {
			e.ID, e.Stream = fmt.Sprint("e", i), []string{"erased", "a", "deleted", "b"}[i%4]
			if err := im.Add(ctx, e); err != nil {
				t.Fatal(err)
			}
		}
		if err := im.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		return im
	}
	run(4)
	_, erasing := st.EraseStream(ctx, "erased", api.EraseRequest{})
	if _, err := st.DeleteStream(ctx, "deleted", api.DeleteStreamRequest{Hard: true}); err != nil || erasing != nil {
		t.Fatal(erasing, err)
	}
	for _, there := range []int{2, 6} {
		if im := run(12); im.Events != 12 || im.Deleted != 6 ||
			im.Duplicates+im.Skipped-im.Deleted != there || im.Position != 8 {
			t.Errorf("with %d events in the store: %+v", there, im)
		}
	}
	got := ""
	for e, err := range st.ReadAll(ctx, client.ReadOptions{}) {
		if err != nil {
			t.Fatal(err)
		}
		got += e.ID + " "
	}
	if want := "e1 e3 e5 e7 e9 e11 "; got != want {
		t.Errorf("the store has %s, want %s", got, want)
	}
}

package replica

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// TestMisdatedEvents: an event that a wrong clock has dated years ahead expires according to the times of the
// events after it, and does not keep later events from expiring. Young events stay.
func TestMisdatedEvents(t *testing.T) {
	now, stamps := &clock{at: time.Unix(1_800_000_000, 0)}, &clock{at: time.Unix(1_800_000_000, 0)}
	s := openLone(t, options{Now: now.now, Stamp: stamps.now})
	setMetadata(t, s, "a", api.StreamMetadataRequest{MaxAge: 3600})
	add := func(id string) {
		t.Helper()
		if err := appendTo(s, "a", id, 1); err != nil {
			t.Fatal(err)
		}
	}
	pass := func(d time.Duration) { now.move(d); stamps.move(d) }
	left := func() string {
		t.Helper()
		for more := true; more; {
			_, more = s.expire(nil, nil)
		}
		state, err := s.StreamState(t.Context(), "a", api.StreamStateRequest{})
		if err != nil {
			t.Fatal(err)
		}
		read, err := s.ReadStream(t.Context(), "a", api.ReadStreamRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if len(read.Events) > 0 && read.Events[0].Version != state.FirstVersion {
			t.Errorf("events from version %d on are kept, and those from %d on are shown",
				state.FirstVersion, read.Events[0].Version)
		}
		return ids(read.Events)
	}
	stamps.move(20 * 365 * 24 * time.Hour)
	add("ahead")
	stamps.move(-20 * 365 * 24 * time.Hour)
	if got := left(); got != "ahead" {
		t.Errorf("at once: %q", got)
	}
	pass(10 * time.Minute)
	add("second")
	pass(55 * time.Minute)
	add("third")
	if got := left(); got != "ahead second third" {
		t.Errorf("when what came behind it is young: %q", got)
	}
	pass(10 * time.Minute)
	if got := left(); got != "third" {
		t.Errorf("when what came behind it is too old: %q", got)
	}
}

func ids(events []api.Event) string {
	var out []string
	for _, e := range events {
		out = append(out, e.ID)
	}
	return strings.Join(out, " ")
}

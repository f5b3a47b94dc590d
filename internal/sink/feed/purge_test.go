package feed

import (
	"log/slog"
	"maps"
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/sink"
)

func TestAMessageIsFoundAmongThoseOfOtherPrograms(t *testing.T) {
	s := newStream(t)
	s.add(t, 1, 0, 0, 2, 3, 0, 4, 5)
	_, err := s.api.purge(t.Context(), "SHOP.s3", 0)
	must(t, err)
	s.ahead = 3
	for _, s.aheadFrom = range []uint64{6, 0} { // 0: the metadata was lost
		for position, want := range map[uint64]uint64{1: 1, 2: 4, 3: 0, 4: 7, 5: 8, 6: 0} {
			m, err := (&purger{stream: s}).messageFor(t.Context(), position)
			must(t, err)
			if (m == nil) != (want == 0) || m != nil && m.sequence != want {
				t.Errorf("position %d: got %+v, want sequence %d", position, m, want)
			}
		}
	}
}

// TestErasuresWithoutPositions covers the two ways to purge when positions do not identify the messages.
func TestErasuresWithoutPositions(t *testing.T) {
	for _, way := range []string{"list", "scan"} {
		s := newStream(t)
		s.Monitor = &sink.Monitor{Log: slog.New(slog.DiscardHandler)}
		var positions []uint64
		var erased []api.Erasure
		for position := uint64(1); position <= 50; position++ {
			positions = append(positions, position)
			if position != 7 && position != 33 {
				erased = append(erased, api.Erasure{Number: position, Hash: api.StreamHash("s" + decimal(position))})
			}
		}
		s.add(t, positions...)
		info, err := s.api.info(t.Context(), "")
		must(t, err)
		if p := (&purger{stream: s, prefix: "SHOP.", found: info}); way == "list" {
			must(t, p.byList(t.Context(), erased))
		} else {
			must(t, p.byScan(t.Context(), erased, ">"))
		}
		info, err = s.api.info(t.Context(), ">")
		must(t, err)
		if left := slices.Sorted(maps.Keys(info.State.Subjects)); !slices.Equal(left, []string{"SHOP.s33", "SHOP.s7"}) {
			t.Errorf("%s: %v are left", way, left)
		}
	}
}

package replica

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/api"
)

// TestRememberedPositions: a reader can resume in the store that it has read, or in a restored store that has
// everything that it has read, and in no other.
func TestRememberedPositions(t *testing.T) {
	s := openLone(t, options{})
	s.spec.Incarnation, s.spec.SameAs = 3, []api.SameAs{{Incarnation: 2, Position: 2}}
	for _, id := range []string{"1", "2", "3", "4"} { // positions 1 to 4, versions 0 to 3
		if err := appendTo(s, "a", id, 1); err != nil {
			t.Fatal(err)
		}
	}
	at := func(n uint64) *uint64 { return &n }
	for _, r := range []struct {
		name        string
		incarnation uint64
		after       uint64
		wait        int
		backward    bool
		continues   uint64
		refused     bool
	}{
		{name: "does not say which store it was", after: 4},
		{name: "does not say it, and asks for what is not there", after: 1000},
		{name: "does not say it, and waits for what may never come", after: 5, wait: 1, refused: true},
		{name: "waits at the end", after: 4, wait: 1},
		{name: "this store", incarnation: 3, after: 2},
		{name: "this store, the end", incarnation: 3, after: 4, wait: 1},
		{name: "this store, beyond the end", incarnation: 3, after: 5, refused: true},
		{name: "this store, backward from beyond the end", incarnation: 3, after: 9, backward: true},
		{name: "the one of the backup", incarnation: 2, after: 2, continues: 2},
		{name: "the one of the backup, behind the backup", incarnation: 2, after: 3, refused: true},
		{name: "the one of the backup, backward", incarnation: 2, after: 2, backward: true, refused: true},
		{name: "an older one", incarnation: 1, after: 1, refused: true},
		{name: "an older one, of which nothing was read", incarnation: 1, continues: 1},
		{name: "one of another cluster", incarnation: 9, after: 1, refused: true},
	} {
		for _, consistency := range []string{api.Linearizable, api.Local} {
			o := api.ReadOptions{Consistency: consistency}
			check := func(what string, res *api.ReadResponse, err *api.Error) {
				t.Helper()
				if r.refused != errors.Is(err, api.ErrPositionUnknown) ||
					!r.refused && (err != nil || res.Continues != r.continues) {
					t.Errorf("%s, %s, %s: %+v, %v", r.name, what, consistency, res, err)
				}
			}
			res, err := s.ReadAll(t.Context(), api.ReadAllRequest{
				ReadOptions: o, After: &r.after, Incarnation: r.incarnation, WaitMS: r.wait, Backward: r.backward,
			})
			check("all", res, err)
			// Version n is event n+1, so a reader that resumes with version n has read up to position n.
			if r.incarnation > 0 {
				res, err = s.ReadStream(t.Context(), "a", api.ReadStreamRequest{
					ReadOptions: o, From: at(r.after), Incarnation: r.incarnation, WaitMS: r.wait, Backward: r.backward,
				})
				check("stream", res, err)
			}
		}
	}
}

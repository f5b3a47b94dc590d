//go:build !race

package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
)

func TestErasedPositions(t *testing.T) {
	const events = 900
	for _, flushAt := range []int{0, 1, 2, 450, events} {
		f := openOnDisk(t, "a")
		var want []uint64
		for i := 1; i <= events; i++ {
			stream := fmt.Sprint("other", i%7)
			if i%3 == 2 {
				stream, want = person, append(want, uint64(i))
			}
			mustApply(t, f, cmd(stream, api.ExpectAny, fmt.Sprint("id", i)))
			if i == flushAt {
				succeed(t, f.Flush())
			}
		}
		slices.Reverse(want)
		carry(t, f, eraseOf(person))
		check := func(when string, f *FSM) {
			t.Helper()
			list, _, err := f.Erasures(ErasureQuery{Limit: 1})
			succeed(t, err)
			for upTo := uint64(1); upTo < events+20; upTo += 13 {
				rest := slices.DeleteFunc(slices.Clone(want), func(p uint64) bool { return p > upTo })
				got, err := f.ErasedPositions(list[0], upTo, 40)
				if err != nil || got == nil || !slices.Equal(got, rest[:min(len(rest), 40)]) {
					t.Fatalf("%s, flushed at %d, up to %d: got %v, %v", when, flushAt, upTo, got, err)
				}
			}
			if got, err := f.ErasedPositions(api.Erasure{Hash: api.StreamHash("none"), Position: events}, events,
				40); len(got) > 0 || err != nil {
				t.Fatalf("%s: a stream without events has %v, %v", when, got, err)
			}
		}
		check("erased", f)
		b, restored := backUp(t, f, "r", 100), openOnDisk(t, "b")
		for _, c := range slices.Concat([]*RestoreChange{{Op: RestoreBegin, Restore: "r"}}, b.events,
			b.keys, []*RestoreChange{&b.end}) {
			if err := c.Check(); err != nil {
				t.Fatal(err)
			}
			carry(t, restored, c)
		}
		check("restored", restored)
		for _, f := range []*FSM{f, restored} {
			succeed(t, f.Flush())
			check("flushed", f)
			succeed(t, scrubAll(f.Scrub()))
			check("scrubbed", f)
		}
	}
}

package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
)

// TestAReadOfSomeStreamsCostsWhatTheyHave: no page ends because of the events of other streams, unless the set has too
// many streams to merge.
func TestAReadOfSomeStreamsCostsWhatTheyHave(t *testing.T) {
	f, n := openNew(t), 0
	write := func(stream string, events int) Append {
		ids := make([]string, events)
		for i := range ids {
			ids[i], n = fmt.Sprint(n), n+1
		}
		return cmd(stream, api.ExpectAny, ids...)
	}
	for round := range 3 {
		mustApply(t, f, write("cart-7", 40), write(fmt.Sprint("chat-7.", round), 2), write("cart-70", 1),
			write("cart-71", 9))
		for range 2 * passOver / 1000 {
			mustApply(t, f, write("other", 1000))
		}
		if round == 1 {
			if err := f.Flush(); err != nil {
				t.Fatal(err)
			}
		}
	}
	var many []Append
	for i := range mostMerged + 1 {
		many = append(many, write(fmt.Sprint("many-", i), 1))
	}
	mustApply(t, f, many...)
	erasure, err := f.Erase("cart-71", api.ExpectAny)
	if err != nil {
		t.Fatal(err)
	}
	mustChange(t, f, erasure)
	all := readAll(t, f)
	for _, c := range []struct {
		set          api.NameSet
		after        uint64
		limit, pages int
	}{
		{api.NameSet{"cart-7", "chat-7.*"}, 0, 1000, 1},
		{api.NameSet{"cart-7", "cart-7*"}, 17, 1000, 1},
		{api.NameSet{"cart-7"}, 0, 7, 18},
		{api.NameSet{"none"}, 0, 1000, 1},
		{api.NameSet{"many-*"}, 0, 2000, 6},
	} {
		var got, want []uint64
		for _, e := range all {
			if e.Position > c.after && c.set.Has(e.Stream) {
				want = append(want, e.Position)
			}
		}
		pages := 0
		for page := (AllPage{Next: c.after}); !page.End; pages++ {
			page, err = f.ReadAll(AllQuery{After: page.Next, Limit: c.limit, MaxBytes: 1 << 30, Streams: c.set})
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range page.Events {
				got = append(got, e.Position)
			}
		}
		if !slices.Equal(got, want) || pages != c.pages {
			t.Errorf("%v: %d events in %d pages, want %d in %d", c.set, len(got), pages, len(want), c.pages)
		}
	}
}

func TestAListedStreamWithoutAHeadIsNotTakenForEmpty(t *testing.T) {
	f := damaged(t, goodHeads(func(m map[string]head) { delete(m, "a") }))
	wantDamaged(t, "the read", f.read(func(v *readTx) error {
		return v.eachOf(api.NameSet{"a*"}, overlaid{}, 1, func(uint64, []byte) (bool, error) { return true, nil })
	}))
}

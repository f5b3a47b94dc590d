//go:build !race

package fsm

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// TestSkippingLargeEvents: a filter unpacks a bounded number of bytes for a page, and none of other streams.
func TestSkippingLargeEvents(t *testing.T) {
	const size, events = 1 << 19, passOverBytes>>19 + 10
	f, data := openNew(t), []byte(`"`+strings.Repeat("a", size)+`"`)
	for range events {
		fillWith(t, f, 1, 1, func(*rand.Rand) []byte { return data }) // all go to the stream s0
	}
	none := &api.Query{Items: []api.QueryItem{{Types: []string{"None"}}}}
	for _, backward := range []bool{false, true} {
		q := AllQuery{Limit: 10, MaxBytes: size, Backward: backward, FromEnd: backward, Streams: api.NameSet{"other"}}
		succeed(t, f.read(func(v *readTx) error {
			page, err := v.readAll(&q)
			if unpacked := v.disk.packed.memory.taken; !page.End || unpacked > 0 {
				t.Errorf("backward %v: %d bytes of another stream are unpacked: %+v", backward, unpacked, page)
			}
			return err
		}))
		q.Streams, q.Query = api.NameSet{"s0"}, none
		if page, err := f.ReadAll(q); err != nil || page.End {
			t.Errorf("backward %v: one page of the store has skipped all events: %v", backward, err)
		}
		of := StreamQuery{Limit: 10, MaxBytes: size, Backward: backward, FromEnd: backward, Query: none}
		first, err := f.ReadStream("s0", of)
		succeed(t, err)
		of.From, of.FromEnd = first.Next, false
		if second, err := f.ReadStream("s0", of); err != nil || first.End || !second.End {
			t.Errorf("backward %v: the stream's pages end at %d and %d: %v", backward, first.Next, second.Next, err)
		}
	}
}

// A reader must not be able to measure the events of other streams against its own.
func TestOtherStreamsCountApartFromAReadersOwn(t *testing.T) {
	f := openNew(t)
	mustApply(t, f, cmd("mine", api.ExpectAny, "a"), cmd("other", api.ExpectAny, "b"))
	succeed(t, f.read(func(v *readTx) error {
		see := v.visibility(0, v.names())
		see.streams = api.NameSet{"mine"}
		value, _ := v.record(2)
		if hidden, err := see.hidesAt(2, value); !hidden || err != nil || see.skipped != 0 {
			t.Errorf("hidden: %v, with %d bytes that count as the reader's: %v", hidden, see.skipped, err)
		}
		see.foreign = passOverBytes - len(value)
		before := new(pager).spent(see)
		if _, err := see.hidesAt(2, value); err != nil || before || !new(pager).spent(see) {
			t.Errorf("the page does not end with the last of %d bytes of other streams: %v", see.foreign, err)
		}
		return nil
	}))
}

//go:build !race

package fsm

import (
	"fmt"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
)

// TestSince: a read from a given time gets every event that happened then or later, in whatever order they
// were appended, and does not scan the earlier ones.
func TestSince(t *testing.T) {
	const n, second = 20_000, int64(1_000_000)
	f := openNew(t)
	add := func(from, to int) {
		t.Helper()
		c := Append{Stream: "s", Expected: -2}
		for i := from; i < to; i++ {
			c.Time = testTime + int64(i)*second
			e := EventRecord{ID: fmt.Sprint(i), Type: "t"}
			if i == 100 { // a sensor whose clock is ahead
				e.Timed, e.Happened = true, testTime+(n-100)*second
			}
			c.Events = append(c.Events, e)
			if len(c.Events) == 100 {
				mustApply(t, f, c)
				c.Events = nil
			}
		}
	}
	add(0, n/2)
	if err := f.Flush(); err != nil {
		t.Fatal(err)
	}
	add(n/2, n-300)
	if err := f.Flush(); err != nil {
		t.Fatal(err)
	}
	add(n-300, n) // in memory
	since := testTime + (n-400)*second
	look := func(what string, first uint64, want int) {
		t.Helper()
		if err := f.read(func(v *readTx) error {
			is, err := v.times(since)
			if err != nil {
				return err
			}
			p, _, err := is.next(2 * timesStretch)
			if err != nil || p > first || p+2*timesStretch < first {
				t.Errorf("%s: the first event may be %d (%v), it is %d", what, p, err, first)
			}
			// Walks backward until it reaches the range with the misdated event.
			for low, end := uint64(0), uint64(n+1); ; end = low {
				var high uint64
				if low, high, err = is.before(end); err != nil || low <= timesStretch {
					if err != nil || end+2*timesStretch < first {
						t.Errorf("%s: backward it is looked down to %d (%v)", what, end, err)
					}
					return nil
				}
				if high < low || high >= end {
					t.Fatalf("%s: from %d to %d, below %d", what, low, high, end)
				}
			}
		}); err != nil {
			t.Fatal(err)
		}
		for _, backward := range []bool{false, true} {
			all, err := f.ReadAll(AllQuery{
				Since: &since, Limit: 1000, MaxBytes: noLimit, Backward: backward, FromEnd: backward,
			})
			if err != nil || len(all.Events) != want {
				t.Errorf("%s, backward %v: %d events of the store, want %d (%v)",
					what, backward, len(all.Events), want, err)
			}
			if _, err := f.ReadStream("s", StreamQuery{
				Since: &since, Limit: 1000, MaxBytes: noLimit, Backward: backward, FromEnd: backward,
			}); err != nil {
				t.Error(err)
			}
			q := AllQuery{
				Since: &since, Limit: 1000, MaxBytes: noLimit, Backward: backward, FromEnd: backward,
				Query: &api.Query{Items: []api.QueryItem{{Types: []string{"t"}}}},
			}
			if all, err := f.ReadAll(q); err != nil || len(all.Events) != want {
				t.Errorf("%s, backward %v: %d events of a query, want %d (%v)",
					what, backward, len(all.Events), want, err)
			}
		}
	}
	look("all noted", n-400+1, 401)

	// A file from a release that keeps no time index has only the leaders' times.
	if err := f.Flush(); err != nil {
		t.Fatal(err)
	}
	forget := func(tx *bolt.Tx) error {
		if err := tx.Bucket(bucketMeta).Delete(keyTimes); err != nil {
			return err
		}
		return tx.DeleteBucket(bucketTimes)
	}
	if err := f.db.Update(forget); err != nil {
		t.Fatal(err)
	}
	look("nothing noted", n-400+1, 400)
	mustApply(t, f, Append{Time: since, Stream: "s", Expected: -2, Events: evs("last")})
	if err := f.Flush(); err != nil {
		t.Fatal(err)
	}
	look("one noted", n-400+1, 401)
}

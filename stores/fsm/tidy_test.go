package fsm

import (
	"errors"
	"fmt"
	"testing"

	"github.com/quorate/quorate/api"
	fsys "github.com/quorate/quorate/internal/base/disk"
)

func setMaxAge(t testing.TB, f *FSM, stream string, seconds uint64) {
	t.Helper()
	changeStream(t, f, &StreamChange{Op: StreamMetadata, Stream: stream, Expected: api.ExpectAny, MaxAge: seconds})
}

func TestNextExpiry(t *testing.T) {
	f := openNew(t)
	expect := func(what string, now, want int64) (uses uint64) {
		t.Helper()
		before := f.Uses()
		if due, err := f.NextExpiry(now); due != want || err != nil {
			t.Fatalf("%s: due %d, %v; want %d", what, due, err, want)
		}
		return f.Uses() - before
	}
	mustApply(t, f, cmd("a", -2, "a0", "a1"), cmd("b", -2, "b0"))
	if expect("no states", testTime, 0) > 0 {
		t.Error("the file was read, and no stream has a state")
	}
	truncate(t, f, "a", 1)
	expect("no ages", testTime, 0)
	if expect("no ages, again", testTime, 0) > 0 {
		t.Error("the file was read again, and no stream has a maximal age")
	}
	setMaxAge(t, f, "a", 200)
	setMaxAge(t, f, "b", 100)
	due := later(100) + 1
	expect("the earlier of two", testTime, due)
	expect("overdue", later(150), due)
	for now, want := range map[int64]int{due - 1: 0, due: 1} {
		if old, _, err := f.Expirable(now, 10); len(old) != want || err != nil {
			t.Errorf("%d µs after it is due, %q are too old, %v", now-due, old, err)
		}
	}
	changeStream(t, f, &StreamChange{Op: StreamExpire, Stream: "b", Expected: api.ExpectAny, Time: due})
	expect("one is empty", due, later(200)+1)
	truncate(t, f, "a", 2)
	expect("both are empty", due, 0)
	late := cmd("b", -2, "b1")
	late.Time = later(500)
	mustApply(t, f, late)
	expect("an append to an empty one", later(500), later(600)+1)
	setMaxAge(t, f, "a", 0)
	if _, more, err := f.Expirable(later(500), 10); more || err != nil {
		t.Fatal(more, err)
	}
	mustApply(t, f, cmd("c", -2, "c0"))
	if expect("after Expirable", later(500), later(600)+1) > 0 {
		t.Error("the file was read for what Expirable has found")
	}
	for i := range expiryPage + 1 { // the last stream expires first
		name := fmt.Sprintf("s%04d", i)
		mustApply(t, f, cmd(name, -2, name))
		setMaxAge(t, f, name, uint64(expiryPage+1-i))
	}
	expect("more than a page", testTime, later(1)+1)
}

func TestTidy(t *testing.T) {
	for name, punch := range map[string]error{"holes": nil, "no holes": fsys.ErrNoHoles} {
		t.Run(name, func(t *testing.T) {
			f := openNew(t)
			f.sweep.least = 0
			f.hookStep = func(step string) error {
				if step == "punch" {
					return punch
				}
				return nil
			}
			expect := func(what string, want bool) {
				t.Helper()
				if f.Tidy() != want {
					t.Fatalf("%s: tidy is %v", what, !want)
				}
			}
			mustApply(t, f, bigEvents("a", 0, 100, 5000))
			expect("nothing is gone", true)
			for _, before := range []uint64{50, 90} {
				truncate(t, f, "a", before)
				expect("truncated", false)
				if did, err := f.Scavenge(); did.More || err != nil {
					t.Fatal(did, err)
				}
				expect("scavenged", false)
				if _, more, err := f.GiveBack(); more || !errors.Is(err, punch) {
					t.Fatal(more, err)
				}
				expect("given back", true)
			}
		})
	}
}

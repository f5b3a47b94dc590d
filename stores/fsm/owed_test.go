//go:build !race

package fsm

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

func TestFollowers(t *testing.T) {
	f := openOnDisk(t, "a")
	at := func(second int64) time.Time { return time.UnixMicro(testTime + second*1e6).UTC() }
	create := func(name string, second int64) {
		carry(t, f, &SubscriptionCreate{Name: name, Time: at(second).UnixMicro(), Config: []byte(`{}`)})
	}
	for i, stream := range []string{"a", "b"} {
		mustApply(t, f, cmd(stream, api.ExpectAny, stream))
		erase := eraseOf(stream)
		erase.Time = at(int64(i+1) * 10).UnixMicro()
		carry(t, f, erase)
	}
	create("half", 0)
	create("late", 30)
	create("plain", 0)
	carry(t, f, &ViewReport{Name: "view", Time: testTime}, &ErasedAck{Name: "half", UpTo: 1}, &ErasedAck{Name: "late"})
	late := api.ErasureFollower{Name: "late", State: api.FollowerOwing, Since: at(30)}
	view := api.ErasureFollower{Name: "view", View: true, State: api.FollowerUnknown}
	for upTo, want := range map[uint64][]api.ErasureFollower{
		1: {{Name: "half", State: api.FollowerDone, UpTo: 1}, late, view},
		2: {{Name: "half", State: api.FollowerOwing, UpTo: 1, Since: at(20)}, late, view},
	} {
		if got, err := f.Followers(upTo); err != nil || !slices.Equal(got, want) {
			t.Errorf("up to %d: got %+v, %v", upTo, got, err)
		}
	}
	if owed, err := f.Owed("late", 0); err != nil || owed != (Owed{Follower: late, Erasures: 2}) {
		t.Errorf("late owes %+v, %v", owed, err)
	}
	for _, want := range []string{"half", "late", ""} {
		uses := f.Uses()
		if got, _, err := f.LongestOwing(); got != want || err != nil || f.Uses() != uses {
			t.Fatalf("got %q, %v, %d uses; want %q", got, err, f.Uses()-uses, want)
		}
		if want != "" {
			carry(t, f, &ErasedAck{Name: want, UpTo: 2})
		}
	}
}

func TestFailing(t *testing.T) {
	f := openOnDisk(t, "a")
	const many = api.MaxFailingScan + 10
	ids := make([]string, many)
	for i := range ids {
		ids[i] = fmt.Sprint(i)
	}
	for part := range slices.Chunk(ids, 500) {
		mustApply(t, f, cmd("s", api.ExpectAny, part...))
	}
	want := func(now int64, n uint64) {
		t.Helper()
		if owed, err := f.Owed("mail", now); owed.Failing != n || err != nil {
			t.Errorf("at %d: %d are failing, %v; want %d", now, owed.Failing, err, n)
		}
	}
	carry(t, f, &SubscriptionCreate{Name: "mail", Time: testTime, Config: []byte(`{}`)}, &SubscriptionProgress{
		Name: "mail", ID: 1, Attempts: []Attempt{{1, 2}},
		Postponed: []Postponed{{Attempt{2, 0}, 100}, {Attempt{3, 1}, 100}, {Attempt{4, 1}, 200}},
	})
	want(99, 1)
	want(100, 2) // event 2 is due but was never attempted, so it does not count
	want(200, 3)
	carry(t, f, &SubscriptionProgress{
		Name: "mail", ID: 1, Acked: []uint64{1}, Attempts: []Attempt{{3, 2}}, Parked: []Park{{Attempt{4, 2}, "no"}},
	})
	succeed(t, f.Flush())
	want(200, 1)
	rest := &SubscriptionProgress{Name: "mail", ID: 1}
	for position := uint64(5); position <= many; position++ {
		rest.Postponed = append(rest.Postponed, Postponed{Attempt{position, 1}, 300})
	}
	carry(t, f, rest)
	want(300, api.MaxFailingScan-1)
}

package configsvc

import (
	"fmt"
	"testing"

	"github.com/quorate/quorate/api"
)

func TestWhereAFollowerCounts(t *testing.T) {
	f := &Follower{now: api.Grant{Stores: []string{"t-a*", "t-c*"}}, lostBy: at(5)}
	f.Stores, f.Reach = "t-*", union([]string{"t-a*", "t-b*", "other"}, f.now.Stores)
	for _, c := range []struct {
		store   string
		created int
		want    bool
		why     string
	}{
		{"t-a", 9, true, "its user has the role"},
		{"t-c", 1, true, "its user has got the role since its last report"},
		{"t-b", 4, true, "it may have read the store before its user lost the role"},
		{"t-b", 6, false, "the store is younger than that"},
		{"t-d", 1, false, "its user has never had the role"},
		{"other", 1, false, "the pattern does not match"},
	} {
		if f.Counts(c.store, at(c.created)) != c.want {
			t.Errorf("%s: want %v, since %s", c.store, c.want, c.why)
		}
	}
}

func TestWhoIsAwaitedAfterTheErasureOfAStore(t *testing.T) {
	var all FollowerList
	add := func(name string, from uint64, spec api.FollowerSpec) *Follower {
		f := &Follower{From: from}
		f.Name, f.FollowerSpec, f.Stores, f.Reach = name, spec, "t-*", []string{"*"}
		all = append(all, f)
		return f
	}
	follows := api.FollowerSpec{Dropped: true}
	add("done", 0, follows)
	add("earlier-store", 0, follows)
	add("elsewhere", 0, follows).Stores = "x-*"
	add("no-erasures", 0, api.FollowerSpec{})
	add("overtaken", 0, follows)
	add("owing", 9, follows)
	add("restored", 0, follows).Rewound = true
	add("twins", 0, api.FollowerSpec{Dropped: true, Destination: "a"})
	add("twins", 0, api.FollowerSpec{Dropped: true, Destination: "b"})
	add("view", 0, api.FollowerSpec{View: true})
	add("younger", 10, follows)
	a := acks{
		Followers: map[string]uint64{"done": 2, "earlier-store": 1, "restored": 2, "twins": 2},
		Overtaken: map[string]uint64{"overtaken": 2},
	}
	var got string
	for _, f := range a.awaited(all, Erasure{StoreErasure: api.StoreErasure{Store: "t-a", Incarnation: 2, Position: 10}}) {
		got += fmt.Sprint(f.Name, " ", f.State, ", ")
	}
	const want = "earlier-store owing, overtaken unknown, owing owing, restored unknown, twins unknown, view unknown, "
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

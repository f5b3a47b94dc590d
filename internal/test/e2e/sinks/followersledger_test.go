package sinks

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// fact identifies an event by its store and its data, which is unique and survives a restore.
type fact struct{ store, data string }

// holdings counts how often a destination has each event.
type holdings map[fact]int

// fate is what has become of an event.
type fate int

const (
	fateExists       fate = iota
	fateLost              // its store was deleted, or has gone back in time
	fateStreamErased      // no restore brings it back
	fateStoreErased
)

type ledgerEntry struct {
	stream string
	fate   fate
	recent bool // it was written during the scenario, so a follower that is held up may lack it
}

// ledger is what the test has done to the stores. It never asks the cluster.
type ledger map[fact]*ledgerEntry

// leeway is a set of ways in which a follower may depart from the ledger.
type leeway int

const (
	keepsLost   leeway = 1 << iota // it has events that no longer exist, but that were not erased
	keepsErased                    // it has erased events
	lacksRecent                    // it lacks events that were written during the scenario
	lacksAny
	unproven     // the proof of an erasure does not come to list it as done
	inEveryStore // the leeway is not limited to the store that the scenario happens to
	clearedEarly // a proof clears it while it has erased events
	repeats      // it has an event twice
)

// change gives a new fate to those events of the store that have one of the old fates.
func (l ledger) change(store string, to fate, from ...fate) {
	for f, e := range l {
		if f.store == store && slices.Contains(from, e.fate) {
			e.fate = to
		}
	}
}

// existing returns a copy of the store's events, as a backup has them.
func (l ledger) existing(store string) ledger {
	copied := ledger{}
	for f, e := range l {
		if f.store == store && e.fate == fateExists {
			copied[f] = new(*e)
		}
	}
	return copied
}

// restore makes the backup's events exist in the store, except those of erased streams.
func (l ledger) restore(store string, backup ledger) {
	for f, e := range backup {
		if l[f].fate != fateStreamErased {
			l[fact{store, f.data}] = &ledgerEntry{stream: e.stream, recent: l[f].recent}
		}
	}
}

// judge lists what is wrong with the holdings of a follower of the pattern or store. The leeway applies to
// the store named troubled, and to no other.
func (l ledger) judge(stores string, has holdings, troubled string, allowed leeway) (wrong []string) {
	for f := range has {
		if l[f] == nil || !api.MatchStore(stores, f.store) {
			wrong = append(wrong, fmt.Sprint("has the foreign event ", f))
		}
	}
	for f, e := range l {
		may := func(what leeway) bool {
			return allowed&what != 0 && (f.store == troubled || what == repeats || allowed&inEveryStore != 0)
		}
		switch n := has[f]; {
		case !api.MatchStore(stores, f.store):
		case n == 0 && e.fate == fateExists && !may(lacksAny) && !(e.recent && may(lacksRecent)):
			wrong = append(wrong, fmt.Sprint("lacks ", f))
		case n > 0 && e.fate == fateLost && !may(keepsLost):
			wrong = append(wrong, fmt.Sprint("has the lost event ", f))
		case n > 0 && e.fate >= fateStreamErased && !may(keepsErased):
			wrong = append(wrong, fmt.Sprint("has the erased event ", f))
		case n > 1 && !may(repeats):
			wrong = append(wrong, fmt.Sprint("repeats ", f))
		}
	}
	slices.Sort(wrong)
	return wrong
}

// erasure is that of a stream or, if stream is empty, of a store.
type erasure struct{ store, stream string }

// remains lists the events that the erasure has removed, and that the destination still has.
func (l ledger) remains(x erasure, has holdings) (left []fact) {
	for f, e := range l {
		if has[f] > 0 && f.store == x.store &&
			(x.stream == "" && e.fate == fateStoreErased || x.stream == e.stream && e.fate == fateStreamErased) {
			left = append(left, f)
		}
	}
	return left
}

// proof is the cluster's statement about the followers of one erasure. The zero value states nothing.
type proof struct {
	states   map[string]string // by follower
	complete bool              // it claims to list every follower of a pattern
	ofStream bool              // it also claims to list every follower of the one store
}

func proofOfStream(res *api.ErasedResponse) proof {
	p := proof{states: map[string]string{}, complete: res.FollowersUnknown == "", ofStream: true}
	for _, f := range res.Followers {
		p.states[f.Name] = f.State
	}
	return p
}

func proofOfStore(res *api.StoreErasedResponse) proof {
	p := proof{states: map[string]string{}, complete: res.FollowersUnknown == ""}
	for _, name := range res.Followers {
		p.states[name] = api.FollowerDone
	}
	for _, f := range res.Awaited {
		p.states[f.Name] = f.State
	}
	return p
}

// clears reports whether a reader of the proof concludes that the follower is done. A proof also clears a
// follower by leaving it out of a list that claims to be complete.
func (p proof) clears(name, stores string) bool {
	state, listed := p.states[name]
	return state == api.FollowerDone || !listed && p.complete && (p.ofStream || api.IsPattern(stores))
}

// TestFollowersOracle shows that the oracle of TestFollowers notices each kind of fault.
func TestFollowersOracle(t *testing.T) {
	kept, lost, erased, other := fact{"t-a", "1"}, fact{"t-a", "2"}, fact{"t-a", "3"}, fact{"t-b", "4"}
	l := ledger{kept: {}, lost: {fate: fateLost}, erased: {stream: "ann", fate: fateStreamErased}, other: {}}
	for _, row := range []struct {
		change  holdings
		allowed leeway
		want    string
	}{
		{nil, 0, ""},
		{holdings{kept: 0}, lacksRecent, "lacks {t-a 1}"},
		{holdings{kept: 0, other: 0}, lacksAny, "lacks {t-b 4}"},
		{holdings{kept: 2}, 0, "repeats {t-a 1}"},
		{holdings{lost: 1}, keepsErased, "has the lost event {t-a 2}"},
		{holdings{lost: 1, erased: 1}, keepsLost, "has the erased event {t-a 3}"},
		{holdings{{"t-b", "1"}: 1}, 0, "has the foreign event {t-b 1}"},
	} {
		has := holdings{kept: 1, other: 1}
		maps.Copy(has, row.change)
		if got := strings.Join(l.judge("t-*", has, "t-a", row.allowed), ", "); got != row.want {
			t.Errorf("%v: got %q, want %q", has, got, row.want)
		}
	}
	if left := l.remains(erasure{"t-a", "ann"}, holdings{kept: 1, erased: 1}); !slices.Equal(left, []fact{erased}) {
		t.Errorf("the erasure has left %v", left)
	}
	p := proofOfStore(&api.StoreErasedResponse{
		Followers: []string{"done"}, Awaited: []api.ErasureFollower{{Name: "owing", State: api.FollowerOwing}},
	})
	if !p.clears("done", "t-a") || !p.clears("omitted", "t-*") || p.clears("owing", "t-*") ||
		p.clears("omitted", "t-a") || (proof{}).clears("any", "t-*") {
		t.Errorf("%+v is misread", p)
	}
}

package raftnode

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode/wal"
)

func TestChoose(t *testing.T) {
	members := []string{"a", "b", "c"}
	for _, row := range []struct {
		name    string
		store   uint64
		answers []replicaStatus
		want    verdict
	}{
		{"alone", 0, []replicaStatus{{member: "a", open: true}}, verdict{}},
		{"a closed replica does not count", 0, []replicaStatus{{member: "a", open: true}, {member: "b"}}, verdict{}},
		{"equals: the first", 0, []replicaStatus{{member: "a", open: true}, {member: "b", open: true}},
			verdict{candidate: "a"}},
		{"equals: by the store's number", 1,
			[]replicaStatus{{member: "a", open: true}, {member: "b", open: true}, {member: "c", open: true}},
			verdict{candidate: "b"}},
		{"equals: the next one in turn", 2,
			[]replicaStatus{{member: "a", open: true}, {member: "b", open: true}}, verdict{candidate: "a"}},
		{"equals: the next one in turn goes round too", 5,
			[]replicaStatus{{member: "a", open: true}, {member: "b", open: true}}, verdict{candidate: "b"}},
		{"the longer log", 0, []replicaStatus{
			{member: "a", open: true, lastTerm: 2, lastIndex: 7},
			{member: "b", open: true, lastTerm: 2, lastIndex: 8},
		}, verdict{candidate: "b"}},
		{"the newer log, though shorter", 0, []replicaStatus{
			{member: "a", open: true, lastTerm: 3, lastIndex: 7},
			{member: "b", open: true, lastTerm: 2, lastIndex: 8},
		}, verdict{candidate: "a"}},
		{"somebody leads", 0,
			[]replicaStatus{{member: "a", open: true, term: 3}, {member: "b", open: true, term: 3, leads: true}},
			verdict{leader: "b"}},
		{"somebody leads, and no majority is needed to see it", 0,
			[]replicaStatus{{member: "b", open: true, term: 3, leads: true}}, verdict{leader: "b"}},
		{"it led in an older term", 0,
			[]replicaStatus{{member: "a", open: true, term: 4}, {member: "b", open: true, term: 3, leads: true}},
			verdict{candidate: "a"}},
		{"this one leads, says it: it does not",
			0, []replicaStatus{{member: "a", open: true, term: 3, leads: true}, {member: "b", open: true}},
			verdict{candidate: "a"}},
		{"another one stands", 0,
			[]replicaStatus{{member: "a", open: true}, {member: "b", open: true, campaigns: true}},
			verdict{candidate: "a", busy: true}},
		{"the better one has its turn, and too much to do",
			0, []replicaStatus{{member: "a", open: true}, {member: "b", open: true, queued: true, lastTerm: 1}},
			verdict{candidate: "b", queued: true}},
		{"a worse one thinks that it is its turn",
			0, []replicaStatus{{member: "a", open: true}, {member: "b", open: true, queued: true}},
			verdict{candidate: "a"}},
		{"both stand in one term", 0, []replicaStatus{
			{member: "a", open: true, term: 4, campaigns: true, candidate: true},
			{member: "b", open: true, term: 4, campaigns: true, candidate: true},
		}, verdict{candidate: "a", busy: true, tied: true}},
		{"both stand, one in a newer term: the other will hear of it", 0, []replicaStatus{
			{member: "a", open: true, term: 4, campaigns: true, candidate: true},
			{member: "b", open: true, term: 5, campaigns: true, candidate: true},
		}, verdict{candidate: "a", busy: true}},
		{"both stood, and one was elected", 0, []replicaStatus{
			{member: "a", open: true, term: 4, campaigns: true, candidate: true},
			{member: "b", open: true, term: 4, campaigns: true},
		}, verdict{candidate: "a", busy: true}},
		{"a stranger's log does not matter", 0, []replicaStatus{
			{member: "a", open: true},
			{member: "b", open: true},
			{member: "x", open: true, lastTerm: 9},
		}, verdict{candidate: "a"}},
	} {
		if got := choose(members, row.store, "a", row.answers); got != row.want {
			t.Errorf("%s: got %+v, want %+v", row.name, got, row.want)
		}
	}
}

func TestTurns(t *testing.T) {
	for n := 1; n <= 5; n++ {
		members := []string{"c", "a", "b", "e", "d"}[:n]
		first, second := map[string]int{}, map[[2]string]int{}
		for store := range uint64(120) {
			order := Turns(members, store)
			if !slices.Equal(slices.Sorted(slices.Values(order)), slices.Sorted(slices.Values(members))) {
				t.Fatalf("%v: store %d has the order %v", members, store, order)
			}
			first[order[0]]++
			if n > 1 {
				second[[2]string{order[0], order[1]}]++
			}
		}
		for member, got := range first {
			if got != 120/n {
				t.Errorf("%d members: %s is first for %d of 120 stores", n, member, got)
			}
		}
		for pair, got := range second {
			if got != 120/n/(n-1) {
				t.Errorf("%d members: %s is second after %s for %d stores", n, pair[1], pair[0], got)
			}
		}
	}
}

func TestTurn(t *testing.T) {
	const ms = time.Millisecond
	now := time.Now()
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	for _, row := range []struct {
		name string
		o    leaderlessGroup
		v    verdict
		want bool
	}{
		{"too few have answered", leaderlessGroup{since: now}, verdict{}, false},
		{"it is the best: at once", leaderlessGroup{since: now}, verdict{candidate: "a"}, true},
		{"another one stands: it may succeed", leaderlessGroup{since: ago(100 * ms)},
			verdict{candidate: "a", busy: true}, false},
		{"another one has stood for long", leaderlessGroup{since: ago(campaignAgain)},
			verdict{candidate: "a", busy: true}, true},
		{"it stood a moment ago", leaderlessGroup{since: ago(500 * ms), campaigned: ago(500 * ms)},
			verdict{candidate: "a"}, false},
		{"it stood, in vain", leaderlessGroup{since: ago(2 * campaignAgain), campaigned: ago(campaignAgain)},
			verdict{candidate: "a"}, true},
		{"it stood twice: the second election is given two seconds",
			leaderlessGroup{since: ago(3 * campaignAgain), campaigned: ago(2*campaignAgain - 1), tries: 2},
			verdict{candidate: "a"}, false},
		{"it stood twice, in vain",
			leaderlessGroup{since: ago(3 * campaignAgain), campaigned: ago(2 * campaignAgain), tries: 2},
			verdict{candidate: "a"}, true},
		{"it stood twice, and now another one stands",
			leaderlessGroup{since: ago(3 * campaignAgain), campaigned: ago(2 * campaignAgain), tries: 2},
			verdict{candidate: "a", busy: true}, false},
		{"another one has stood for long, after it stood twice",
			leaderlessGroup{since: ago(4 * campaignAgain), campaigned: ago(3 * campaignAgain), tries: 2},
			verdict{candidate: "a", busy: true}, true},
		{"it stood often: there is an end to it",
			leaderlessGroup{since: ago(time.Hour), campaigned: ago(campaignAgain << moreTime), tries: 40},
			verdict{candidate: "a"}, true},
		{"both have just stood", leaderlessGroup{since: ago(200 * ms), campaigned: ago(100 * ms)},
			verdict{candidate: "a", busy: true, tied: true}, false},
		{"both stood and split the votes: the better one stands again",
			leaderlessGroup{since: ago(200 * ms), campaigned: ago(tieBreak)},
			verdict{candidate: "a", busy: true, tied: true}, true},
		{"both stood and split the votes: the worse one keeps still",
			leaderlessGroup{since: ago(200 * ms), campaigned: ago(tieBreak)},
			verdict{candidate: "b", busy: true, tied: true}, false},
		{"a better one is first", leaderlessGroup{since: now}, verdict{candidate: "b"}, false},
		{"a better one has not come", leaderlessGroup{since: ago(500 * ms), patient: ago(1)},
			verdict{candidate: "b"}, true},
		{"a better one has not come, and has much to do", leaderlessGroup{since: ago(900 * ms), patient: ago(1)},
			verdict{candidate: "b", queued: true}, false},
		{"a better one says for too long that it has much to do",
			leaderlessGroup{since: ago(queueAtMost), patient: ago(1)}, verdict{candidate: "b", queued: true}, true},
	} {
		if got := row.o.turn(row.v, "a", now); got != row.want {
			t.Errorf("%s: got %v", row.name, got)
		}
	}
}

// When many groups wait for a leader, a node campaigns for only a limited number at once. The other groups
// are queued, as the node's answers report, and follow as elections end.
func TestElectionsAreStaggered(t *testing.T) {
	n := &Node{cfg: Config{Identity: &Identity{Name: "a"}}}
	self, e, now := n.ServerID(), newElections(n), time.Now()
	members := []string{self, "z"}
	answers := map[*Group][]replicaStatus{}
	var asking []*Group
	for i := range 2*maxElections + 10 {
		g := &Group{
			node: n,
			cfg:  GroupConfig{ID: wal.GroupID{Store: uint64(2 * i)}},
			key:  fmt.Sprint(i),
			log:  slog.New(slog.DiscardHandler),
		}
		g.members.newest.Store(&configuration{all: members, voters: members})
		asking, e.leaderless[g] = append(asking, g), &leaderlessGroup{since: now}
		answers[g] = []replicaStatus{{member: self, open: true}, {member: "z", open: true}}
	}
	queued := func() (n int) {
		for _, g := range asking {
			if g.election.queued.Load() {
				n++
			}
		}
		return n
	}
	round := func(after time.Duration, want, wantQueued int) []*Group {
		t.Helper()
		now = now.Add(after)
		stand := e.decide(now, asking, answers)
		if len(stand) != want || queued() != wantQueued {
			t.Fatalf("%d groups stand and %d are queued, want %d and %d", len(stand), queued(), want, wantQueued)
		}
		return stand
	}
	first := round(0, maxElections, maxElections+10)
	round(leaderlessRound, 0, maxElections+10)
	for _, g := range first[:20] {
		e.unmarkLeaderless(g) // as if the group had elected a leader
	}
	round(leaderlessRound, 20, maxElections-10)
	for _, g := range first[20:] {
		e.unmarkLeaderless(g)
	}
	round(leaderlessRound, maxElections-20, 10)
	round(campaignAgain, maxElections, 10) // no leader was elected, so they campaign again
}

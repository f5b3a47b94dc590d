package raftnode

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

type verdict struct {
	leader    string // a member that says it leads
	candidate string // or the one that should campaign; empty: too few have answered
	queued    bool   // that one has its turn, and will
	busy      bool   // another one campaigns already
	tied      bool   // this one campaigns and another one too, in the same term: most likely neither gets a majority
}

// choose decides for a group from the answers of its members, this one's own among them: with an
// answer from a majority, and no leader, the replica with the best log campaigns, and among
// equals the most willing. Otherwise the members take turns by the store's number (see Turns).
func choose(members []string, store uint64, self string, answers []replicaStatus) verdict {
	open, newest, leader := 0, uint64(0), replicaStatus{}
	var own replicaStatus
	for _, a := range answers {
		if !a.open {
			continue
		}
		open++
		newest = max(newest, a.term)
		switch {
		case a.member == self:
			own = a
		case a.leads && a.term >= leader.term:
			leader = a
		}
	}
	if leader.member != "" && leader.term >= newest {
		return verdict{leader: leader.member}
	}
	if open < majority(len(members)) || len(members) == 0 {
		return verdict{}
	}
	order := Turns(members, store)
	var v verdict
	var best *replicaStatus
	for i := range answers {
		a := &answers[i]
		if !a.open {
			continue
		}
		if a.member != self {
			v.busy = v.busy || a.campaigns
			v.tied = v.tied || a.candidate && own.candidate && a.term == own.term
		}
		if !slices.Contains(members, a.member) {
			continue
		}
		if best == nil || cmp.Or(a.compareLog(*best), cmp.Compare(a.will, best.will),
			slices.Index(order, best.member)-slices.Index(order, a.member)) > 0 {
			best = a
		}
	}
	if best != nil { // else no member has answered, but strangers
		v.candidate, v.queued = best.member, best.queued
	}
	return v
}

// firstIsClosed reports whether, of the members that have answered, the first in the order has no
// open replica. In a new group all logs are equal, so it will choose itself as soon as it has one.
func firstIsClosed(order []string, answers []replicaStatus) bool {
	for _, member := range order {
		if i := slices.IndexFunc(answers, func(a replicaStatus) bool { return a.member == member }); i >= 0 {
			return !answers[i].open
		}
	}
	return false
}

// Turns orders the members for a store: which is first goes round with the store's number, and so
// does, among the stores that have the same first, which of the others is next. So leaderships
// spread over all nodes, and those of a node that dies over all the others.
func Turns(members []string, store uint64) []string {
	sorted := slices.Sorted(slices.Values(members))
	n := uint64(len(sorted))
	if n == 0 {
		return nil
	}
	order := rotate(sorted, store%n)
	if n > 2 {
		rotate(order[1:], store/n%(n-1))
	}
	return order
}

// rotate moves the first n to the end.
func rotate(list []string, n uint64) []string {
	slices.Reverse(list[:n])
	slices.Reverse(list[n:])
	slices.Reverse(list)
	return list
}

// orphan is what is remembered of a group between two rounds.
type orphan struct {
	since      time.Time
	asked      time.Time // when its members were asked last
	campaigned time.Time // when this replica campaigned last
	restarted  bool      // it has known no leader since it was opened, and the group is not new
	partial    time.Time // when a majority has first answered without all members
	tries      int       // how many elections it has begun; one that campaigns once more to break a tie goes on with the same
	patient    time.Time // until then another replica, the better one, is to campaign
	rival      uint64    // see electionMarks
	rivalSince time.Time // when that last grew; zero: not since the group is an orphan
}

const (
	campaignAgain = time.Second            // when the first election has not succeeded; each later one is given twice as long
	moreTime      = 3                      // times: 8 s. A vote is waited for IOTimeout, behind four syncs of one's own: what takes longer cannot be won, and only keeps the next one waiting
	tieBreak      = 150 * time.Millisecond // sooner, when another one campaigns in the same term: votes of others have come by then
	betterFirst   = 400 * time.Millisecond // for the better replica to campaign, up to twice
	rivalFirst    = 2 * time.Second        // for a candidate that has asked for this replica's vote to get it, and win
	queueAtMost   = 3 * time.Second        // one that says that it is queued is waited for: its node has many elections, and gets on with them
)

// given is how long the newest election of this replica has. One takes four to eight syncs of two
// disks in a row, so where a sync takes 200 ms none ends within a second; to campaign again ends
// the earlier one (see campaign), and who does so every second is never elected, though a majority
// lives and writes. The first ones stay short, since most that fail have failed by then.
func (o *orphan) given() time.Duration { return campaignAgain << min(max(o.tries-1, 0), moreTime) }

// underWay reports whether an election of this replica has had no time to fail.
func (o *orphan) underWay(now time.Time) bool { return now.Sub(o.campaigned) < o.given() }

// hasSlot reports whether it counts among those that a node has under way. One that takes longer
// waits for disks, and lets others have its place.
func (o *orphan) hasSlot(now time.Time) bool {
	return o.underWay(now) && now.Sub(o.campaigned) < queueAtMost
}

// hears notes the newest term of a rival.
func (o *orphan) hears(rival uint64, now time.Time) {
	if rival > o.rival {
		o.rival, o.rivalSince = rival, now
	}
}

// yields reports whether an election of another replica is to be left alone. That is seen as a
// candidate long after it has failed, so the wait ends; like one's own it grows.
func (o *orphan) yields(now time.Time) bool {
	if now.Sub(o.rivalSince) < rivalFirst {
		return true
	}
	if o.tries > 1 {
		return now.Sub(o.campaigned) < o.given()*3/2
	}
	return now.Sub(o.since) < campaignAgain
}

// awaitsRest reports whether the members that have not answered are still waited for.
func (o *orphan) awaitsRest(v verdict, now time.Time) bool {
	if v.candidate == "" {
		return false
	}
	if o.partial.IsZero() {
		o.partial = now
	}
	return now.Sub(o.partial) < askStatusWithin
}

// begin notes that this replica campaigns now, for the first time or once more.
func (o *orphan) begin(now time.Time) {
	if !o.underWay(now) {
		o.tries++
	}
	o.campaigned, o.patient = now, time.Time{}
}

// turn reports whether this replica is to campaign now. The better one campaigns at once; if it
// does not, another one does after a while. When both do and split the votes, the better one
// campaigns once more, and the other keeps still meanwhile.
func (o *orphan) turn(v verdict, self string, now time.Time) bool {
	campaign := v.candidate == self
	if o.underWay(now) {
		return campaign && v.tied && now.Sub(o.campaigned) >= tieBreak
	}
	if v.candidate != "" && !campaign {
		if o.patient.IsZero() || v.queued && now.Sub(o.since) < queueAtMost {
			o.patient = now.Add(betterFirst + rand.N(betterFirst))
		}
		campaign = now.After(o.patient)
	}
	return campaign && !(v.busy && o.yields(now))
}

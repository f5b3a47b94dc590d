package raftnode

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

type verdict struct {
	leader    string // a member that reports being the leader
	candidate string // otherwise the member that should campaign; empty if too few have answered
	queued    bool   // the candidate is queued to campaign, and will do so
	busy      bool   // another replica is already campaigning
	tied      bool   // this replica and another campaign in the same term, so probably neither will win
}

// choose picks a group's candidate from the answers of its members, including this replica's own. If a
// majority has answered and there is no leader, the replica with the best log campaigns. Ties go to the
// replica with the highest Will, and then follow the order that Turns derives from the store's number.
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
	if best != nil { // nil if only non-members have answered
		v.candidate, v.queued = best.member, best.queued
	}
	return v
}

// firstIsClosed reports whether the first member in order that has answered has no open replica. In a new
// group all logs are equal, so that member will choose itself as soon as it opens its replica.
func firstIsClosed(order []string, answers []replicaStatus) bool {
	for _, member := range order {
		if i := slices.IndexFunc(answers, func(a replicaStatus) bool { return a.member == member }); i >= 0 {
			return !answers[i].open
		}
	}
	return false
}

// Turns returns the order in which a store's members get to campaign. The first member rotates with the
// store's number. Among stores with the same first member, the second rotates too. This spreads leaderships
// over all nodes, and spreads those of a dead node over all the others.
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

// leaderlessGroup is the election state of a leaderless group that is kept between rounds.
type leaderlessGroup struct {
	since      time.Time
	asked      time.Time // when the members were last asked
	campaigned time.Time // when this replica last campaigned
	restarted  bool      // the group is not new, and no leader has been seen since it was opened
	partial    time.Time // when a majority first answered while some members did not
	tries      int       // elections started; campaigning again to break a tie does not count as a new one
	patient    time.Time // until this time, a better replica is given the chance to campaign
	rival      uint64    // see electionMarks
	rivalSince time.Time // when rival last increased; zero if it has not since the group became leaderless
}

const (
	// campaignAgain is the time allowed for the first election. Each later one gets twice as long.
	campaignAgain = time.Second
	// moreTime is how many times the time allowed for an election doubles, which gives 8 s. A vote is awaited
	// for IOTimeout, after four local syncs. An election that takes longer cannot be won and only delays the
	// next one.
	moreTime = 3
	// tieBreak is the shorter wait when another replica campaigns in the same term. The other members' votes
	// have arrived by then.
	tieBreak = 150 * time.Millisecond
	// betterFirst is how long to wait for a better replica to campaign, randomly up to twice that.
	betterFirst = 400 * time.Millisecond
	// rivalFirst is how long a candidate that has asked for this replica's vote gets to receive it and win.
	rivalFirst = 2 * time.Second
	// queueAtMost is how long to wait for a replica that reports being queued. Its node has many elections to
	// run and is working through them.
	queueAtMost = 3 * time.Second
)

// given returns the time allowed for this replica's latest election. An election takes four to eight
// consecutive syncs on two disks, so if a sync takes 200 ms, none finishes within a second. Campaigning again
// aborts the previous election (see campaign), so a replica that did so every second would never be elected,
// even with a working majority. The first timeouts stay short because most failing elections have failed by
// then.
func (o *leaderlessGroup) given() time.Duration {
	return campaignAgain << min(max(o.tries-1, 0), moreTime)
}

// underWay reports whether this replica has started an election that has not timed out yet.
func (o *leaderlessGroup) underWay(now time.Time) bool { return now.Sub(o.campaigned) < o.given() }

// hasSlot reports whether the election counts toward the node's limit of concurrent elections. An election
// that outlasts queueAtMost is waiting for disks, and gives up its place to others.
func (o *leaderlessGroup) hasSlot(now time.Time) bool {
	return o.underWay(now) && now.Sub(o.campaigned) < queueAtMost
}

// recordRival records the newest term of a rival.
func (o *leaderlessGroup) recordRival(rival uint64, now time.Time) {
	if rival > o.rival {
		o.rival, o.rivalSince = rival, now
	}
}

// yields reports whether this replica should let another replica's election run undisturbed. The other
// replica still appears as a candidate long after its election has failed, so the wait is bounded. It grows
// with each try, like the time allowed for this replica's own elections.
func (o *leaderlessGroup) yields(now time.Time) bool {
	if now.Sub(o.rivalSince) < rivalFirst {
		return true
	}
	if o.tries > 1 {
		return now.Sub(o.campaigned) < o.given()*3/2
	}
	return now.Sub(o.since) < campaignAgain
}

// awaitsRest reports whether to keep waiting for the members that have not answered.
func (o *leaderlessGroup) awaitsRest(v verdict, now time.Time) bool {
	if v.candidate == "" {
		return false
	}
	if o.partial.IsZero() {
		o.partial = now
	}
	return now.Sub(o.partial) < askStatusWithin
}

// begin records that this replica starts a campaign, whether its first or a repeat.
func (o *leaderlessGroup) begin(now time.Time) {
	if !o.underWay(now) {
		o.tries++
	}
	o.campaigned, o.patient = now, time.Time{}
}

// turn reports whether this replica should campaign now. The replica that choose prefers campaigns at once;
// if it does not, another one does after a while. If both campaign and split the vote, the preferred one
// campaigns again while the other waits.
func (o *leaderlessGroup) turn(v verdict, self string, now time.Time) bool {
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

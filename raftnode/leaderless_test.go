package raftnode

import (
	"testing"
)

func TestDuty(t *testing.T) {
	for _, row := range []struct {
		name  string
		facts groupFacts
		want  duty
		lost  bool
	}{
		{"a leader", groupFacts{leads: true, leader: leaderSelf, replaceable: true}, dutyLead, false},
		{"a leader that an outage spares", groupFacts{leads: true, alone: true}, dutyLead, false},
		{"a leader without a majority", groupFacts{leads: true, isolated: true}, dutyStepDown, false},
		{"a leader whose disk hangs", groupFacts{leads: true, hangs: true, replaceable: true}, dutyGiveUp, false},
		{"one that the others need", groupFacts{leads: true, hangs: true}, dutyLead, false},
		{"it gave up", groupFacts{gaveUp: true, hangs: true, leader: leaderSelf}, dutyAwaitDisk, false},
		{"it gave up, and the disk goes on", groupFacts{gaveUp: true, leader: leaderSelf}, dutyStepDownLate, false},
		{"elected a moment ago", groupFacts{leader: leaderSelf, isolated: true}, dutyFollow, false},
		{"a follower", groupFacts{leader: leaderOther}, dutyFollow, false},
		{"a follower whose disk hangs", groupFacts{leader: leaderOther, hangs: true}, dutyFollow, false},
		{"a follower that an outage spares", groupFacts{leader: leaderOther, alone: true}, dutyFollow, false},
		{"a follower in a minority", groupFacts{leader: leaderOther, isolated: true}, dutyElect, true},
		{"a follower alone", groupFacts{leader: leaderOther, isolated: true, alone: true}, dutyAwaitChange, true},
		{"the leader is gone", groupFacts{leader: leaderGone}, dutyElect, true},
		{"the leader is gone, and the disk hangs", groupFacts{leader: leaderGone, hangs: true}, dutyAwaitChange, true},
		{"a new group", groupFacts{}, dutyElect, false},
	} {
		if got, lost := row.facts.duty(), row.facts.lost(); got != row.want || lost != row.lost {
			t.Errorf("%s: got %q, leader lost: %t; want %q, %t", row.name, got, lost, row.want, row.lost)
		}
	}
}

package stores

import (
	"testing"
	"time"
)

var newYear = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// Whatever the distance between store IDs, each day has about the same number of verifications.
func TestTurnsAreSpread(t *testing.T) {
	const day = 24 * time.Hour
	for _, stride := range []uint64{1, 2, 3, 10} {
		table, perDay := timetable{}, make([]int, 30)
		table.follow(30*day, newYear)
		for i := range uint64(30_000) {
			perDay[(table.nextTurn(i*stride).Sub(newYear)-1)/day]++
		}
		for _, turns := range perDay {
			if turns < 980 || turns > 1020 {
				t.Fatalf("stride %d: %v", stride, perDay)
			}
		}
	}
}

func TestATimetableNeverOverstates(t *testing.T) {
	at := func(hours int) time.Time { return newYear.Add(time.Duration(hours) * time.Hour) }
	var table timetable
	for _, step := range []struct {
		what                 string
		every, now, through  int
		oldest, newestAtMost int
	}{
		{"the first start", 10, 0, 0, 0, 0},
		{"within the first round", 10, 5, 5, 0, 5},
		{"after two rounds", 10, 25, 25, 15, 25},
		{"a shorter interval", 2, 26, 26, 15, 15},
		{"a round of it", 2, 29, 29, 27, 29},
		{"no patrol", 0, 30, 100, 27, 27},
		{"a patrol again", 10, 100, 100, 27, 27},
		{"a clock that is ahead", 10, 1000, 1000, 990, 1000},
		{"the clock is corrected", 10, 101, 101, 101, 101},
	} {
		table.follow(time.Duration(step.every)*time.Hour, at(step.now))
		table.Through = at(step.through)
		if !table.oldest().Equal(at(step.oldest)) {
			t.Errorf("%s: the oldest is %v", step.what, table.oldest())
		}
		for id := range uint64(100) {
			if v := table.verified(id); v.Before(at(step.oldest)) || v.After(at(step.newestAtMost)) {
				t.Fatalf("%s: store %d was verified at %v", step.what, id, v)
			}
		}
	}
}

package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// This file finds the problems of work that is overdue: backups, erasures and verifications.

// backups finds the stores whose last good backup is older than is expected.
func (s *Situation) backups(add adder, measured func(*Problem, float64)) {
	var late []string
	var worst api.BackupStatus
	for _, b := range s.Watched.Backups {
		if n := b.Intervals(s.Now); n >= s.Limits[api.AlertBackup] {
			late = append(late, b.Store)
			if n > worst.Intervals(s.Now) {
				worst = b
			}
		}
	}
	if len(late) > 0 {
		text := fmt.Sprintf("store %s has had no good backup of its changes since %s UTC, "+
			"and one is expected every %s: check the backup job; see docs/operations/backup.md#know-when-it-fails",
			worst.Store, worst.Since.UTC().Format(time.DateTime), worst.Every())
		measured(add(api.AlertBackup, "", late, text, ""), worst.Intervals(s.Now))
	}
}

// backupJobs finds the continuous backups that have stopped, lack a store's writes, or cannot look after their objects.
func (s *Situation) backupJobs(add adder, measured func(*Problem, float64)) {
	for _, j := range s.Watched.BackupJobs {
		intervals := func(since time.Time) float64 {
			if j.EveryMS == 0 || since.IsZero() {
				return 0
			}
			return float64(s.Now.Sub(since).Milliseconds()) / float64(j.EveryMS)
		}
		isLate := func(since time.Time) bool { return intervals(since) >= s.Limits[api.AlertBackup] }
		var stores []string
		since, what, advice := j.Covered, "lacks the writes", "check its process, or retire it with "+
			"quorate backup --all DESTINATION --retire"
		for _, store := range slices.Sorted(maps.Keys(j.Behind)) {
			if at := j.Behind[store]; isLate(at) && !isLate(j.Covered) {
				if stores = append(stores, store); at.Before(since) {
					since, what, advice = at, "lacks the writes of store "+store, "check its log"
				}
			}
		}
		if !isLate(since) {
			since, what, advice = j.Failing, "has not verified and pruned its objects", "check its log"
			if j.Covered.IsZero() {
				what = "has not been able to begin"
			}
		}
		if !isLate(since) {
			continue
		}
		if j.Trouble != "" {
			advice += "; its last error: " + j.Trouble
		}
		text := fmt.Sprintf("the continuous backup to %s %s since %s UTC: %s",
			j.Destination, what, since.UTC().Format(time.DateTime), advice)
		measured(add(api.AlertBackup, j.Destination, stores, text, ""), intervals(since))
	}
}

// unackedErasures finds the stores in which an erasure has gone unacknowledged for too long. The problem is
// not marked exact, because after a restore a view has old erasures unacknowledged for a moment.
func (s *Situation) unackedErasures(add adder) {
	var late []UnackedErasure
	for _, n := range s.Nodes {
		for _, d := range s.Facts[n.Name].Unacked {
			if n.Up && s.Now.Sub(d.Since).Seconds() >= s.Limits[api.AlertErasure] {
				late = append(late, d)
			}
		}
	}
	drops := cmp.Or(s.Watched, new(Watched)).OwedDrops
	for _, d := range drops {
		if s.Now.Sub(d.Since).Seconds() >= s.Limits[api.AlertErasure] {
			late = append(late, d)
		}
	}
	if len(late) == 0 {
		return
	}
	slices.SortFunc(late, func(a, b UnackedErasure) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Store, b.Store))
	})
	var stores []string
	for _, d := range late {
		if !slices.Contains(stores, d.Store) {
			stores = append(stores, d.Store)
		}
	}
	worst := late[0]
	text := fmt.Sprintf("%s of store %s has owed an erasure since %s UTC, and may still have the data: "+
		"start or repair it, or delete its subscription if it is out of use. To list the followers:",
		worst.Subscription, worst.Store, worst.Since.UTC().Format(time.DateTime))
	proof := "quorate stream erased "
	if slices.Contains(drops, worst) {
		proof = "quorate store erased "
	}
	p := add(api.AlertErasure, "", stores, text, proof+worst.Store)
	p.Since, p.lasts = worst.Since, sureAfter
}

// patrols finds the nodes with a replica that has gone unverified for too long.
func (s *Situation) patrols(add adder, measured func(*Problem, float64)) {
	for _, n := range s.Nodes {
		// Allow a moment for the node's report to arrive.
		age, every := s.Now.Sub(n.Verified)-sureAfter, time.Duration(n.VerifyEveryMS)*time.Millisecond
		if intervals := float64(age) / float64(every); n.Up && every > 0 &&
			intervals >= s.Limits[api.AlertVerification] {
			text := fmt.Sprintf("a replica there has not been verified since %s UTC: "+
				"the node was down for long, or its patrol cannot keep up with --verify-every. To catch up:",
				n.Verified.UTC().Format(time.DateTime))
			measured(add(api.AlertVerification, n.Name, nil, text, "quorate verify --all"), intervals)
		}
	}
}

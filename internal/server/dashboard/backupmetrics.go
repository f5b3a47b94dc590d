package dashboard

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

var (
	descBackupsExpected = describe("stores_backup_expected", "Stores of the cluster of which backups are expected.")
	descBackupOldest    = describe("stores_backup_oldest_seconds",
		"The highest such age among the stores of which backups are expected.")

	descBackupAge = describe("store_backup_age_seconds",
		"For how long the store has had changes that no good backup has.", "store")
	descBackupEvery = describe("store_backup_every_seconds", "How often a backup of the store is expected.", "store")
)

// collectBackups emits the backup totals, and per-store series for the stores whose backups are most overdue.
func collectBackups(out sink, list []api.BackupStatus, now time.Time) {
	var expected, oldest float64
	for _, b := range list {
		if b.EveryMS > 0 {
			expected, oldest = expected+1, max(oldest, b.Age(now).Seconds())
		}
	}
	out.gauge(descBackupsExpected, expected)
	out.gauge(descBackupOldest, oldest)
	latest := func(a, b api.BackupStatus) int {
		return cmp.Or(cmp.Compare(b.Intervals(now), a.Intervals(now)), cmp.Compare(b.Age(now), a.Age(now)))
	}
	for _, b := range worstFirst(slices.Clone(list), maxStores, latest) {
		out.gauge(descBackupAge, b.Age(now).Seconds(), b.Store)
		if b.EveryMS > 0 {
			out.gauge(descBackupEvery, b.Every().Seconds(), b.Store)
		}
	}
}

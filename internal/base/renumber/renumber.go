// Package renumber chooses incarnations in a cluster that continues the backup of another.
//
// After its last backup, the old cluster may have given out further incarnations, which its clients remember. Clusters
// do not know of each other, so the new one leaves a gap. The gaps are random, so that two clusters from one backup
// differ. Followers of erasures rely on this order for a name:
//
//	the old cluster's stores < a store that is created in the new one < a store that is restored into the new one
package renumber

import "math/rand/v2"

const (
	// leastLeap and mostLeap are small enough for an incarnation to fit 32 bits after a thousand moves.
	leastLeap, mostLeap = 1 << 16, 1 << 21
	// recreations is how often the old cluster may have created a store of one name since its backup.
	recreations = 1 << 9
)

// Leap returns the incarnation above which a store is restored whose backup has the incarnation from.
func Leap(from uint64) uint64 { return from + leastLeap + rand.Uint64N(mostLeap-leastLeap) }

// HasLeapt reports whether the incarnation is as high as that of a restore from a backup with the incarnation from.
func HasLeapt(incarnation, from uint64) bool { return incarnation > from+leastLeap }

// Skip returns how many incarnations a restored cluster skips when it first creates a store of a name. highest is the
// highest incarnation in the backup. Each restore raises that by a leap, so the result exceeds the old cluster's own
// skip, and by less than a leap.
func Skip(highest uint64) uint64 {
	return recreations + highest/(leastLeap/(2*recreations)) + rand.Uint64N(recreations)
}

package stores

import (
	"math"
	"time"
)

// Sleep saves memory and costs an election, so by default stores sleep only where there are many.
const (
	fewStores  = 500 // in a cluster with at most this many stores, none sleeps
	sleepAfter = 5 * time.Minute
	// On a node with more than mostAwake awake replicas, the surplus sleeps after sleepEarly, because Go
	// returns little of the memory that many open replicas have used.
	mostAwake  = 1000
	sleepEarly = 10 * time.Second

	readOnlyFor   = time.Second            // how long a read-only replica stays open after its last read
	inTheWayAfter = 100 * time.Millisecond // idle time after which a replica closes if another one is waiting to open
	never         = time.Duration(math.MaxInt64)
)

// sleepPolicy decides how long a replica must be unused before it closes.
type sleepPolicy struct {
	setting time.Duration // Config.SleepAfter
	few     bool          // the cluster has no more than fewStores
}

// keepsAwake reports whether stores are to be awake even when they are unused.
func (p sleepPolicy) keepsAwake() bool { return p.setting < 0 || p.setting == 0 && p.few }

// usual returns the idle time after which an awake replica sleeps if its resources are not needed.
func (p sleepPolicy) usual() time.Duration {
	switch {
	case p.keepsAwake():
		return never
	case p.setting > 0:
		return p.setting
	}
	return sleepAfter
}

// surplus returns how many of the awake replicas should sleep after only sleepEarly.
func (p sleepPolicy) surplus(awake int) int {
	if p.setting != 0 {
		return 0
	}
	return max(awake-mostAwake, 0)
}

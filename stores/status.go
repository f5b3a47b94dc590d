package stores

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/stores/replica"
)

// This file has what a node reports about its replicas. Nothing here opens a replica.

// Failures returns the stores that should be open here and are not, in name order.
func (m *Manager) Failures() []Failure {
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []Failure
	for sl := range m.inLocked(failed, damaged) {
		f := *sl.failure
		f.Spec = sl.spec
		list = append(list, f)
	}
	slices.SortFunc(list, func(a, b Failure) int { return strings.Compare(a.Spec.Name, b.Spec.Name) })
	return list
}

// Copying names the stores whose replicas are being copied to this node.
func (m *Manager) Copying() (names []string) {
	m.mu.Lock()
	for sl := range m.inLocked(expected, joining) {
		names = append(names, sl.spec.Name)
	}
	m.mu.Unlock()
	slices.Sort(names)
	return names
}

// Replicas counts the replicas of stores that this node has, and those that are on their way here. A replica
// that failed while being copied counts as copying.
func (m *Manager) Replicas() (here, copying int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	here, copying = m.countLocked(closed, opening, readOnly, awake, closing), m.count[expected]+m.count[joining]
	for sl := range m.inLocked(failed, damaged) {
		if sl.failure.joining {
			copying++
		} else {
			here++
		}
	}
	return here, copying
}

// reopenWait bounds how long Reopening counts replicas, because background opens are very slow while stores
// cannot fall asleep.
const reopenWait = 20 * time.Second

// Reopening counts the replicas that were awake at a planned stop, and have yet to open. It returns 0 after a
// crash, and once reopenWait has passed since the start. See DESIGN.md, "Stores that sleep".
func (m *Manager) Reopening() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.cfg.Node.WasClosed() || m.uptimeLocked() >= reopenWait {
		return 0
	}
	return len(m.tally.noSleepRecord)
}

// Lagging names the stores whose replicas here have missed entries for a while, and some of those
// that Resync has not reached.
func (m *Manager) Lagging() (names []string) {
	m.mu.Lock()
	for sl := range m.stale {
		names = append(names, sl.spec.Name)
		if len(names) == maxOwed {
			break
		}
	}
	m.mu.Unlock()
	listed := len(names)
	for _, s := range m.All() {
		if since := s.Group.MissesSince(); !since.IsZero() && time.Since(since) > laggingAfter &&
			!slices.Contains(names[:listed], s.Name()) {
			names = append(names, s.Name())
		}
	}
	return names
}

// laggingAfter is how long a replica may take to get an entry that its leader has committed.
const laggingAfter = 5 * time.Second

// Differing returns the stores whose open replicas here differ or are damaged, and for which no majority
// agrees. alone lists those among them that have no other replica to compare with.
func (m *Manager) Differing() (names, alone []string) {
	for _, s := range m.openIn(readOnly, awake, joining) {
		if !s.Differs() {
			continue
		}
		names = append(names, s.Name())
		if len(s.Members())+len(s.Readers()) == 1 {
			alone = append(alone, s.Name())
		}
	}
	slices.Sort(names)
	slices.Sort(alone)
	return names, alone
}

// SleepStats counts a node's replicas, excluding the config store.
type SleepStats struct {
	Awake, Asleep int
	Wakes, Sleeps uint64
	WakeTimes     *timing.Histogram // from a request at this node until the store has a leader
}

// Sleep returns how many replicas sleep, and how often they woke.
func (m *Manager) Sleep() SleepStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	st := m.stats
	st.Awake, st.Asleep = m.countLocked(awake), m.countLocked(closed, opening, readOnly, closing)
	return st
}

// Space returns the free and total bytes of the data disk, or zeros if they are unknown.
func (m *Manager) Space() (free, total uint64) { return disk.Space(m.cfg.Dir) }

// Times returns the latency histograms of the requests that this node has served as leader.
func (m *Manager) Times() *replica.Times { return &m.host.Times }

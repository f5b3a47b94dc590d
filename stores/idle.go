package stores

import (
	"time"
)

// Stores that nobody uses have a snapshot taken.
const (
	restSweep = 5 * time.Second // how often the manager looks
	restAfter = 3               // sweeps without a use before a store rests …
	restMarks = 250             // snapshots of idle stores in a sweep at most: each is two syncs
)

// idleness is what the manager remembers of a store from one sweep to the next.
type idleness struct {
	uses   uint64
	sweeps int // since the uses changed
}

// restIdle closes the files of idle stores until stop is closed, and tries to open those that could
// not be opened.
func (m *Manager) restIdle(stop <-chan struct{}) {
	tick := time.NewTicker(restSweep)
	defer tick.Stop()
	idle := make(map[*Store]idleness)
	for {
		select {
		case <-tick.C:
			idle = m.sweep(idle)
			m.mark(idle, stop)
			m.reopen()
		case <-stop:
			return
		}
	}
}

// sweep counts for how long each store has been idle.
func (m *Manager) sweep(before map[*Store]idleness) map[*Store]idleness {
	now := make(map[*Store]idleness, len(before))
	for _, s := range m.All() {
		uses := s.machine.Uses()
		i := before[s]
		if i.sweeps++; i.uses != uses {
			i = idleness{uses: uses}
		}
		now[s] = i
	}
	return now
}

// mark has snapshots taken of idle stores, so that a start need not read their logs.
func (m *Manager) mark(idle map[*Store]idleness, stop <-chan struct{}) {
	marks := 0
	for s, i := range idle {
		select {
		case <-stop:
			return
		default:
		}
		if i.sweeps >= restAfter && s.group.Rest() {
			if marks++; marks == restMarks {
				return
			}
		}
	}
}

// mostFiles is how many state files a node has open at most, where the system allows it. Each
// reserves 2 GiB of address space, of which there are 128 TiB, and is a map, of which Linux lets a
// process have 65,530.
const mostFiles = 30_000

// fewDescriptors is how many descriptors a process is taken to have where the system does not say.
const fewDescriptors = 1024

// openFiles returns how many state files may be open in a process that may have so many
// descriptors: half of them. The other half is for connections, the log's segments and files that
// are open for a moment. Go raises the soft limit to the hard one at start.
func openFiles(descriptors uint64) int {
	return int(max(1, min(descriptors/2, mostFiles)))
}

package stores

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

// Holdings lists the replicas of a node whose state differs from what their stores' records specify. Stores
// are identified by Spec.ID, in ascending order.
type Holdings struct {
	Joining []uint64 // replicas that are still being copied to this node
	Failed  []uint64 // replicas that are damaged, or cannot be opened
	Suspect []uint64 // replicas that may be damaged or differ from the others, and may still vote
	// Voters lists the sound replicas that are to leave this node, or whose voters differ from the
	// record. The key is the server ids of their voters, sorted and separated by spaces.
	Voters map[string][]uint64
}

// Holdings returns the node's Holdings. It opens no replica, and skips sleeping replicas that match their
// records.
func (m *Manager) Holdings() Holdings {
	h := Holdings{Voters: make(map[string][]uint64)}
	m.mu.Lock()
	for sl := range m.inLocked(expected, joining) {
		if !sl.isConfig() {
			h.Joining = append(h.Joining, sl.spec.ID)
		}
	}
	for sl := range m.inLocked(failed, damaged) {
		h.Failed = append(h.Failed, sl.spec.ID)
	}
	for sl, voters := range m.tally.voters {
		if sl.phase != readOnly {
			h.Voters[voters.Value()] = append(h.Voters[voters.Value()], sl.spec.ID)
		}
	}
	for _, id := range m.findings.groups() {
		if sl := m.groupLocked(id); sl != nil && sl.phase != absent {
			h.Suspect = append(h.Suspect, id.Store)
		}
	}
	open := m.openInLocked(readOnly, awake)
	m.mu.Unlock()
	for _, s := range open {
		if voters := m.sleepRecords.unexpected(s.Placed(), s.Members()); voters != "" && s.Name() != api.ConfigStore {
			h.Voters[voters] = append(h.Voters[voters], s.Spec().ID)
		}
	}
	slices.Sort(h.Joining)
	slices.Sort(h.Failed)
	slices.Sort(h.Suspect)
	for _, ids := range h.Voters {
		slices.Sort(ids)
	}
	return h
}

// Remnants are a node's copies of stores that do not count as replicas. Stores are identified by Spec.ID.
type Remnants struct {
	Moved   map[uint64]string // the folder of the last replica that has left the node
	Partial []uint64          // replicas that have partly arrived, in ascending order
}

// Remnants returns the node's remnants of the given stores.
func (m *Manager) Remnants(stores []uint64) Remnants {
	stores = slices.Sorted(slices.Values(stores))
	asked := func(id uint64) bool { _, is := slices.BinarySearch(stores, id); return is }
	found := Remnants{Moved: make(map[uint64]string)}
	moved, err := scrub.ListMoved(m.cfg.Dir)
	if err != nil {
		m.cfg.Logger.Warn("the replicas that have moved away cannot be listed", "error", err)
	}
	for _, r := range moved {
		if !asked(r.Group.Store) {
			continue
		}
		// Prefer a complete replica, although a recovery can also use an unfinished copy.
		folder := filepath.Join(m.cfg.Dir, r.Folder)
		if !exists(filepath.Join(folder, joinFile)) || found.Moved[r.Group.Store] == "" && hasEntries(folder, r.Group) {
			found.Moved[r.Group.Store] = r.Folder
		}
	}
	coming := make(map[wal.GroupID]*Store)
	m.mu.Lock()
	for sl := range m.inLocked(expected, joining) {
		if asked(sl.spec.ID) {
			coming[sl.spec.Group()] = sl.open
		}
	}
	m.mu.Unlock()
	for id, s := range coming {
		if s != nil && !s.Group.IsEmpty() || s == nil && exists(filepath.Join(m.folders.of(id), replica.StateFile)) {
			found.Partial = append(found.Partial, id.Store)
		}
	}
	slices.Sort(found.Partial)
	return found
}

// unexpected returns the key under which a sound replica belongs in Holdings.Voters, or "" if it matches the
// store's record.
func (rs sleepRecords) unexpected(spec replica.Spec, voters []string) string {
	wanted := spec.Voters()
	unwanted := func(id string) bool { return !slices.Contains(wanted, id) }
	if len(voters) == len(wanted) && !slices.ContainsFunc(voters, unwanted) &&
		slices.Contains(spec.Holders(), rs.cfg.Node.ServerID()) {
		return ""
	}
	return strings.Join(slices.Sorted(slices.Values(voters)), " ")
}

// unexpectedAsleep is like unexpected for a closed replica. n is the result of sleepRecords.read.
func (rs sleepRecords) unexpectedAsleep(spec replica.Spec, n *sleepRecord) string {
	var voters []string
	if n != nil {
		voters = n.Voters
	} else if moved := rs.cfg.Node.SleepRecord(spec.Group()); moved != nil {
		voters = moved.Voters
	} else if rs.cfg.Peers != nil { // a recovery voids the sleep record, and removes the lost disks
		left := rs.cfg.Peers()
		voters = slices.DeleteFunc(slices.Clone(spec.Voters()), func(id string) bool {
			return !slices.Contains(left, id)
		})
	}
	return rs.unexpected(spec, voters)
}

// hasEntries reports whether the state file in the folder has applied any entry.
func hasEntries(folder string, id wal.GroupID) bool {
	state, err := fsm.ExtentOnDisk(filepath.Join(folder, replica.StateFile), id.Store, id.Incarnation)
	return err == nil && state.Applied > 0
}

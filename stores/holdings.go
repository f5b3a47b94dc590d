package stores

import (
	"slices"
	"strings"
	"unique"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Holdings lists the replicas of a node that are not what the records of their stores say. Stores
// are identified by Spec.ID, in ascending order.
type Holdings struct {
	Joining []uint64 // still on their way to this node
	Failed  []uint64 // damaged, or cannot be opened
	// Voters lists the sound replicas that are to leave this node, or whose voters differ from the
	// record. The key is the server ids of their voters, sorted and separated by spaces.
	Voters map[string][]uint64
}

// Holdings opens no replica, and does not look at those that sleep where their records put them.
func (m *Manager) Holdings() Holdings {
	h := Holdings{Voters: make(map[string][]uint64)}
	m.mu.Lock()
	for _, a := range m.arriving {
		if a.spec.Name != api.ConfigStore {
			h.Joining = append(h.Joining, a.spec.ID)
		}
	}
	for _, f := range m.failed {
		h.Failed = append(h.Failed, f.Spec.ID)
	}
	for id, voters := range m.tally.voters {
		if m.dormant[id] {
			h.Voters[voters.Value()] = append(h.Voters[voters.Value()], id)
		}
	}
	open := make([]*Store, 0, len(m.stores))
	for name, s := range m.stores {
		if name != api.ConfigStore {
			open = append(open, s)
		}
	}
	m.mu.Unlock()
	for _, s := range open {
		if voters := m.unexpected(s.Placed(), s.Members()); voters != "" {
			h.Voters[voters] = append(h.Voters[voters], s.Spec().ID)
		}
	}
	slices.Sort(h.Joining)
	slices.Sort(h.Failed)
	for _, ids := range h.Voters {
		slices.Sort(ids)
	}
	return h
}

// unexpected returns the key of a sound replica in Holdings.Voters, or "" if it is not listed there.
func (m *Manager) unexpected(spec replica.Spec, voters []string) string {
	wanted := spec.Voters()
	unwanted := func(id string) bool { return !slices.Contains(wanted, id) }
	if len(voters) == len(wanted) && !slices.ContainsFunc(voters, unwanted) && m.here(spec) {
		return ""
	}
	return strings.Join(slices.Sorted(slices.Values(voters)), " ")
}

// noteVoters remembers the voters of a closed replica for Holdings. It is called when the replica
// is found at a start, falls asleep, or gets other places. n is what readNote has returned.
func (m *Manager) noteVoters(spec replica.Spec, n *note) {
	var voters []string
	if n != nil {
		voters = n.Voters
	} else if moved := m.cfg.Node.Note(spec.Group()); moved != nil {
		voters = moved.Voters
	} else if m.cfg.Peers != nil { // a recovery voids the note, and leaves out the disks that are lost
		left := m.cfg.Peers()
		voters = slices.DeleteFunc(slices.Clone(spec.Voters()), func(id string) bool { return !slices.Contains(left, id) })
	}
	key := m.unexpected(spec, voters)
	m.mu.Lock()
	defer m.mu.Unlock()
	if delete(m.tally.voters, spec.ID); key == "" {
		return
	}
	if m.tally.voters == nil {
		m.tally.voters = make(map[uint64]unique.Handle[string])
	}
	m.tally.voters[spec.ID] = unique.Make(key)
}

// Differing names the stores whose replicas differ or are damaged, where no majority has the same.
func (m *Manager) Differing() (names []string) {
	for _, s := range append(m.open(), m.arrivingStores()...) {
		if s.Differs() {
			names = append(names, s.Name())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

package stores

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// What other nodes send is taken only if there is room for it: entries of stores that are here, and
// states of replicas that come or have missed much.

// admitEntry refuses an entry of another node that makes a store larger when this node has no room for it,
// and for what is taken together with it. The store goes on with other replicas, and this one gets the
// entry when there is room. A replica that is on its way here has to leave the whole reserve.
func (m *Manager) admitEntry(id wal.GroupID, entry []byte, behind int) error {
	if id.Store == 0 {
		return nil
	}
	m.DataDisk.Accepted(len(entry))
	d, needs := m.DataDisk.Now(), replica.Amplification*uint64(behind+len(entry))
	if d.Reserve == 0 || d.Free >= needs+d.Reserve || !fsm.Grows(entry) {
		return nil
	}
	if m.misses(id, needs+d.Reserve) {
		return errors.New(lacks(d, m.node(), needs+d.Reserve))
	}
	if d.Free >= needs+d.Reserve/2 {
		return nil
	}
	return fmt.Errorf("no room for an entry of %d bytes: %s", len(entry), d.Describe(m.node()))
}

// admitState refuses a state of another node for which there is no room, also with others that are on
// their way. It is sent again.
func (m *Manager) admitState(id wal.GroupID, bytes int64) (done func(), err error) {
	if id.Store == 0 {
		return func() {}, nil
	}
	done, needs := m.DataDisk.Receive(uint64(bytes), m.claimedByOthers(id))
	if done == nil {
		m.misses(id, needs)
		return nil, errors.New(lacks(m.DataDisk.Now(), m.node(), needs))
	}
	return done, nil
}

// forgetArrivalLocked is called when a replica is no longer on its way to this node.
func (m *Manager) forgetArrivalLocked(name string) {
	if a, ok := m.arriving[name]; ok {
		m.claimLocked(a.spec.Group(), 0)
		delete(m.arriving, name)
	}
}

// claimLocked sets so many bytes aside for a replica that is on its way here.
func (m *Manager) claimLocked(id wal.GroupID, bytes uint64) {
	m.claimed += bytes - m.claims[id]
	if m.claims[id] = bytes; bytes == 0 {
		delete(m.claims, id)
	}
}

// claimedByOthers returns how many bytes are set aside for other replicas than this one.
func (m *Manager) claimedByOthers(id wal.GroupID) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.claimed - m.claims[id]
}

// keptLog is what the log keeps of a store beside its state, more or less.
const keptLog = 12 << 20

// hasRoom asks the other replicas of a store how large it is, and sets so much aside for one that is to
// come. Without room the replica is not begun, and costs the node's others nothing.
func (m *Manager) hasRoom(ctx context.Context, spec replica.Spec) bool {
	id := spec.Group()
	if id.Store == 0 {
		return true
	}
	size := uint64(m.cfg.Node.StateBytes(ctx, id, m.peers(spec)))
	size += min(size, keptLog)
	d := m.DataDisk.Now()
	if size == 0 || d.Reserve == 0 {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	a, known := m.arriving[spec.Name]
	if !known {
		return true
	}
	needs := size + d.Reserve + m.claimed - m.claims[id]
	fits := d.Free >= needs
	if fits {
		a.needs = 0
		m.claimLocked(id, size)
	} else {
		a.needs = needs
	}
	m.arriving[spec.Name] = a
	return fits
}

func (m *Manager) node() string { return raftnode.ServerName(m.cfg.Node.ServerID()) }

// lacks says what is to be free for a replica.
func lacks(d replica.Disk, node string, needs uint64) string {
	return fmt.Sprintf("its replica has no room: %s; %s must be free; make room there (removed/ in its data directory holds what was set aside), or give it a larger disk; the copy then goes on by itself", d.Describe(node), replica.Megabytes(needs))
}

// misses notes how much must be free before a replica can come; false: it is here.
func (m *Manager) misses(id wal.GroupID, needs uint64) (comes bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, a := range m.arriving {
		if a.spec.Group() == id {
			a.needs, comes = needs, true
			m.arriving[name] = a
		}
	}
	return comes
}

// NoRoom says why replicas cannot come to this node, by store.
func (m *Manager) NoRoom() map[string]string {
	needs := make(map[string]uint64)
	m.mu.Lock()
	for name, a := range m.arriving {
		if a.needs > 0 {
			needs[name] = a.needs
		}
	}
	m.mu.Unlock()
	if len(needs) == 0 {
		return nil
	}
	why, d := make(map[string]string), m.DataDisk.Now()
	for name, n := range needs {
		if d.Free < n {
			why[name] = lacks(d, m.node(), n)
		}
	}
	return why
}

// canCatchUp reports whether another node is in reach, and has room for the entries that it missed.
func (m *Manager) canCatchUp(serverID string) bool {
	return m.cfg.Node.Reaches(serverID) && (m.cfg.Disk == nil || !m.cfg.Disk(serverID).Spent())
}

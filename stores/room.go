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

// room decides whether the data disk has space for what other nodes send: log entries for local replicas, and
// whole states for replicas that are joining or far behind.
type room struct {
	table   *table
	space   *replica.Space
	leaders leaders
}

// arrival is the disk space of a replica that is being copied to this node.
type arrival struct {
	claimed uint64 // bytes that are set aside for it
	needs   uint64 // free bytes that the replica needed when it was last refused; 0 if it was not refused
}

// admitEntry refuses a replicated entry that grows a store if this node has no room for it and for the bytes
// accepted together with it (behind). The store continues with its other replicas, and this one gets the
// entry when there is room. A replica that is still being copied must leave the whole reserve free.
//
// needed means that the store has no majority without this voter. A refused entry would then block all later
// ones, including deletes, so it may use more of the reserve.
func (r room) admitEntry(id wal.GroupID, entry []byte, behind int, needed bool) error {
	if id.Store == 0 {
		return nil
	}
	r.space.Accepted(len(entry))
	d, needs := r.space.Now(), replica.Amplification*uint64(behind+len(entry))
	if d.Reserve == 0 || d.Free >= needs+d.Reserve || !fsm.Grows(entry) {
		return nil
	}
	if r.misses(id, needs+d.Reserve) {
		return errors.New(lacks(d, r.node(), needs+d.Reserve))
	}
	if d.Free >= needs+d.Reserve/2 || needed && d.Free >= needs+d.Reserve/4 {
		return nil
	}
	return fmt.Errorf("no room for an entry of %d bytes: %s", len(entry), d.Describe(r.node()))
}

// admitState refuses a state from another node if there is no room for it and for the other states that are
// arriving. A refused state is sent again.
func (r room) admitState(id wal.GroupID, bytes int64) (done func(), err error) {
	if id.Store == 0 {
		return func() {}, nil
	}
	done, needs := r.space.Receive(uint64(bytes), r.claimedByOthers(id))
	if done == nil {
		r.misses(id, needs)
		return nil, errors.New(lacks(r.space.Now(), r.node(), needs))
	}
	return done, nil
}

// claimedByOthers returns how many bytes are set aside for other replicas than this one.
func (r room) claimedByOthers(id wal.GroupID) uint64 {
	r.table.mu.Lock()
	defer r.table.mu.Unlock()
	if sl := r.table.groupLocked(id); sl != nil && sl.arrival != nil {
		return r.table.claimed - sl.arrival.claimed
	}
	return r.table.claimed
}

// keptLog is roughly how many bytes the log keeps of a store in addition to its state.
const keptLog = 12 << 20

// claim asks the other replicas how large a store is, and reserves that much for the new replica. It reports
// false if there is no room. The copy is then not started, so it takes no space from the node's other
// replicas.
func (r room) claim(ctx context.Context, sl *slot, spec replica.Spec) bool {
	id := spec.Group()
	if id.Store == 0 {
		return true
	}
	size := uint64(r.leaders.node.StateBytes(ctx, id, r.leaders.peers(spec)))
	size += min(size, keptLog)
	d := r.space.Now()
	if size == 0 || d.Reserve == 0 {
		return true
	}
	r.table.mu.Lock()
	defer r.table.mu.Unlock()
	a := sl.arrival
	a.needs = size + d.Reserve + r.table.claimed - a.claimed
	if d.Free < a.needs {
		return false
	}
	r.table.claimed += size - a.claimed
	a.claimed, a.needs = size, 0
	return true
}

func (r room) node() string { return raftnode.ServerName(r.leaders.node.ServerID()) }

// lacks returns a message that states how much space a replica needs.
func lacks(d replica.Disk, node string, needs uint64) string {
	return fmt.Sprintf("its replica has no room: %s; %s must be free; free space "+
		"there (see docs/operations/failures.md#a-full-disk), or give it a larger disk; "+
		"the copy then continues automatically",
		d.Describe(node), replica.Megabytes(needs))
}

// misses records how much space must be free for an arriving replica. It reports false if the replica is not
// arriving.
func (r room) misses(id wal.GroupID, needs uint64) (comes bool) {
	r.table.mu.Lock()
	defer r.table.mu.Unlock()
	sl := r.table.groupLocked(id)
	comes = sl != nil && sl.arrival != nil
	if comes {
		sl.arrival.needs = needs
	}
	return comes
}

// NoRoom returns, by store name, a message for each replica that cannot be copied to this node for lack of
// space.
func (m *Manager) NoRoom() map[string]string {
	needs := make(map[string]uint64)
	m.mu.Lock()
	for sl := range m.inLocked(expected, joining) {
		if sl.arrival.needs > 0 {
			needs[sl.spec.Name] = sl.arrival.needs
		}
	}
	m.mu.Unlock()
	if len(needs) == 0 {
		return nil
	}
	why, d := make(map[string]string), m.DataDisk.Now()
	for name, n := range needs {
		if d.Free < n {
			why[name] = lacks(d, m.room.node(), n)
		}
	}
	return why
}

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

// room decides whether the data disk can take what other nodes send: entries of stores that are here,
// and states of replicas that come or have missed much.
type room struct {
	table   *table
	space   *replica.Space
	leaders leaders
}

// arrival is the room of a replica that comes to this node.
type arrival struct {
	claimed uint64 // bytes that are set aside for it
	needs   uint64 // bytes that must be free for it, as was found last; 0: it was not refused
}

// admitEntry refuses an entry of another node that makes a store larger when this node has no room for it,
// and for what is taken together with it. The store goes on with other replicas, and this one gets the
// entry when there is room. A replica that is on its way here has to leave the whole reserve.
//
// needed says that the store cannot go on with other voters. The entry would then block all later
// ones, deletes too, so it may take more of the reserve.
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

// admitState refuses a state of another node for which there is no room, also with others that are on
// their way. It is sent again.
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

// keptLog is what the log keeps of a store beside its state, more or less.
const keptLog = 12 << 20

// claim asks the other replicas of a store how large it is, and sets so much aside for one that is to
// come. Without room the replica is not begun, and costs the node's others nothing.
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
	if a.needs = size + d.Reserve + r.table.claimed - a.claimed; d.Free < a.needs {
		return false
	}
	r.table.claimed += size - a.claimed
	a.claimed, a.needs = size, 0
	return true
}

func (r room) node() string { return raftnode.ServerName(r.leaders.node.ServerID()) }

// lacks says what is to be free for a replica.
func lacks(d replica.Disk, node string, needs uint64) string {
	return fmt.Sprintf("its replica has no room: %s; %s must be free; free space there (see docs/failures.md#a-full-disk), or give it a larger disk; the copy then continues automatically", d.Describe(node), replica.Megabytes(needs))
}

// misses notes how much must be free before a replica can come; false: it is here.
func (r room) misses(id wal.GroupID, needs uint64) (comes bool) {
	r.table.mu.Lock()
	defer r.table.mu.Unlock()
	sl := r.table.groupLocked(id)
	if comes = sl != nil && sl.arrival != nil; comes {
		sl.arrival.needs = needs
	}
	return comes
}

// NoRoom says why replicas cannot come to this node, by store.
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

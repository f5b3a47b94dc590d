package raftnode

import (
	"context"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// Room decides whether this disk has room for what other nodes send. Refused data is sent again later, and
// meanwhile groups continue with the members that have room.
type Room struct {
	Tight func() bool // whether the disk is nearly full, so that the log should use as little as it can
	// Entry is called before a command from a leader is stored. behind is the size in bytes of the commands
	// that precede it in the same request. If Entry refuses and no majority of the group has room, a voter
	// calls it again with needed set.
	Entry func(id wal.GroupID, data []byte, behind int, needed bool) error
	// OutOfRoom reports whether a leader has been told that too few of the voters are up and have room.
	OutOfRoom func(voters []string) bool
	// State is called before a state of the given size is received. done is called once the group has
	// installed the state or the transfer has failed.
	State func(id wal.GroupID, bytes int64) (done func(), err error)
}

// SetRoom makes the node accept entries and states from other nodes only if r allows it. By default all are
// accepted.
func (n *Node) SetRoom(r Room) { n.room.Store(&r) }

func (n *Node) receives(key string, bytes int64) (done func(), err error) {
	var id wal.GroupID
	r := n.room.Load()
	if r == nil || id.UnmarshalText([]byte(key)) != nil {
		return func() {}, nil
	}
	return r.State(id, bytes)
}

func (g *Group) hasRoom(req *raft.AppendEntriesRequest) error {
	r := g.node.room.Load()
	if r == nil {
		return nil
	}
	behind := 0
	for _, e := range req.Entries {
		if e.Type != raft.LogCommand {
			continue
		}
		err := r.Entry(g.cfg.ID, e.Data, behind, false)
		if err != nil && g.votes() && g.outOfRoom() {
			err = r.Entry(g.cfg.ID, e.Data, behind, true)
		}
		if err != nil {
			g.noRoom.Store(time.Now().UnixNano())
			return err
		}
		behind += len(e.Data)
	}
	return nil
}

// outOfRoom reports whether no majority of the group's voters has room.
func (g *Group) outOfRoom() bool {
	r := g.node.room.Load()
	return r != nil && r.OutOfRoom != nil && r.OutOfRoom(g.Members())
}

// roomAgain is how long this node waits before it asks a leader to resend entries that it had no room for.
const roomAgain = 10 * time.Second

// lacksRoom reports whether this replica misses entries because it has just refused some.
func (g *Group) lacksRoom(now time.Time) bool {
	return now.Sub(time.Unix(0, g.noRoom.Load())) < roomAgain
}

// StateBytes returns the size of a group's state, asking the servers one after the other until one knows. It
// returns 0 if none does, or if they run a version that does not report it.
func (n *Node) StateBytes(ctx context.Context, id wal.GroupID, servers []string) int64 {
	for _, to := range servers {
		if to == n.ServerID() || !n.detector.reachable(to) {
			continue
		}
		ask, cancel := context.WithTimeout(ctx, askStatusWithin)
		raw, err := n.transport.Call(ask, to, methodBytes, []byte(id.String()))
		cancel()
		if d := newDecoder(raw); err == nil {
			if bytes := d.Uvarint(); d.End() == nil {
				return int64(min(bytes, math.MaxInt64))
			}
		}
	}
	return 0
}

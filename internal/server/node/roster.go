package node

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
)

// drainEvery is how often a drained node hands over what it leads: an election may have made it a
// leader again.
const drainEvery = 2 * time.Second

// errNoConfig is the error for a membership change before the configuration is open.
var errNoConfig = errors.New("the configuration is not open yet")

// holds counts the replicas of stores that this node has, and those that are on their way to it.
func (n *Node) holds() (replicas, copying int) {
	if m := n.opening.Load(); m != nil {
		return m.Replicas()
	}
	return 0, 0
}

// patrol returns the time of this node's least recent replica verification, and how often it verifies each
// replica.
func (n *Node) patrol() (oldest time.Time, every time.Duration) {
	var stats stores.PatrolStats
	if m := n.opening.Load(); m != nil {
		stats = m.Patrol.Stats()
	}
	return stats.Oldest, stats.Every
}

// refresh brings this node's copy of the configuration, and so the placement of replicas, up to date.
func (n *Node) refresh(ctx context.Context) error {
	config := n.config.Load()
	if config == nil {
		return errNoConfig
	}
	if err := config.Catchup(ctx, api.ReadOptions{}); err != nil {
		return err
	}
	return nil
}

// rosterChanged is called with the roster at each change of the configuration.
func (n *Node) rosterChanged(r configsvc.Roster) {
	n.directory.SetRoster(r)
	n.markUpgraded()
	if n.epoch.Swap(r.Epoch) != r.Epoch {
		n.raft.LookAtMembers()
	}
}

// mayLead reports whether the node is up, not drained, and has room.
func (n *Node) mayLead(serverID string) bool {
	short, up := n.directory.Disk(serverID)
	return up && short == nil && !n.directory.IsDrained(serverID)
}

// fit reports whether this node is to lead stores: it is not drained, and has room.
func (n *Node) fit() bool {
	m := n.opening.Load()
	return m != nil && !m.DataDisk.Full() && !n.directory.IsDrained(n.identity.ServerID())
}

// will returns how eager this node is to lead a store that wakes.
func (n *Node) will(store string) raftnode.Will {
	switch {
	case !n.fit():
		return raftnode.Shy
	case n.overview.Homes.Of(store) == n.cfg.Name:
		return raftnode.Eager
	}
	return raftnode.Willing
}

// isShort reports whether the node's data disk is below its reserve.
func (n *Node) isShort(serverID string) bool {
	if serverID == n.identity.ServerID() {
		return n.stores.DataDisk.Full()
	}
	short, _ := n.directory.Disk(serverID)
	return short != nil
}

// retire leaves the requests of this node's clients to other nodes, since its disk was removed from the
// cluster. Its NATS server keeps running, so clients notice nothing until the node is stopped.
func (n *Node) retire(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverTime)
	defer cancel()
	if err := n.bus.StopServing(ctx); err != nil && ctx.Err() == nil {
		n.cfg.Logger.Warn("requests to a node that has left the cluster are not all answered", "error", err)
	}
}

// drain hands over this node's leaderships while the node is drained or short of disk space. It also gives up
// the leadership of stores that are stalled by other nodes' full disks. It ends when the node stops, or is
// removed from the cluster.
func (n *Node) drain(ctx context.Context) {
	tick := time.NewTicker(drainEvery)
	defer tick.Stop()
	stalls := raftnode.Stalls{Node: n.raft}
	for {
		select {
		case <-tick.C:
			stalls.Check()
		case <-n.stores.DataDisk.Pressed():
		case <-ctx.Done():
			return
		}
		if n.directory.IsGone(n.identity.ServerID()) {
			n.retire(ctx)
			return
		}
		if !n.fit() {
			over, cancel := context.WithTimeout(ctx, handOverTime)
			n.stores.HandOver(over, n.mayLead)
			cancel()
		}
	}
}

// markUpgraded keeps the previous release from starting on this disk once the cluster's upgrade is finished.
func (n *Node) markUpgraded() {
	if !n.directory.IsUpgraded() {
		return
	}
	if err := n.identity.MarkUpgraded(); err != nil {
		n.cfg.Logger.Error("the end of the upgrade cannot be recorded in the data directory", "error", err)
	}
}

package node

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/internal/server/overview"
	"github.com/quorate/quorate/stores/replica"
)

// shortDisk returns what this node reports to other nodes about its data disk.
func (n *Node) shortDisk() (short *cluster.ShortDisk, noRoom string, used float64) {
	var space *replica.Space
	var why map[string]string
	if m := n.opening.Load(); m != nil {
		space, why = m.DataDisk, m.NoRoom()
	} else { // no store is open yet, but a new node may already be assigned replicas
		space = replica.NewSpace(n.measureDisk, n.cfg.DiskReserve, func() int64 { return 0 })
	}
	if d := space.Now(); d.Short() {
		short = &cluster.ShortDisk{Free: d.Free, Reserve: d.Reserve}
	}
	if len(why) > 0 {
		first := slices.Sorted(maps.Keys(why))[0]
		noRoom = fmt.Sprintf("store %s: %s", first, why[first])
	}
	return short, noRoom, space.Used()
}

func (n *Node) measureDisk() (free, total uint64) {
	if n.cfg.Space != nil {
		return n.cfg.Space()
	}
	return disk.Space(n.cfg.Data)
}

// refusedStores names some of the stores whose replicas have no room on this node. The choice is random,
// so those that cannot go elsewhere do not hide the others.
func (n *Node) refusedStores() []string {
	names := slices.Collect(maps.Keys(n.stores.NoRoom()))
	return names[:min(len(names), overview.MostRefused)]
}

// diskOf returns what another node last reported about its data disk.
func (n *Node) diskOf(serverID string) replica.Disk {
	short, up := n.directory.Disk(serverID)
	d := replica.Disk{Up: up}
	if short != nil {
		d.Free, d.Reserve = short.Free, short.Reserve
	}
	return d
}

const (
	askDisk    = "disk" // the request that makes a node measure its disk again
	diskWithin = 500 * time.Millisecond
)

// exchangeDisks makes this node report at once when its disk is short of space, and lets nodes ask one
// another for a fresh measurement of their disks.
func (n *Node) exchangeDisks() error {
	n.stores.DataDisk.OnShort(n.directory.Announce)
	n.stores.DataDisk.AskOthersWith(n.measuredDiskOf)
	return n.bus.OnQuestion(askDisk, func(context.Context, []byte) (any, error) {
		d := n.stores.DataDisk.Measure()
		return cluster.ShortDisk{Free: d.Free, Reserve: d.Reserve}, nil
	})
}

// measuredDiskOf is like diskOf, but if the node was short of space, it asks the node for a new measurement.
func (n *Node) measuredDiskOf(serverID string) replica.Disk {
	d := n.diskOf(serverID)
	if !d.Up || !d.Short() {
		return d
	}
	ctx, cancel := context.WithTimeout(context.Background(), diskWithin)
	defer cancel()
	var now cluster.ShortDisk
	if raw, err := n.bus.Ask(ctx, serverID, askDisk, nil); err == nil && json.Unmarshal(raw, &now) == nil {
		d.Free, d.Reserve = now.Free, now.Reserve
	}
	return d
}

package cluster

import "github.com/quorate/quorate/configsvc"

// ShortDisk is what a node says of its data disk while that is below its reserve, in bytes. Nodes
// that are older than this do not say it.
type ShortDisk struct {
	Free    uint64 `json:"free"`
	Reserve uint64 `json:"reserve"`
}

// Disk returns what the server last said of its data disk, nil unless it is short, and whether the
// server is up.
func (d *Directory) Disk(serverID string) (short *ShortDisk, up bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := d.seen[serverID]
	return s.hello.Short, s.up
}

func (h *Hello) diskUse() configsvc.DiskUse {
	return configsvc.DiskUse{Percent: h.Used, BelowReserve: h.Short != nil, Refuses: h.NoRoom != ""}
}

// DiskUse returns what the server's last hello has said of its data disk. That may be this node's.
func (d *Directory) DiskUse(serverID string) configsvc.DiskUse {
	if serverID == d.cfg.ServerID {
		return *d.sent.Load()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	h := d.seen[serverID].hello
	return h.diskUse()
}

// OutOfRoom reports whether no majority of the voters is up and has room. It judges this node by its
// last hello too, since that is all that a leader knows of it.
func (d *Directory) OutOfRoom(voters []string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	room := 0
	for _, id := range voters {
		if s := d.seen[id]; s.up && s.hello.Short == nil || id == d.cfg.ServerID && !d.sent.Load().BelowReserve {
			room++
		}
	}
	return room <= len(voters)/2
}

package cluster

import "github.com/quorate/quorate/configsvc"

// ShortDisk is what a node reports about its data disk while the disk is below its reserve, in bytes.
type ShortDisk struct {
	Free    uint64 `json:"free"`
	Reserve uint64 `json:"reserve"`
}

// Disk returns the server's last report of its data disk (nil unless the disk is short of space), and whether
// the server is up.
func (d *Directory) Disk(serverID string) (short *ShortDisk, up bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := d.seen[serverID]
	return s.hello.Short, s.up
}

func (h *Hello) diskUse() configsvc.DiskUse {
	return configsvc.DiskUse{Percent: h.Used, BelowReserve: h.Short != nil, Refuses: h.NoRoom != ""}
}

// DiskUse returns the use of the server's data disk, from its last hello. The server may be this node.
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

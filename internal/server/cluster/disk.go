package cluster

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

// OutOfRoom reports whether no majority of the voters is up and has room. It judges this node by its
// last hello too, since that is all that a leader knows of it.
func (d *Directory) OutOfRoom(voters []string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	room := 0
	for _, id := range voters {
		if s := d.seen[id]; s.up && s.hello.Short == nil || id == d.cfg.ServerID && !d.short.Load() {
			room++
		}
	}
	return room <= len(voters)/2
}

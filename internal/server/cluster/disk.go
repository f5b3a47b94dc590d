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

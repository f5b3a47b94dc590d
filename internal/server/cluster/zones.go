package cluster

import "github.com/quorate/quorate/raftnode"

// NoZone is the Config.Zone of a node that is to leave its zone. No zone has this name.
const NoZone = "-"

func (h *Hello) setZone(configured string) {
	h.NoZone = configured == NoZone
	if !h.NoZone {
		h.Zone = configured
	}
}

func (h Hello) namesZone() bool { return h.Zone != "" || h.NoZone }

// zoneOr returns the zone of a node that was in the recorded one. One that names none stays there: a
// forgotten flag moves no machine, and replicas must not gather in a zone because of it.
func (h Hello) zoneOr(recorded string) string {
	if h.namesZone() {
		return h.Zone
	}
	return recorded
}

// Zone returns the node's zone, and whether the node has named it. If not, it is the roster's.
func (d *Directory) Zone(serverID string) (zone string, named bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.zoneLocked(serverID)
}

func (d *Directory) zoneLocked(serverID string) (zone string, named bool) {
	h := d.seen[serverID].hello
	if serverID == d.cfg.ServerID {
		h.setZone(d.cfg.Zone)
	}
	recorded := ""
	if n := d.roster.Find(raftnode.ServerName(serverID)); n != nil {
		recorded = n.Zone
	}
	return h.zoneOr(recorded), h.namesZone()
}

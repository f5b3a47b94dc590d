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

// zoneOr returns the zone that the hello names, or else the recorded zone. A forgotten flag does not move a
// machine, and must not cause replicas to gather in one zone.
func (h Hello) zoneOr(recorded string) string {
	if h.namesZone() {
		return h.Zone
	}
	return recorded
}

// Zone returns the node's zone, and whether the node itself has reported it. If not, the zone comes from the
// roster.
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

package cluster

import (
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

func epochOf(h Hello) uint64 {
	if h.Roster == nil {
		return 0
	}
	return h.Roster.Epoch
}

// SetRoster passes in the roster from this node's configuration.
func (d *Directory) SetRoster(r configsvc.Roster) {
	d.mu.Lock()
	d.configured = true
	news := d.adoptLocked(r)
	d.mu.Unlock()
	if news {
		d.look()
		d.Look()
	}
}

// adoptLocked keeps the newer of two rosters. Nodes send theirs in hellos, so that a removed node, whose own
// configuration has stopped advancing, still learns of its removal.
func (d *Directory) adoptLocked(r configsvc.Roster) (news bool) {
	if r.Epoch <= d.roster.Epoch {
		return false
	}
	d.roster = r
	return true
}

func (d *Directory) membersLocked() []string {
	if d.roster.Epoch == 0 {
		return d.disk.Plan.Members
	}
	return d.roster.ServerIDs()
}

// Founders returns the server ids of the nodes that formed the cluster.
func (d *Directory) Founders() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.disk.Plan.Members)
}

// FormedAt returns the level at which the cluster was formed; see Plan.Level.
func (d *Directory) FormedAt() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.disk.Plan.Level
}

// IsGone reports whether the disk with the server id has left the cluster forever.
func (d *Directory) IsGone(serverID string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Contains(d.roster.Gone, serverID)
}

// IsDrained reports whether the node with the server id is drained, and so must lead no store.
func (d *Directory) IsDrained(serverID string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stateLocked(serverID) != ""
}

// Holds returns how many replicas of stores the node last reported, including those being copied to it, and
// whether it is up.
func (d *Directory) Holds(serverID string) (replicas int, up bool) {
	if serverID == d.cfg.ServerID {
		h := d.hello()
		return h.Replicas + h.Copying, true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	s := d.seen[serverID]
	return s.hello.Replicas + s.hello.Copying, s.up
}

func (d *Directory) stateLocked(serverID string) string {
	i := slices.IndexFunc(d.roster.Nodes, func(n configsvc.RosterNode) bool { return n.ServerID == serverID })
	switch {
	case i < 0:
		return ""
	case d.roster.Nodes[i].Leaving:
		return api.NodeLeaving
	case d.roster.Nodes[i].Drained:
		return api.NodeDrained
	}
	return ""
}

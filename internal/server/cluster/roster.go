package cluster

import (
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// Level says what this program can do that nodes of a cluster must all be able to do before any may
// use it. A roster tells the level that holds: nodes that cannot reach it are not let in, and an
// older build does not start on its data.
//
//	0   as 0.1.0: members never change
//	1   rosters, replicas on some nodes, learners
//	2   readers
const Level = configsvc.ReadersLevel

// usualLevel is as far as a cluster is raised that has no readers: 0.2.0 can still read its data.
const usualLevel = 1

// levelCommands is the highest kind of command in a store's log that every node of a level can
// apply.
var levelCommands = [Level + 1]int{0, 7, 8}

func epochOf(h Hello) uint64 {
	if h.Roster == nil {
		return 0
	}
	return h.Roster.Epoch
}

// SetRoster says who is in the cluster, as the configuration of this node has it.
func (d *Directory) SetRoster(r configsvc.Roster) {
	d.mu.Lock()
	news := d.adoptLocked(r)
	if r.Epoch > 0 && r.Epoch == d.roster.Epoch { // Compat 0.3.0: one that it has passed on lacks the zones
		d.roster = r
	}
	d.mu.Unlock()
	if news {
		d.look()
		d.Look()
	}
}

// adoptLocked keeps the newer of two rosters. Nodes tell each other theirs, so that one whose own
// configuration does not go on any more, since it was taken out, hears of it.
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

// IsGone reports whether the disk with the server id has left the cluster forever.
func (d *Directory) IsGone(serverID string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Contains(d.roster.Gone, serverID)
}

// IsDrained reports whether the node with the server id is to lead nothing.
func (d *Directory) IsDrained(serverID string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stateLocked(serverID) != ""
}

// Holds returns how many replicas of stores the node last said it has, those on their way to it
// included, and whether it is up.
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

package configsvc

import (
	"cmp"
	"math"
	"slices"

	"github.com/quorate/quorate/api"
)

// DiskUse is what a node has last reported of its data disk.
type DiskUse struct {
	Percent      float64 // in use; 0: not known
	BelowReserve bool
	Refuses      bool // a replica that is assigned to the node does not fit
}

// shortage says how short of space a node is. Placement prefers the lower one.
type shortage int

const (
	hasRoom shortage = iota
	tight            // the replicas that the node has still take appends
	full             // they do not
)

// shortage is the one definition of "short of space". nearlyFull is in per cent.
func (d DiskUse) shortage(nearlyFull float64) shortage {
	switch {
	case d.BelowReserve:
		return full
	case d.Refuses, d.Percent >= nearlyFull:
		return tight
	}
	return hasRoom
}

// condition is what placement knows of a node beyond the roster.
type condition struct {
	down  bool
	short shortage
}

// conditions returns those of the roster's nodes, by name. They come from the hellos, which reach every
// node, so a new leader of the config store has them at once. A node that it has never heard is down.
func (s *Service) conditions(r *Roster) map[string]condition {
	all := make(map[string]condition, len(r.Nodes))
	nearlyFull := cmp.Or(r.Settings.Thresholds[api.AlertDisk], s.cfg.NearlyFull)
	if s.cfg.Disk != nil && slices.ContainsFunc(r.Nodes, func(n RosterNode) bool { return s.withholdsUse(n.ServerID) }) {
		nearlyFull = math.Inf(1)
	}
	for _, n := range r.Nodes {
		var c condition
		if s.cfg.Holds != nil {
			_, up := s.cfg.Holds(n.ServerID)
			c.down = !up
		}
		if s.cfg.Disk != nil {
			c.short = s.cfg.Disk(n.ServerID).shortage(nearlyFull)
		}
		all[n.Name] = c
	}
	return all
}

// withholdsUse reports whether a node is up and does not say how full its disk is. The percentages of the
// others then do not count, or it would seem to have more room than all of them.
//
// Compat 0.4.0.
func (s *Service) withholdsUse(serverID string) bool {
	if s.cfg.Holds == nil {
		return false
	}
	_, up := s.cfg.Holds(serverID)
	return up && s.cfg.Disk(serverID).Percent == 0
}

// withRoom returns the roster's nodes that are not short of space.
func (s *Service) withRoom(r *Roster) nodeSet {
	nodes := s.conditions(r)
	return r.setWhere(func(n *RosterNode) bool { return nodes[n.Name].short == hasRoom })
}

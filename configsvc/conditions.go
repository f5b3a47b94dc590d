package configsvc

import (
	"cmp"
	"math"
	"slices"

	"github.com/quorate/quorate/api"
)

// DiskUse is what a node has last reported of its data disk.
type DiskUse struct {
	Percent      float64 // percentage in use; 0 if unknown
	BelowReserve bool
	Refuses      bool // a replica that is assigned to the node does not fit
}

// shortage is how short of space a node is. Placement prefers lower values.
type shortage int

const (
	hasRoom shortage = iota
	tight            // the node's existing replicas still accept appends
	full             // the node's replicas refuse appends
)

// shortage classifies the disk's use; it is the only definition of "short of space". nearlyFull is a
// percentage.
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

// conditions returns the conditions of the roster's nodes, by name. They come from the status messages
// (hellos) that each node sends to all others, so a new leader of the config store has them at once. A node
// from which none has arrived counts as down.
func (s *Service) conditions(r *Roster) map[string]condition {
	all := make(map[string]condition, len(r.Nodes))
	nearlyFull := cmp.Or(r.Settings.Thresholds[api.AlertDisk], s.cfg.NearlyFull)
	if s.cfg.Disk != nil &&
		slices.ContainsFunc(r.Nodes, func(n RosterNode) bool { return s.withholdsUse(n.ServerID) }) {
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

// withholdsUse reports whether a node is up but does not report how full its disk is. The percentages of
// the other nodes are then ignored, or that node would seem to have more room than all of them.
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

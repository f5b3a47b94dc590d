package api

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/base/english"
)

var zoneName = regexp.MustCompile(`^[a-z0-9][a-z0-9._/-]{0,62}$`)

// CheckZoneName returns nil when name may name a zone.
func CheckZoneName(name string) *Error {
	if !zoneName.MatchString(name) {
		return ErrBadName.With("zone name %.80q: needs 1 to 63 of a-z 0-9 . "+
			"_ / -, and begins with a letter or a digit, as in eu-west-1a", name)
	}
	return nil
}

// ZoneMissingText explains to people what ZoneMissing means, and what to do.
func (n NodeInfo) ZoneMissingText() string {
	return fmt.Sprintf("it was started without --zone, and still counts as part of zone %s. "+
		"Restart it with --zone %[1]s; from 0.5.0, --zone=- takes it out of that zone", n.Zone)
}

// ZoneRisk is a zone whose loss would leave stores without a majority.
type ZoneRisk struct {
	Zone   string   `json:"zone"`             // the zone's name
	Config bool     `json:"config,omitempty"` // true if the zone has at least half of the nodes that vote
	Stores int      `json:"stores,omitempty"` // the number of stores that its loss would stop
	First  []string `json:"first,omitempty"`  // names of up to ten of the affected stores
}

// Text describes the risk for people.
func (r ZoneRisk) Text() string {
	var stops []string
	if r.Stores > 0 {
		names := strings.Join(r.First, ", ")
		if r.Stores > len(r.First) {
			names += ", …"
		}
		stops = append(stops, fmt.Sprintf("%s (%s)", english.Count(r.Stores, "store"), names))
	}
	if r.Config {
		stops = append(stops, "all changes of the configuration")
	}
	return fmt.Sprintf("the loss of zone %s would stop %s", r.Zone, strings.Join(stops, " and "))
}

// ReplicaMove is a planned move of a store's replicas to other nodes.
type ReplicaMove struct {
	Store string   `json:"store"`           // the store's name
	On    []string `json:"on"`              // the nodes that have its replicas
	From  []string `json:"from"`            // the nodes in On that lose their replica
	To    []string `json:"to"`              // the nodes that each get a replica, as many as in From
	Zones bool     `json:"zones,omitempty"` // the reason: true if a zone has too many replicas, false if a node has
}

// Spreading reports the cluster's progress in spreading replicas over its nodes and zones.
type Spreading struct {
	Left   int            `json:"left"`              // the replicas that have yet to move, or are on their way
	Moved  int            `json:"moved,omitempty"`   // replicas moved since the moves last began or resumed
	LeftMS int64          `json:"left_ms,omitempty"` // the estimated time left, in milliseconds; 0 if unknown
	ToCome map[string]int `json:"to_come,omitempty"` // by node: replicas whose move to it has not begun
	Reason string         `json:"reason,omitempty"`  // why no further move begins; empty if nothing prevents it
}

// Text describes the progress for people.
func (s *Spreading) Text() string {
	left := english.Count(s.Left, "replica") + " to move"
	switch {
	case s.Reason != "":
		return left + "; " + s.Reason
	case s.LeftMS > 0:
		return fmt.Sprintf("%s, %d moved, about %v left",
			left, s.Moved, (time.Duration(s.LeftMS)*time.Millisecond + time.Second).Truncate(time.Second))
	}
	return left
}

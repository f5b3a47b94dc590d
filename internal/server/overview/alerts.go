package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// Thresholds are the default values at which alerts are raised. The cluster's settings override them.
var Thresholds = map[string]float64{
	api.AlertNodeLost:        600, // seconds without a sign of life
	api.AlertNoLeader:        30,  // seconds
	api.AlertDamaged:         30,  // seconds; repair takes less
	api.AlertUnderReplicated: 600, // seconds
	api.AlertZone:            600, // seconds
	api.AlertZoneMissing:     30,  // seconds
	api.AlertDisk:            90,  // per cent in use
	// Times a node's fair share of leaderships, and at least concentrationLeast above it.
	api.AlertConcentration: 1.5,
	api.AlertMigration:     4,          // leaders of one store in ten minutes
	api.AlertBehind:        60,         // seconds
	api.AlertVersions:      86400,      // seconds
	api.AlertFull:          5,          // seconds
	api.AlertDiffering:     30,         // seconds
	api.AlertTrouble:       30,         // seconds
	api.AlertHub:           60,         // seconds
	api.AlertBackup:        1.5,        // times the interval in which backups are expected
	api.AlertErasure:       3600,       // seconds
	api.AlertFollower:      300,        // seconds without a report
	api.AlertVerification:  1.5,        // times the interval at which replicas are verified
	api.AlertClocks:        10,         // seconds that a clock is off
	api.AlertCertificate:   14 * 86400, // seconds until expiry
}

const (
	concentrationLeast = 5
	concentrationFor   = 10 * time.Minute
	migrationWithin    = 10 * time.Minute
	// sureAfter is how long a problem must be observed before its own, earlier start time is trusted. A node
	// that was paused considers the others silent until their next hellos arrive.
	sureAfter = 10 * time.Second
)

// alarms remembers the raised alerts, and since when each condition has held. It is copied to all nodes with
// the leadership table, so the next node that watches the cluster has it.
type alarms struct {
	Since  map[string]time.Time `json:"since"`  // by a condition's key
	Raised []api.Alert          `json:"raised"` // the worst first
	// Version grows with each change that is published. Term is the config store's term under the last
	// watcher.
	Version uint64 `json:"version,omitempty"`
	Term    uint64 `json:"term,omitempty"`
}

func (a *alarms) newer(other *alarms) bool {
	return cmp.Or(cmp.Compare(a.Term, other.Term), cmp.Compare(a.Version, other.Version)) > 0
}

// look updates the alarms from the current problems, and returns the alerts that this raises and clears. A
// problem that a node reported about itself stays while that node is silent.
func (a *alarms) look(s *Situation) (raised, cleared []api.Alert) {
	since := make(map[string]time.Time)
	var all []api.Alert
	s.Leaders = a.backdate(s.Leaders)
	for _, p := range s.Problems() {
		key := p.Kind + " " + p.Subject
		began, known := a.Since[key]
		if !known {
			began = s.Now
		}
		since[key] = began
		if !p.Since.IsZero() && (p.exact || s.Now.Sub(began) >= sureAfter && p.Since.Before(began)) {
			began = p.Since
		}
		// A node that has just started does not know when a problem began, so use the time of the existing
		// alert.
		if i := slices.IndexFunc(a.Raised, func(x api.Alert) bool { return sameThing(x, p.Alert) }); i >= 0 &&
			!p.exact && a.Raised[i].Since.Before(began) {
			began = a.Raised[i].Since
		}
		if s.Now.Sub(began) < p.lasts {
			continue
		}
		alert := p.Alert
		alert.Text, alert.Threshold, alert.Since = strings.TrimSpace(p.Text+" "+p.Run), s.Limits[p.Kind], began.UTC()
		if alert.Value == 0 {
			alert.Value = float64(len(p.Stores))
			if alert.Value == 0 {
				alert.Value = s.Now.Sub(began).Round(time.Second).Seconds()
			}
		}
		if alert.Subject == "" {
			alert.Subject = subjectOf(p.Stores, p.unnamed)
		}
		alert.Stores = p.Stores[:min(len(p.Stores), NamedStores)]
		all = append(all, alert)
	}
	for key, began := range a.Since {
		if kind, subject, _ := strings.Cut(key, " "); s.silent(kind, subject) {
			since[key] = began
		}
	}
	for _, old := range a.Raised {
		there := func(x api.Alert) bool { return sameThing(x, old) }
		switch {
		case slices.ContainsFunc(all, there):
		case s.silent(old.Kind, old.Subject):
			all = append(all, old)
		default:
			cleared = append(cleared, old)
		}
	}
	raised = (&alarms{Raised: all}).without(a.Raised)
	slices.SortStableFunc(all, func(x, y api.Alert) int {
		return cmp.Or(cmp.Compare(slices.Index(api.AlertKinds, x.Kind), slices.Index(api.AlertKinds, y.Kind)),
			cmp.Compare(x.Subject, y.Subject))
	})
	a.Since, a.Raised = since, all
	return raised, cleared
}

// backdate sets Since of each store that the no-leader alert names to the time of that alert. A node that has
// just started would otherwise count from its own start.
func (a *alarms) backdate(leaders []api.StoreLeader) []api.StoreLeader {
	i := slices.IndexFunc(a.Raised, func(x api.Alert) bool { return x.Kind == api.AlertNoLeader })
	if i < 0 {
		return leaders
	}
	leaders = slices.Clone(leaders)
	for j := range leaders {
		if l := &leaders[j]; l.Leader == "" && l.Since.After(a.Raised[i].Since) &&
			slices.Contains(a.Raised[i].Stores, l.Store) {
			l.Since = a.Raised[i].Since
		}
	}
	return leaders
}

// add merges in another node's alerts, and the times since which it has seen each problem.
func (a *alarms) add(other *alarms) {
	since := make(map[string]time.Time)
	maps.Copy(since, a.Since)
	for key, began := range other.Since {
		if own, known := since[key]; !known || began.Before(own) {
			since[key] = began
		}
	}
	a.Since, a.Raised = since, slices.Concat(a.Raised, other.without(a.Raised))
	a.Version++
}

// without returns the raised alerts that are not among others.
func (a *alarms) without(others []api.Alert) (left []api.Alert) {
	for _, x := range a.Raised {
		if !slices.ContainsFunc(others, func(y api.Alert) bool { return sameThing(x, y) }) {
			left = append(left, x)
		}
	}
	return left
}

// silent reports whether the problem is of a kind that the node reports about itself, and the node cannot be
// expected to have reported: it has sent no report since it came up, or is down only briefly, as during a
// restart.
func (s *Situation) silent(kind, node string) bool {
	_, reported := s.Facts[node]
	return !slices.Contains([]string{api.AlertNodeLost, api.AlertConcentration, api.AlertClocks}, kind) &&
		slices.ContainsFunc(s.Nodes, func(n api.NodeInfo) bool {
			return n.Name == node &&
				(n.Up && !reported || !n.Up && s.Now.Sub(n.Seen).Seconds() < s.Limits[api.AlertNodeLost])
		})
}

// aboutStores reports whether all affected stores share a single problem of this kind.
func aboutStores(kind string) bool {
	return slices.Contains([]string{
		api.AlertNoLeader, api.AlertUnderReplicated, api.AlertMigration, api.AlertVersions,
		api.AlertDiffering, api.AlertBackup, api.AlertErasure,
	}, kind)
}

func sameThing(a, b api.Alert) bool {
	return a.Kind == b.Kind && (a.Subject == b.Subject || aboutStores(a.Kind))
}

func subjectOf(stores []string, unnamed int) string {
	switch len(stores) {
	case 0:
		return "cluster"
	case 1:
		return stores[0]
	}
	return fmt.Sprintf("%d stores", len(stores)+unnamed)
}

package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/english"
)

// Situation is what a node knows. It is the only input from which problems are derived.
type Situation struct {
	Now      time.Time
	Self     string // the name of this node
	Nodes    []api.NodeInfo
	GivenUp  []string                 // the nodes whose disks a recovery has declared lost
	Facts    map[string]Facts         // by node, for those that have reported
	Clocks   map[string]time.Duration // by node: how far its clock is ahead of this node's
	Leaders  []api.StoreLeader        // awake stores; at least those without a leader or a majority
	Shortage Shortage
	OnlyHere bool // only stores with a replica on this node are covered
	Limits   map[string]float64
	Own      *Own        // what this node knows of itself; nil if the situation is the cluster's
	Watched  *Watched    // what only the watcher knows
	Raised   []api.Alert // the watcher's alerts
}

// Own holds the facts about a node that only the node itself reports.
type Own struct {
	Unready   string            // why the node is not ready, if the other facts do not explain it
	Warnings  []string          // problems that do not keep the node from serving
	Refusal   string            // why the leadership table is unavailable
	Closed    []string          // stores whose replicas are not open, and will be tried again
	Arriving  []string          // stores whose replicas are being copied to it
	Why       map[string]string // by store: why its replica is damaged or closed
	Exposed   bool              // any client that reaches it may do everything
	Strangers []api.NodeInfo    // nodes that are connected but not in the cluster
}

// Watched holds the facts that require observing all nodes and stores over time.
type Watched struct {
	Passing time.Duration  // see passes
	Moved   map[string]int // by store: changes of leader within migrationWithin, if any

	Backups    []api.BackupStatus
	BackupJobs []api.BackupJob
	Followers  []api.Follower
	OwedDrops  []UnackedErasure // by followers of patterns, which no store reports
	Risks      []api.ZoneRisk
}

// Problem is something that is wrong. It becomes an alert if it lasts long enough.
type Problem struct {
	api.Alert
	Details []Detail      // about its stores, if there is more to report than their names
	unnamed int           // the number of affected stores that Stores does not list
	lasts   time.Duration // how long it must last to become an alert
	exact   bool          // Since is reliable, regardless of when the problem was first seen
}

// Detail is one of the things that a problem is about.
type Detail struct {
	Name, Text string
	Since      time.Time
}

// Kinds of problems that a node reports only locally, and that never become alerts.
const (
	notReady  = "not_ready"
	misfit    = "misfit"
	unknown   = "leaders_unknown"
	notOpen   = "not_open"
	exposed   = "exposed"
	copying   = "copying"
	strangers = "strangers"
)

// ElectionTime is how long a store may be without a leader before it is a problem: leaderships that
// are handed over, or whose node has died, are without one for a moment.
const ElectionTime = 2 * time.Second

// Electing reports whether a store has lost its leader just now.
func Electing(l api.StoreLeader, now time.Time) bool {
	return l.Leader == "" && now.Sub(l.Since).Abs() < ElectionTime
}

// Problems is the one place that detects what is wrong. Replies, the command line, the dashboard, the log,
// metrics and alerts all use its result. It is a pure function.
func (s *Situation) Problems() (all []Problem) {
	add := func(kind, subject string, stores []string, text, run string) *Problem {
		lasts := time.Duration(s.Limits[kind] * float64(time.Second))
		all = append(all, Problem{
			Kind: kind, Subject: subject, Stores: stores, Text: text, Run: run, lasts: lasts,
		})
		return &all[len(all)-1]
	}
	measured := func(p *Problem, value float64) { p.Value, p.lasts = value, 0 }
	s.down(add)
	s.leaderless(add)
	s.reported(add, measured)
	if s.Own != nil {
		s.own(add)
	}
	if s.Watched != nil {
		s.watched(add, measured)
		s.backups(add, measured)
		s.backupJobs(add, measured)
		s.zones(add)
		s.unackedErasures(add)
		s.silentFollowers(add)
		s.patrols(add, measured)
	}
	for _, a := range s.Raised {
		if !slices.ContainsFunc(all, func(p Problem) bool { return sameThing(p.Alert, a) }) {
			all = append(all, Problem{Alert: a})
		}
	}
	return all
}

type adder = func(kind, subject string, stores []string, text, run string) *Problem

// Voters returns the nodes that are not readers.
func Voters(nodes []api.NodeInfo) []api.NodeInfo {
	return slices.DeleteFunc(slices.Clone(nodes), func(n api.NodeInfo) bool { return n.Reader })
}

func (s *Situation) votersUp() int {
	return len(slices.DeleteFunc(Voters(s.Nodes), func(n api.NodeInfo) bool { return !n.Up }))
}

// readerBehind is the lag above which a reader counts as far behind.
const readerBehind = 5 * time.Second

func (s *Situation) down(add adder) {
	for _, n := range s.Nodes {
		if n.Up {
			continue
		}
		text, run := "the node is down: start it again. Other nodes lead its stores meanwhile. "+
			"If its disk is lost, start it with an empty one, and then:", "quorate cluster replace "+n.Name
		switch {
		case slices.Contains(s.GivenUp, n.Name):
			text = "the cluster was recovered without this node's disk: start the node with an empty one, and then:"
		case n.Reader:
			text = "the reader is down or cut off: start it again, or check its network. No write waits for it. " +
				"If its disk is lost, start it with an empty one, and then:"
		case !isMajority(s.votersUp(), len(Voters(s.Nodes))):
			text, run = "this node and most others are down: start them again, in any order. Stores without a "+
				"majority of their replicas take no writes. If the disks are lost, "+
				"see docs/operations/recovering.md", ""
		}
		p := add(api.AlertNodeLost, n.Name, nil, text, run)
		p.Since, p.Details = n.Seen, []Detail{{n.Name, n.Note, n.Seen}}
	}
}

// Stranded counts the stores that are not awake and cannot wake, and names the first ones.
func (s *Situation) Stranded(named int) (first []string, count int) {
	if s.OnlyHere {
		return stranded(s.Shortage.Here, s.Leaders, named)
	}
	return stranded(s.Shortage.NoMajority, s.Leaders, named)
}

// lost returns the lost stores among those that the situation is about.
func (s *Situation) lost() []string {
	if !s.OnlyHere {
		return s.Shortage.Lost
	}
	return slices.DeleteFunc(slices.Clone(s.Shortage.Lost), func(name string) bool {
		return !includes(s.Shortage.Here, name)
	})
}

func (s *Situation) leaderless(add adder) {
	var names []string
	var details []Detail
	var since time.Time
	for _, l := range s.Leaders {
		if l.Leader == "" && !Electing(l, s.Now) {
			names, details = append(names, l.Store), append(details, Detail{Name: l.Store, Since: l.Since})
			if since.IsZero() || l.Since.Before(since) {
				since = l.Since
			}
		}
	}
	named := NamedStores
	if s.OnlyHere {
		named = mostStores
	}
	more, count := s.Stranded(named)
	for _, name := range more[:min(len(more), NamedStores)] {
		details = append(details, Detail{Name: name, Since: s.Shortage.Since})
	}
	if len(names)+count > 0 {
		text := "no writes are accepted there until a majority of the replicas is up and sound: " +
			"start the nodes that are down; if none is, see docs/operations/recovering.md"
		if lost := s.lost(); len(lost) >= len(names)+count {
			text = "too many of their replicas are lost for good: " + LostAdvice
		} else if len(lost) > 0 {
			text += ". Lost for good: " + Some(lost) + "; " + LostAdvice
		}
		p := add(api.AlertNoLeader, "", append(names, more...), text, "")
		p.Since, p.Details, p.exact = cmp.Or(since, s.Shortage.Since), details, count == 0
		p.Value, p.unnamed = float64(len(names)+count), count-len(more)
	}
}

// reported finds the problems that nodes report about themselves, and wrong clocks.
func (s *Situation) reported(add adder, measured func(*Problem, float64)) {
	up := upOf(s.Nodes)
	off := s.clocksOff()
	var differing []string
	for _, name := range slices.Sorted(maps.Keys(off)) {
		if d := off[name]; d.Abs().Seconds() >= s.Limits[api.AlertClocks] && d != 0 {
			is := map[bool]string{true: "ahead of", false: "behind"}[d > 0]
			measured(add(api.AlertClocks, name, nil, fmt.Sprintf("its clock is %s %s those of the others: "+
				"set it, and keep it synchronized. On that machine:", d.Abs().Round(time.Second), is), "timedatectl"),
				d.Abs().Seconds())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Facts)) {
		f := s.Facts[name]
		if name != s.Self && !up[name] { // the last report of a node that is down is outdated
			continue
		}
		if f.Trouble != "" {
			add(api.AlertTrouble, name, nil, f.Trouble, "")
		}
		if f.Full {
			add(api.AlertFull, name, nil, "its data disk is below its reserve. Stores refuse appends once most "+
				"of their disks are; deletes and truncations work while the reserve lasts. Enlarge it, or free space: "+
				"see docs/operations/failures.md#a-full-disk", "")
		}
		if damaged := slices.Concat(f.Damaged, f.DamagedAlone); len(damaged) > 0 {
			text, run := "replicas there are damaged, and not repaired yet. Other nodes serve them meanwhile. "+
				"To see what prevents the repair, run this on that machine:", "quorate health"
			if len(f.DamagedAlone) > 0 {
				text, run = "replicas there are damaged, and "+Some(f.DamagedAlone)+
					" cannot be repaired for lack of another one: "+
					"see docs/operations/verifying.md#if-no-replica-is-sound", ""
			}
			add(api.AlertDamaged, name, damaged, text, run).Details = s.reasons(damaged)
		}
		differing = append(differing, slices.DeleteFunc(slices.Clone(f.Differing), func(store string) bool {
			return includes(f.DamagedAlone, store)
		})...)
		if f.Hub != "" {
			add(api.AlertHub, name, nil, "it does not serve the hub's clients: "+f.Hub, "").Since = f.HubSince
		}
		if used := f.used(); f.Total > 0 && used >= s.Limits[api.AlertDisk] {
			measured(add(api.AlertDisk, name, nil, fmt.Sprintf("its data disk is %.0f %% full; "+
				"enlarge it, or free space: see docs/operations/failures.md#a-full-disk", used), ""), used)
		}
		if c, left := f.nextEnd(s.Now); left.Seconds() < s.Limits[api.AlertCertificate] {
			measured(add(api.AlertCertificate, name, nil,
				fmt.Sprintf("its certificate %s ends at %s, and is refused from then on: renew it, "+
					"see docs/tls.md",
					c.Name, c.Until.UTC().Format(time.DateTime)), ""), left.Seconds())
		}
	}
	slices.Sort(differing)
	if len(differing) > 0 {
		add(api.AlertDiffering, "", slices.Compact(differing), "no majority of their replicas agrees, "+
			"or none is sound: stop writing to them, and see docs/operations/verifying.md#replicas-that-differ", "")
	}
}

// own finds the problems that only this node reports about itself.
func (s *Situation) own(add adder) {
	o, f := s.Own, s.Facts[s.Self]
	closed := slices.Concat(f.Damaged, o.Closed)
	switch {
	case o.Unready != "":
		add(notReady, s.Self, nil, o.Unready, "")
	case f.Trouble != "": // the trouble is already reported as the reason why the node is not ready
	case slices.ContainsFunc(s.Leaders, func(l api.StoreLeader) bool {
		return l.Store == api.ConfigStore && l.Leader == ""
	}):
		add(notReady, s.Self, nil, "the config store has no leader: too few members are up", "")
	case len(closed) > 0:
		add(notReady, s.Self, nil, fmt.Sprintf("%s not open: that of store %s, %s",
			english.GroupedCount(len(closed), "replica"), closed[0], o.Why[closed[0]]), "")
	}
	for _, text := range o.Warnings {
		add(misfit, "", nil, text, "")
	}
	if o.Refusal != "" {
		add(unknown, "", nil, o.Refusal, "")
	}
	if len(o.Closed) > 0 {
		add(notOpen, s.Self, o.Closed,
			"other nodes answer for them meanwhile, and the node tries again by itself, about once a minute",
			"").Details = s.reasons(o.Closed)
	}
	if o.Exposed {
		add(exposed, s.Self, nil, "clients need no user. docs/operations/users.md explains how to create users "+
			"and require them. If this is intended, start the nodes with --insecure", "")
	}
	for _, n := range s.Nodes {
		if n.Copying > n.Lost {
			var stores []string
			if n.Name == s.Self {
				stores = slices.DeleteFunc(slices.Clone(o.Arriving), func(name string) bool {
					return includes(s.Shortage.Lost, name)
				})
			}
			p := add(copying, n.Name, stores, "nothing to do: other nodes serve them until they have arrived", "")
			p.Details = []Detail{{Name: n.Name, Text: english.GroupedCount(n.Copying-n.Lost, "replica")}}
		}
	}
	for _, n := range o.Strangers {
		add(strangers, n.Name, nil,
			"a new node waits to be let in. If it replaces a lost disk, use replace instead of add:",
			"quorate cluster add "+n.Name)
	}
}

func (s *Situation) reasons(stores []string) (all []Detail) {
	if s.Own != nil {
		for _, name := range stores {
			all = append(all, Detail{Name: name, Text: s.Own.Why[name]})
		}
	}
	return all
}

// watched finds the problems that only the watcher can detect.
func (s *Situation) watched(add adder, measured func(*Problem, float64)) {
	versions, leads := make(map[string]bool), make(map[string]int)
	for _, n := range s.Nodes {
		versions[n.Version] = true
		if behind := s.Facts[n.Name].Behind; n.Up && (len(behind) > 0 || n.LagMS > readerBehind.Milliseconds()) {
			add(api.AlertBehind, n.Name, behind,
				"replicas there are far behind their leaders: check its disk and network", "")
		} else if owed := s.owed(n.Name); n.Up && len(owed) > 0 {
			add(api.AlertBehind, n.Name, owed,
				"stores that slept while it was down are still catching up there: stop no other node until this ends",
				"")
		}
	}
	delete(versions, "")
	if len(versions) > 1 {
		add(api.AlertVersions, "", nil, fmt.Sprintf("nodes run %s; upgrade the remaining nodes",
			strings.Join(slices.Sorted(maps.Keys(versions)), " and ")), "")
	}
	var moving []string
	counted := 0
	for _, l := range s.Leaders {
		if !passes(l, s.Watched.Passing, s.Now) {
			leads[l.Leader]++
			counted++
		}
	}
	for store, leaders := range s.Watched.Moved { // including stores that have fallen asleep since
		if float64(leaders) >= s.Limits[api.AlertMigration] {
			moving = append(moving, store)
		}
	}
	slices.Sort(moving)
	if under := s.Shortage.Under; len(under) > 0 {
		add(api.AlertUnderReplicated, "", under, "they tolerate fewer failures than they should: "+
			"start or replace the nodes that are down, and wait for replicas that are being copied", "")
	}
	if len(moving) > 0 {
		measured(add(api.AlertMigration, "", moving,
			"leadership keeps moving: look for a node that is slow, restarts, or has a bad network", ""), 0)
	}
	share := float64(counted) / float64(max(s.votersUp(), 1))
	for _, n := range s.Nodes {
		if more := float64(leads[n.Name]); s.votersUp() > 1 && more >= s.Limits[api.AlertConcentration]*share &&
			more >= share+concentrationLeast {
			p := add(api.AlertConcentration, n.Name, nil,
				fmt.Sprintf("it leads %d of %d stores. To see what would move, and what prevents it:",
					leads[n.Name], counted), "quorate cluster balance --plan")
			p.Value, p.lasts = more/share, concentrationFor
		}
	}
}

// owed returns some of the stores in which, according to another node, the given node has yet to catch up.
func (s *Situation) owed(node string) []string {
	for _, n := range s.Nodes {
		if owed := s.Facts[n.Name].Owed[node]; n.Up && len(owed) > 0 {
			return slices.Sorted(slices.Values(owed))
		}
	}
	return nil
}

// zones finds the zones whose loss would stop stores. A cluster in a single zone is not meant to
// survive that. It also finds the nodes that were started without their zones.
func (s *Situation) zones(add adder) {
	for _, n := range s.Nodes {
		if n.Up && n.ZoneMissing {
			add(api.AlertZoneMissing, n.Name, nil, n.ZoneMissingText(), "")
		}
	}
	for _, risk := range s.Watched.Risks {
		if slices.ContainsFunc(Voters(s.Nodes), func(n api.NodeInfo) bool { return n.Zone != risk.Zone }) {
			text := risk.Text() + ". Each zone must have fewer than half of the nodes, and of each store's replicas; " +
				"docs/operations/zones.md lists the causes. To see what moving replicas can change:"
			add(api.AlertZone, "zone "+risk.Zone, nil, text,
				"quorate cluster balance --plan").Value = float64(risk.Stores)
		}
	}
}

// clocksOff returns how far each node's clock is ahead of the median. With two clocks there is no way to know
// which is right, so one of them is blamed arbitrarily.
func (s *Situation) clocksOff() map[string]time.Duration {
	if len(s.Clocks) == 0 {
		return nil
	}
	all := maps.Clone(s.Clocks)
	all[s.Self] = 0
	median := slices.Sorted(maps.Values(all))[len(all)/2]
	for name := range all {
		all[name] -= median
	}
	return all
}

// nextEnd returns the certificate that expires first, and how long it remains valid.
func (f *Facts) nextEnd(now time.Time) (first Certificate, left time.Duration) {
	left = 1<<63 - 1
	for _, c := range f.Certificates {
		if d := c.Until.Sub(now); d < left {
			first, left = c, d
		}
	}
	return first, left
}

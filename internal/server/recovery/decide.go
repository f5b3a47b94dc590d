package recovery

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
)

// Decision describes how a cluster continues.
type Decision struct {
	Left     []string         // server ids of the disks that are left, sorted
	Lost     []string         // server ids of the disks that were named as lost
	Recovery cluster.Recovery // what every remaining disk records
	Changes  []Change         // config first
	Kept     int              // stores that have their majority, and stay as they are
	Gone     []string         // names of the stores that no disk has, or can open
	Damaged  []string         // stores that continue with a damaged replica
	Newer    []string         // stores for which an excluded, damaged replica may have newer entries
	Partial  []string         // stores that continue with a replica that was still being copied
	Forked   []string         // stores for which a moved replica with diverging events is excluded
	WentBack []string         // stores in bringBack that were already reset to their old replica
	Position uint64           // the last position in the config replica with which the cluster continues
	Unlisted []Unlisted       // replicas of stores that were created after Position
	Done     bool             // this disk has already carried out its part; set by Disk.Decide
}

// Unlisted is a replica of a store that the cluster forgets, because no usable replica of config has its record.
type Unlisted struct {
	Group wal.GroupID
	On    string // the disk
}

// Change gives a store that has lost its majority its new members.
type Change struct {
	Name     string
	Group    wal.GroupID
	On       string           // the disk whose log gets the membership entry, or empty if none needs one
	Entry    raftnode.EntryID // the index and term of that entry
	Voters   []string
	Learners []string
	Unmark   bool     // reopen the replica although it is marked as damaged, since it has entries that no other has
	Rebuild  bool     // the replica's state is damaged, and is rebuilt from its log
	From     *Moved   // the moved replica that comes back, or nil
	SetAside []string // disks whose replicas are left out
}

// ErrNothingLost means that there is nothing to recover from.
var ErrNothingLost = errors.New("nothing is lost")

var configGroup = wal.GroupID{Store: 0, Incarnation: 1}

// Decide is a pure function of the surveys of all disks that are left, in any order, and of the
// names or server ids of the lost ones. A decision without changes means that the cluster was
// recovered already. The stores in bringBack continue with a replica that has moved away, whatever else
// is left of them.
func Decide(surveys []*Survey, lost []string, bringBack ...string) (*Decision, error) {
	d := &decider{bringBack: bringBack, surveys: map[string]*Survey{}, gone: map[string]bool{}}
	for _, s := range surveys {
		if err := d.add(s); err != nil {
			return nil, err
		}
	}
	d.Left = slices.Sorted(maps.Keys(d.surveys))
	if err := d.earlier(); err != nil {
		return nil, err
	}
	if err := d.name(lost); err != nil {
		return nil, err
	}
	for _, id := range d.Left { // a disk that missed a recovery may have store ids that were reused since
		if d.surveys[id].Plan.Recovery.Count < d.known.Count && d.known.NextID > 0 {
			d.unlist(id, d.known.NextID-1)
		}
	}
	config, from := d.judge(Store{
		Name: api.ConfigStore, Group: configGroup, Members: d.surveys[d.Left[0]].Plan.Members,
	})
	if from == nil {
		return nil, fmt.Errorf("no disk that is left has a replica of the store %s that can be opened, "+
			"and without it no node starts: begin a new cluster from your backups", api.ConfigStore)
	}
	verdicts := []verdict{config} // the config store comes first, since its records name the other stores
	for _, s := range from.Stores {
		v, _ := d.judge(s)
		verdicts = append(verdicts, v)
	}
	if err := d.refuse(verdicts); err != nil {
		return nil, err
	}
	for _, v := range verdicts {
		d.record(v)
	}
	d.Position = from.Position
	for _, id := range d.Left {
		d.unlist(id, d.Position)
	}
	for _, store := range bringBack {
		switch {
		case slices.ContainsFunc(d.Changes, func(c Change) bool { return c.Name == store && c.From != nil }):
		case slices.ContainsFunc(from.Stores, func(s Store) bool { return s.Name == store && len(d.marksOf(s)) > 0 }):
			d.WentBack = append(d.WentBack, store)
		default:
			return nil, fmt.Errorf("no disk has a replica of a store %q that has moved away: "+
				"there is no such folder in removed/", store)
		}
	}
	return &d.Decision, d.count()
}

type decider struct {
	Decision
	bringBack []string
	surveys   map[string]*Survey // by server id
	known     cluster.Recovery   // the latest recovery that any surveyed disk has recorded
	gone      map[string]bool    // disks that have left the cluster
	revived   bool               // the remaining disks are those that the latest recovery declared lost
}

func (d *decider) add(s *Survey) error {
	for _, other := range d.surveys {
		if other.Plan.Cluster != s.Plan.Cluster {
			return fmt.Errorf("the surveys are of two clusters: %s is in %s, %s in %s; use those of one cluster only",
				other.Disk, other.Plan.Cluster, s.Disk, s.Plan.Cluster)
		}
		if other.Disk == s.Disk &&
			!slices.EqualFunc(other.Replicas, s.Replicas, func(a, b Replica) bool { return a.equal(&b) }) {
			return fmt.Errorf("there are two surveys of %s, which differ: "+
				"use the newer one only, here and on every other disk", s.Disk)
		}
	}
	d.surveys[s.Disk] = s
	for _, id := range s.Gone {
		d.gone[id] = true
	}
	return nil
}

// unlist moves the replicas of stores that were created after the position from the disk's survey to
// Unlisted. A store's id is the position of its first record.
func (d *decider) unlist(disk string, position uint64) {
	unlists := func(id wal.GroupID) bool {
		if u := (Unlisted{id, disk}); id.Store > position && !slices.Contains(d.Unlisted, u) {
			d.Unlisted = append(d.Unlisted, u)
		}
		return id.Store > position
	}
	s := *d.surveys[disk]
	s.Replicas = slices.DeleteFunc(slices.Clone(s.Replicas), func(r Replica) bool { return unlists(r.Group) })
	s.Moved = slices.DeleteFunc(slices.Clone(s.Moved), func(m Moved) bool { return unlists(m.Group) })
	d.surveys[disk] = &s
}

// name resolves the names or server ids of the lost disks.
func (d *decider) name(lost []string) error {
	known := map[string]bool{}
	for _, s := range d.surveys {
		for _, id := range s.Plan.Members {
			known[id] = true
		}
		for _, id := range s.Gone {
			known[id] = true
		}
		for _, r := range s.Replicas {
			for _, id := range slices.Concat(r.Voters, r.Learners) {
				known[id] = true
			}
		}
	}
	all := slices.Sorted(maps.Keys(known))
	for _, name := range lost {
		ids := slices.DeleteFunc(slices.Clone(all), func(id string) bool {
			return id != name && raftnode.ServerName(id) != name
		})
		if len(ids) == 0 {
			return fmt.Errorf("no member is named %q; the members are %s", name, strings.Join(Names(all), ", "))
		}
		// A disk with a survey is not lost: it has replaced a lost disk of the same name.
		ids = slices.DeleteFunc(ids, func(id string) bool { return d.surveys[id] != nil })
		if len(ids) == 0 {
			return fmt.Errorf("%s is listed as lost, but there is a survey of its disk: "+
				"do not list it as lost, or leave out the survey if the disk has been lost since", name)
		}
		d.Lost = append(d.Lost, ids...)
	}
	slices.Sort(d.Lost)
	d.Lost = slices.Compact(d.Lost)
	return nil
}

// earlier finds the latest recovery. The disks that it declared lost and those that continued may have
// different entries with the same term and index, so they must never meet. But the lost ones may continue
// alone, if the others have been lost since, or were recovered by mistake.
func (d *decider) earlier() error {
	for _, id := range d.Left {
		r := d.surveys[id].Plan.Recovery
		if r.Count > 0 && r.Count == d.known.Count && !slices.Equal(withoutMarks(r.Lost), withoutMarks(d.known.Lost)) {
			return fmt.Errorf("%s was recovered without another disk that has a survey, and that one without it: "+
				"leave out the survey of the one that should not continue", id)
		}
		if r.Count > d.known.Count {
			d.known = r
		}
	}
	for _, id := range d.Left { // the command may have been run with different stores to bring back on each disk
		if r := d.surveys[id].Plan.Recovery; r.Count == d.known.Count {
			d.known.Lost = slices.Compact(slices.Sorted(slices.Values(slices.Concat(d.known.Lost, r.Lost))))
		}
	}
	old := slices.DeleteFunc(slices.Clone(d.Left), func(id string) bool { return !slices.Contains(d.known.Lost, id) })
	if len(old) > 0 && len(old) < len(d.Left) {
		return fmt.Errorf("%s was declared lost in an earlier recovery, and its data is outdated: leave its survey out",
			old[0])
	}
	d.revived = len(old) > 0
	if d.revived {
		d.known.Lost = nil
	}
	return nil
}

// isLost reports whether the disk is lost, now or since an earlier recovery, or has left the cluster.
func (d *decider) isLost(id string) bool {
	return slices.Contains(d.Lost, id) || slices.Contains(d.known.Lost, id) || d.gone[id] && d.surveys[id] == nil
}

// refuse returns an error if a recovery is unnecessary, or a survey is missing.
func (d *decider) refuse(verdicts []verdict) error {
	unknown, enough := map[string]bool{}, len(d.bringBack) == 0
	for _, v := range verdicts {
		for _, id := range v.unknown {
			unknown[id] = true
		}
		enough = enough && v.safe
	}
	if enough && !d.revived &&
		slices.ContainsFunc(d.Lost, func(id string) bool { return !slices.Contains(d.known.Lost, id) }) {
		return fmt.Errorf("%w: every store has a majority without %s; start the nodes that are left",
			ErrNothingLost, strings.Join(Names(d.Lost), ", "))
	}
	if len(unknown) > 0 {
		missing := Names(slices.Sorted(maps.Keys(unknown)))
		return fmt.Errorf("%s: neither lost nor surveyed. If the disk exists, stop its node, run quorate recover "+
			"--data DIR --survey > %s.json, and add --survey %s.json here; if it is gone for good, add it to --lost",
			strings.Join(missing, ", "), missing[0], missing[0])
	}
	return nil
}

func (d *decider) record(v verdict) {
	switch {
	case v.gone:
		d.Gone = append(d.Gone, v.name)
	case v.change == nil:
		d.Kept++
	default:
		d.Changes = append(d.Changes, *v.change)
		if v.damaged {
			d.Damaged = append(d.Damaged, v.name)
		}
		if v.partial {
			d.Partial = append(d.Partial, v.name)
		}
		if v.forked {
			d.Forked = append(d.Forked, v.name)
		}
		if v.newer {
			d.Newer = append(d.Newer, v.name)
		}
	}
}

// count sets d.Recovery, which covers this recovery and all earlier ones. Disks that were recovered before a
// crash have recorded it already.
func (d *decider) count() error {
	d.Recovery = d.known
	d.Recovery.Lost = slices.Concat(d.known.Lost, d.Lost)
	slices.Sort(d.Recovery.Lost)
	d.Recovery.Lost = slices.Compact(d.Recovery.Lost)
	switch grows := len(d.Recovery.Lost) > len(d.known.Lost); {
	case d.revived, grows && len(d.Changes) > 0:
		d.Recovery.Count++
		d.Recovery.NextID = d.Position + 1
	case len(d.Changes) == 0 && len(d.Gone) > 0 && (grows || d.known.Count == 0):
		return fmt.Errorf("nothing can be recovered: no disk that is left has a copy of %s. "+
			"The other stores have their majorities: start the nodes, "+
			"and see docs/operations/recovering.md#stores-that-are-lost",
			strings.Join(d.Gone, ", "))
	case len(d.Changes) == 0 && (grows || d.known.Count == 0):
		return fmt.Errorf("%w that could be recovered: every store that is left has its majority; start the nodes",
			ErrNothingLost)
	}
	return nil
}

// Names returns the node names for the server ids.
func Names(ids []string) []string {
	out := make([]string, len(ids))
	for i, id := range ids {
		out[i] = raftnode.ServerName(id)
	}
	return slices.Compact(out)
}

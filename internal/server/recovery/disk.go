package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores"
)

// Disk is the data directory of a stopped node. The node cannot be started until Close is called.
type Disk struct {
	identity *raftnode.Identity
	plan     cluster.Plan
	hookLog  func(wal.Log) wal.Log // lets tests wrap the log
}

// Open locks the data directory. It fails if the node is running.
func Open(dir string) (*Disk, error) {
	identity, err := raftnode.OpenStopped(dir)
	if err != nil {
		return nil, err
	}
	plan, err := cluster.PlanOnDisk(dir, identity.ServerID())
	if err != nil {
		return nil, errors.Join(err, identity.Close())
	}
	return &Disk{identity: identity, plan: plan}, nil
}

// Close unlocks the data directory.
func (d *Disk) Close() error { return d.identity.Close() }

// ServerID returns the id under which the disk is a member.
func (d *Disk) ServerID() string { return d.identity.ServerID() }

func (d *Disk) openLog(readOnly bool) (wal.Log, error) {
	log, err := wal.OpenSegments(wal.Config{
		Path:   filepath.Join(d.identity.Dir(), "raft.db"),
		NodeID: d.identity.DiskID, MustExist: true, ReadOnly: readOnly,
		OnFatal: func(error) {}, // the caller of the write gets the error too
	})
	if err != nil {
		return nil, fmt.Errorf("the log of %s cannot be used, and with it this disk: declare it lost (%w)",
			d.identity.Dir(), err)
	}
	return log, nil
}

// Survey reads what the disk has, and changes nothing.
func (d *Disk) Survey() (s *Survey, err error) {
	log, err := d.openLog(true)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	dir := d.identity.Dir()
	s = &Survey{Format: surveyFormat, Disk: d.ServerID(), Plan: d.plan, Stores: []Store{}, Replicas: []Replica{}}
	groups, err := log.Groups()
	if err != nil {
		return nil, err
	}
	folders, err := stores.FoldersOnDisk(dir)
	if err != nil {
		return nil, err
	}
	groups = append(groups, folders...)
	slices.SortFunc(groups, compareGroups)
	for _, id := range slices.Compact(groups) {
		r, err := d.surveyReplica(log, id)
		if err != nil {
			return nil, err
		}
		s.Replicas = append(s.Replicas, r)
	}
	if config := s.replica(configGroup); config != nil {
		d.surveyConfig(log, s, config)
	}
	s.Moved, err = d.moved()
	return s, err
}

func (d *Disk) surveyReplica(log wal.Log, id wal.GroupID) (Replica, error) {
	r, err := stores.ReadOnDisk(d.identity.Dir(), log, id)
	if err != nil {
		return Replica{}, fmt.Errorf("read store %s: %w", id, err)
	}
	return Replica{
		Group: id, Term: r.Term, Last: r.Last, Before: r.Before, Voters: r.Voters, Learners: r.Learners,
		Marked: r.Marked, Broken: r.Broken, Unmarked: r.Unmarked, Suspect: r.Suspect, Joining: r.Joining,
		Partial: r.Joining && r.Partial, WholeLog: r.WholeLog, Position: r.State.Position, Written: r.State.Written,
	}, nil
}

// surveyConfig reads the records of the config store, from its log alone if its state is damaged.
func (d *Disk) surveyConfig(log wal.Log, s *Survey, config *Replica) {
	if config.Broken == "" && !config.rebuildable() {
		err := d.readConfig(log, s, false)
		if err == nil {
			return
		}
		config.Broken = fmt.Sprintf("its records cannot be read: %v", err)
	}
	if !config.WholeLog {
		return
	}
	if err := d.readConfig(log, s, true); err != nil {
		config.Broken, config.WholeLog = fmt.Sprintf("its log cannot be applied: %v", err), false
	}
}

// readConfig adds the records of the config store to the survey.
func (d *Disk) readConfig(log wal.Log, s *Survey, fromLog bool) error {
	events, err := stores.ConfigOnDisk(d.identity.Dir(), log, fromLog)
	if err != nil {
		return err
	}
	roster, specs, err := configsvc.Replay(d.plan.Members, events)
	s.Gone = roster.Gone
	if len(events) > 0 {
		s.Position = events[len(events)-1].Position
	}
	for _, spec := range specs {
		store := Store{Name: spec.Name, Group: spec.Group(), Members: spec.Members, Moved: spec.Moved}
		for _, id := range spec.Members {
			if !spec.Founds(id) {
				store.Left = append(store.Left, id)
			}
		}
		s.Stores = append(s.Stores, store)
	}
	return err
}

// moved returns, for each store, the best of the replicas that have moved away from this disk.
func (d *Disk) moved() (best []Moved, _ error) {
	all, err := stores.ListMovedOnDisk(d.identity.Dir())
	slices.SortStableFunc(all, func(a, b stores.MovedOnDisk) int { return compareGroups(a.Group, b.Group) })
	for _, found := range all {
		m := Moved{
			Group: found.Group, Folder: found.Folder, Last: found.Last, Position: found.Position,
			Written: found.Written, Damaged: found.Damaged,
		}
		if last := len(best) - 1; last < 0 || best[last].Group != m.Group {
			best = append(best, m)
		} else if m.better(&best[last]) {
			best[last] = m
		}
	}
	return best, err
}

// Decide calls the function Decide with the surveys, and adds this disk's own if it is missing. It refuses an
// outdated survey of this disk.
func (d *Disk) Decide(surveys []*Survey, lost []string, bringBack ...string) (*Decision, error) {
	now, err := d.Survey()
	if err != nil {
		return nil, err
	}
	own := slices.IndexFunc(surveys, func(s *Survey) bool { return s.Disk == now.Disk })
	if own < 0 {
		own, surveys = len(surveys), append(slices.Clone(surveys), now)
	}
	decision, err := Decide(surveys, lost, bringBack...)
	if err != nil {
		return nil, err
	}
	if !decision.fits(surveys[own], now) {
		return nil, fmt.Errorf("the survey of %s is not what its disk has now: its node was started since. Stop all "+
			"nodes that are left, write the surveys of all of them again, and start none until every disk is recovered",
			now.Disk)
	}
	decision.Done = now.Plan.Recovery.Equal(decision.Recovery) &&
		!slices.ContainsFunc(decision.Changes, func(c Change) bool { return !c.isDone(now) }) &&
		!slices.ContainsFunc(now.Replicas, func(r Replica) bool { return r.Group.Store > decision.Position }) &&
		!slices.ContainsFunc(now.Moved, func(m Moved) bool { return m.Group.Store > decision.Position })
	return decision, nil
}

// isDone reports whether the disk has carried out its part of the change.
func (c *Change) isDone(disk *Survey) bool {
	r := disk.replica(c.Group)
	if c.On == disk.Disk {
		return r != nil && r.Last == c.Entry && r.sound() && !r.Joining
	}
	return !slices.Contains(c.SetAside, disk.Disk) || r != nil && r.Joining && r.sound() && r.Last.Index == 0
}

// fits reports whether the disk matches its survey, apart from what this decision has written to it, which
// may be incomplete after a crash.
func (d *Decision) fits(survey, now *Survey) bool {
	if is := now.Plan.Recovery; !is.Equal(survey.Plan.Recovery) && !is.Equal(d.Recovery) {
		return false
	}
	changes := make(map[wal.GroupID]Change)
	for _, c := range d.Changes {
		changes[c.Group] = c
	}
	// Unlisted replicas are set aside before the recovery is recorded. A replica with such an id that exists
	// after that belongs to a new store.
	forgetting := now.Plan.Recovery.Equal(survey.Plan.Recovery)
	kept := func(all []Replica, withoutUnlisted bool) []Replica {
		return slices.DeleteFunc(slices.Clone(all), func(r Replica) bool {
			c := changes[r.Group]
			return c.On == now.Disk && c.From != nil || slices.Contains(c.SetAside, now.Disk) ||
				withoutUnlisted && slices.Contains(d.Unlisted, Unlisted{r.Group, now.Disk})
		})
	}
	return slices.EqualFunc(kept(survey.Replicas, true), kept(now.Replicas, forgetting), func(was, is Replica) bool {
		c := changes[was.Group]
		if c.On != now.Disk {
			return is.equal(&was)
		}
		if c.Unmark && is.Marked == "" {
			was.Marked = ""
		}
		if c.Rebuild {
			was.Marked, was.Broken = is.Marked, is.Broken
		}
		if is.Term == c.Entry.Term {
			was.Term = is.Term
		}
		if is.Last == c.Entry {
			was.Before, was.Last, was.Voters, was.Learners = was.Last, c.Entry, c.Voters, c.Learners
		}
		return is.equal(&was)
	})
}

// Recover writes this disk's part of the decision. After an error or a crash, it must be repeated before the
// node starts.
//
// The list of lost disks is written before the entries, so a node that is started too early cannot form a
// majority with a lost disk. It is written after replicas are set aside, since it lets the node exchange Raft
// messages with the recovered nodes.
func (d *Disk) Recover(decision *Decision) (err error) {
	dir, self := d.identity.Dir(), d.ServerID()
	log, err := d.openLog(false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	if d.hookLog != nil {
		log = d.hookLog(log)
	}
	for _, c := range decision.Changes {
		if slices.Contains(c.SetAside, self) || c.On == self && c.From != nil && c.From.isIn(dir) {
			if err := stores.SetAsideOnDisk(dir, log, c.Group); err != nil {
				return fmt.Errorf("store %s: %w", c.Name, err)
			}
		}
	}
	last := decision.Position // the highest store id that stays valid
	for _, u := range decision.Unlisted {
		if u.On != self {
			continue
		}
		last = min(last, u.Group.Store-1)
		if err := stores.ForgetOnDisk(dir, log, u.Group); err != nil {
			return fmt.Errorf("store %s: %w", u.Group, err)
		}
	}
	if err := stores.DisownMovedOnDisk(dir, last); err != nil {
		return err
	}
	if !d.plan.Recovery.Equal(decision.Recovery) {
		if err := cluster.RecoverOnDisk(dir, self, decision.Recovery); err != nil {
			return err
		}
		d.plan.Recovery = decision.Recovery
	}
	write := func(c Change) error {
		if err := d.write(log, c); err != nil {
			return fmt.Errorf("store %s: %w", c.Name, err)
		}
		return nil
	}
	var wg sync.WaitGroup
	errs, slots := make([]error, len(decision.Changes)), make(chan struct{}, writeParallel)
	for i, c := range decision.Changes {
		if c.On != self {
			continue
		}
		if c.Group == configGroup { // first, since it lists the other stores
			if err := write(c); err != nil {
				return err
			}
			continue
		}
		slots <- struct{}{}
		wg.Go(func() { // ends with the write
			defer func() { <-slots }()
			errs[i] = write(c)
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// isIn reports whether the moved replica's folder is still in dir, so that it has yet to be brought back.
func (m *Moved) isIn(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, m.Folder))
	return !errors.Is(err, fs.ErrNotExist)
}

// write appends the change's entry to the log of this disk's replica.
func (d *Disk) write(log wal.Log, c Change) error {
	dir, self := d.identity.Dir(), d.ServerID()
	switch {
	case c.From != nil && c.From.isIn(dir):
		return stores.BringBackOnDisk(dir, log, c.Group, c.From.Folder, self, c.Entry, c.Voters, c.Learners)
	case c.Rebuild:
		if err := stores.RebuildOnDisk(dir, c.Group); err != nil {
			return err
		}
	case c.Unmark:
		if err := stores.UnmarkOnDisk(dir, c.Group); err != nil {
			return err
		}
	}
	return stores.RecoverOnDisk(dir, log, c.Group, self, c.Entry, c.Voters, c.Learners)
}

// writeParallel is how many stores are written at once, so that they share the log's syncs.
const writeParallel = 64

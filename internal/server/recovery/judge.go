package recovery

import (
	"slices"

	"github.com/quorate/quorate/raftnode"
)

// verdict is the result of judging one store.
type verdict struct {
	name    string
	unknown []string // members that are neither lost nor surveyed
	safe    bool     // the store needs no recovery, whatever the unknown members have
	change  *Change
	gone    bool
	damaged bool // the store continues with a damaged replica
	partial bool // the store continues with a replica that was still being copied
	newer   bool // a replica that is left out may have a newer log
	forked  bool // a replica that has moved away has other, older events, and is left out
}

// held is a replica, and the disk that has it.
type held struct {
	*Replica
	on *Survey
}

// judgement has the facts about one store.
type judgement struct {
	*decider
	store     Store
	replicas  []held  // in the order of their disks' names
	moved     *Moved  // the best of the replicas that have moved away, or nil
	movedFrom *Survey // the disk that has it
	marks     marks
	abandoned []string // disks whose replicas missed a reset of the store; see abandon
}

// judge looks at one store, and returns the disk with which it continues, or nil.
func (d *decider) judge(s Store) (verdict, *Survey) {
	j := judgement{decider: d, store: s, marks: d.marksOf(s)}
	for _, id := range d.Left {
		if r := d.surveys[id].replica(s.Group); r != nil {
			j.replicas = append(j.replicas, held{r, d.surveys[id]})
		}
		if m := d.surveys[id].moved(s.Group); m != nil && (j.moved == nil || m.better(j.moved)) {
			j.moved, j.movedFrom = m, d.surveys[id]
		}
	}
	back, backOn := j.goBack()
	returns := back == nil && j.abandon()
	best := j.best((*Replica).sound)
	if best == nil || !j.hasMajority(best.Voters) {
		best = j.bestOfAll(best)
	}
	members, learners := s.Members, []string(nil)
	if best != nil {
		members, learners = best.Voters, best.Learners
	}
	v := verdict{name: s.Name}
	for _, id := range slices.Concat(members, learners) {
		if j.isUnknown(id) {
			v.unknown = append(v.unknown, id)
		}
	}
	v.safe = back == nil && !returns && j.abandoned == nil && j.isSafe(members)
	if back != nil {
		v.change, v.damaged = back, back.From.Damaged
		return v, backOn
	}
	// A store without a log is new, and its members will start the log themselves.
	if !returns && j.hasMajority(members) && (best == nil || best.sound()) {
		if j.abandoned != nil {
			v.change = &Change{Name: s.Name, Group: s.Group, SetAside: j.abandoned}
		}
		if best == nil {
			return v, nil
		}
		return v, best.on
	}
	moved, on := j.moved, j.movedFrom
	further := moved != nil && (best == nil || moved.beyond(best.end()))
	if further && moved.Damaged && best != nil && moved.Position <= best.Position {
		further = false // the moved replica's additional entries contain no events
	}
	v.forked = further && best != nil && moved.predates(best.Written)
	switch {
	case further && !v.forked && moved.Damaged:
		// the other members cannot receive a damaged state, so they must not vote.
		v.change = j.change(on, moved.Last, nil, slices.Concat(members, learners))
		v.change.From, v.damaged = moved, true
	case further && !v.forked:
		v.change = j.change(on, moved.Last, members, learners)
		v.change.From = moved
	case best == nil:
		v.gone = true
		return v, nil
	case best.sound() || best.rebuildable():
		v.change, on = j.change(best.on, best.Last, members, learners), best.on
		v.change.Rebuild = best.rebuildable()
		v.partial = best.Partial || best.Joining && !slices.Contains(members, on.Disk)
		v.damaged = best.Suspect && !v.change.Rebuild &&
			j.best(func(r *Replica) bool { return r.sound() && !r.Suspect && !best.better(r) }) == nil
	default: // the other members vote again once they have this replica's entries
		v.change, on = j.change(best.on, best.Last, nil, slices.Concat(members, learners)), best.on
		v.change.Unmark, v.damaged = true, true
	}
	v.newer = slices.ContainsFunc(j.replicas, func(r held) bool {
		return !r.sound() && r.on != on && (r.Last.Index >= v.change.Entry.Index || r.Broken != "" && r.Last.Index == 0)
	})
	return v, on
}

// best returns the accepted replica with the best log, the first among equals, or nil.
func (j *judgement) best(accept func(*Replica) bool) (best *held) {
	for i, r := range j.replicas {
		if r.Last.Index > 0 && accept(r.Replica) && (best == nil || r.better(best.Replica)) {
			best = &j.replicas[i]
		}
	}
	return best
}

// bestOfAll prefers a damaged replica to the best sound one, which may be nil, if it has more entries. A
// replica that can be rebuilt counts as sound. Any other damaged replica is tried once: if it is marked as
// damaged again, it is only the last resort.
func (j *judgement) bestOfAll(sound *held) *held {
	if whole := j.best((*Replica).rebuildable); whole != nil && (sound == nil || whole.better(sound.Replica)) {
		sound = whole
	}
	marked := j.best(func(r *Replica) bool { return r.Marked != "" && r.Broken == "" && (sound == nil || !r.Unmarked) })
	if marked != nil && (sound == nil || marked.better(sound.Replica)) {
		return marked
	}
	return sound
}

// votes reports whether the disk has survived, and its node would vote. A disk without a replica votes only
// if it is a first member that has never had one. Otherwise it has given its replica up, or has yet to
// receive one.
func (j *judgement) votes(id string) bool {
	survey := j.surveys[id]
	if survey == nil || slices.Contains(j.abandoned, id) {
		return false
	}
	founds := slices.Contains(j.store.Members, id) && !slices.Contains(j.store.Left, id)
	if r := survey.replica(j.store.Group); r != nil {
		return r.sound() && !r.Partial && (r.Last.Index > 0 || founds && !r.Joining)
	}
	return founds
}

func (j *judgement) isUnknown(id string) bool { return j.surveys[id] == nil && !j.isLost(id) }

func (j *judgement) hasMajority(voters []string) bool { return isMajority(voters, j.votes) }

// isSafe reports whether the store has a majority if the disks without a survey are sound. They do not count
// for a store that has moved, since they may know other voters.
func (j *judgement) isSafe(voters []string) bool {
	return !slices.ContainsFunc(j.replicas, func(r held) bool { return !r.sound() }) &&
		isMajority(voters, func(id string) bool { return j.votes(id) || j.isUnknown(id) && !j.store.Moved })
}

func isMajority(voters []string, counts func(id string) bool) bool {
	return len(only(voters, counts)) > len(voters)/2
}

func only(ids []string, keep func(id string) bool) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !keep(id) })
}

// change returns the Change that continues the store from the disk on, whose log ends with last. It keeps
// only the voters and learners that have survived.
func (j *judgement) change(on *Survey, last raftnode.EntryID, voters, learners []string) *Change {
	other := func(id string) bool { return id != on.Disk && j.votes(id) }
	c := &Change{
		Name: j.store.Name, Group: j.store.Group,
		On: on.Disk, Entry: raftnode.EntryID{Index: last.Index + 1, Term: last.Term + 1},
		Voters: append(only(voters, other), on.Disk), Learners: only(learners, other),
	}
	slices.Sort(c.Voters)
	for _, r := range j.replicas {
		c.Entry.Term = max(c.Entry.Term, r.Term+1, r.Last.Term+1)
	}
	c.SetAside = append(j.disks(func(r held) bool { return !r.sound() && r.on != on }), j.abandoned...)
	return c
}

// disks returns the disks of the replicas that are accepted.
func (j *judgement) disks(accept func(held) bool) (ids []string) {
	for _, r := range j.replicas {
		if accept(r) {
			ids = append(ids, r.on.Disk)
		}
	}
	return ids
}

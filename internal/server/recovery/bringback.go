package recovery

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A store that goes back to an old replica abandons its newer ones, whose disks are not lost. Its mark in
// cluster.Recovery.Lost keeps a disk that still has one apart from the others, and tells a repeated
// command what has been decided:
//
//	back <group> <server id of the disk that has the old replica> <its folder> <the term of its last entry>
const markPrefix = "back "

func markOf(on *Survey, m *Moved) string {
	return fmt.Sprintf("%s%s %s %s %d", markPrefix, m.Group, on.Disk, m.Folder, m.Last.Term)
}

func isMark(s string) bool { return strings.HasPrefix(s, markPrefix) }

func withoutMarks(lost []string) []string {
	return only(lost, func(s string) bool { return !isMark(s) })
}

// LostDisks returns the server ids of the disks that this recovery or an earlier one has declared lost.
func (d *Decision) LostDisks() []string { return withoutMarks(d.Recovery.Lost) }

// marks are the entries of Recovery.Lost that record when one store was reset to an old replica.
type marks []string

func (d *decider) marksOf(s Store) marks {
	prefix := fmt.Sprint(markPrefix, s.Group, " ")
	return only(d.known.Lost, func(m string) bool { return strings.HasPrefix(m, prefix) })
}

// missedBy reports whether the store was reset to an old replica in a recovery that the disk took no part in.
func (ms marks) missedBy(disk *Survey) bool {
	return slices.ContainsFunc(ms, func(m string) bool { return !slices.Contains(disk.Plan.Recovery.Lost, m) })
}

// precede reports whether all resets of the store happened before the replica moved away. It compares terms:
// a reset begins a later term than that of any replica that had moved away by then.
func (ms marks) precede(moved *Moved) bool {
	return !slices.ContainsFunc(ms, func(m string) bool {
		term, _ := strconv.ParseUint(m[strings.LastIndexByte(m, ' ')+1:], 10, 64)
		return moved.Last.Term <= term
	})
}

// goBack returns the change that resets the store to an old replica, and the disk that has that replica. It
// returns nil if no reset was requested, or that disk has already carried it out.
func (j *judgement) goBack() (*Change, *Survey) {
	moved, on := j.moved, j.movedFrom
	if moved == nil {
		return nil, nil
	}
	if mark := markOf(on, moved); !slices.Contains(j.marks, mark) {
		completes := slices.ContainsFunc(j.Left, func(id string) bool { return j.marks.missedBy(j.surveys[id]) })
		if !slices.Contains(j.bringBack, j.store.Name) || completes || !j.marks.precede(moved) {
			return nil, nil
		}
		j.marks, j.Lost = append(j.marks, mark), append(j.Lost, mark)
	}
	c := j.change(on, moved.Last, nil, nil)
	c.From, c.SetAside = moved, j.disks(func(r held) bool { return r.on != on && j.marks.missedBy(r.on) })
	return c, on
}

// abandon drops the replicas of disks that missed a reset of the store. If no other copy is left, it keeps
// them, and reports that the store has to continue with one of them after all.
func (j *judgement) abandon() (needed bool) {
	missed := func(r held) bool { return j.marks.missedBy(r.on) }
	moved, on := j.moved, j.movedFrom
	later := moved != nil && j.marks.precede(moved) && !j.marks.missedBy(on)
	if !later && !slices.ContainsFunc(j.replicas, func(r held) bool {
		return !missed(r) && r.Last.Index > 0 && (r.Broken == "" || r.WholeLog)
	}) {
		return slices.ContainsFunc(j.replicas, missed)
	}
	j.abandoned = j.disks(missed)
	j.replicas = slices.DeleteFunc(j.replicas, missed)
	return false
}

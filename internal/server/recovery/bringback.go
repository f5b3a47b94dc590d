package recovery

import (
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/raftnode"
)

// A store that goes back to an old replica abandons its newer ones, whose disks are not lost. Its mark in
// cluster.Recovery.Lost keeps a disk that still has one apart from the others, and tells a repeated
// command what has been decided:
//
//	back <group> <server id of the disk that has the old replica> <its folder>
const markPrefix = "back "

func markOf(on *Survey, m *Moved) string {
	return fmt.Sprintf("%s%s %s %s", markPrefix, m.Group, on.Disk, m.Folder)
}

// LostDisks returns the server ids of the disks that this recovery or an earlier one has declared lost.
func (d *Decision) LostDisks() []string {
	return only(d.Recovery.Lost, func(id string) bool { return !strings.HasPrefix(id, markPrefix) })
}

// goBack returns the change by which the store goes back to an old replica, or completes that; nil if
// there is none to make.
func (j *judgement) goBack() (*Change, *Survey) {
	marks := only(j.known.Lost, func(m string) bool { return strings.HasPrefix(m, fmt.Sprint(markPrefix, j.store.Group, " ")) })
	moved, on := j.furthestMoved()
	outdated := func(r held) bool {
		return slices.ContainsFunc(marks, func(m string) bool { return !slices.Contains(r.on.Plan.Recovery.Lost, m) })
	}
	unfinished := moved != nil && slices.Contains(marks, markOf(on, moved))
	switch {
	case unfinished:
	case slices.ContainsFunc(j.replicas, outdated):
		return &Change{Name: j.store.Name, Group: j.store.Group, SetAside: j.disks(outdated)}, nil
	case !slices.Contains(j.bringBack, j.store.Name):
		return nil, nil
	case len(marks) > 0 && slices.ContainsFunc(j.replicas, func(r held) bool { return r.Before != raftnode.EntryID{} }):
		return &Change{Name: j.store.Name, Group: j.store.Group}, nil // it has not been started since
	case moved == nil:
		return nil, nil
	default:
		marks = append(marks, markOf(on, moved))
		j.Lost = append(j.Lost, markOf(on, moved))
	}
	c := j.change(on, moved.Last, nil, nil)
	c.From, c.SetAside = moved, j.disks(func(r held) bool { return r.on != on && outdated(r) })
	return c, on
}

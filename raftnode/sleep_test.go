package raftnode

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode/wal"
)

// owner is the Sleeper of a member.
type owner struct {
	*member
	alone sync.Mutex // guards the member's node, group and machine, except while off is set
	off   bool
}

func (o *owner) Ready(wal.GroupID, time.Duration) error           { return nil }
func (o *owner) Spent() bool                                      { return false }
func (o *owner) RequestSleep(wal.GroupID, time.Duration)          {}
func (o *owner) OpenReadOnly(context.Context, wal.GroupID) func() { return func() {} }
func (o *owner) Will(wal.GroupID) Will                            { return Willing }

func (o *owner) Wake(wal.GroupID) bool {
	go o.replica(false) // ends when the replica is open
	return true
}

func (o *owner) Sleep(_ wal.GroupID, note *SleepRecord) {
	o.alone.Lock()
	defer o.alone.Unlock()
	if !o.off && o.group != nil && o.group.FallAsleep(note) {
		o.group.Close()
		o.group = nil
	}
}

// replica opens the replica, if the node runs.
func (o *owner) replica(readOnly bool) (*Group, *lines) {
	o.alone.Lock()
	defer o.alone.Unlock()
	if o.off {
		return nil, nil
	}
	o.readOnly = readOnly
	if o.group == nil {
		if err := o.open(); err != nil {
			o.t.Error(err)
		}
	}
	if o.group != nil && !readOnly {
		o.group.Wake()
	}
	return o.group, o.machine
}

// current returns nil while the replica is closed.
func (o *owner) current() *Group {
	o.alone.Lock()
	defer o.alone.Unlock()
	return o.group
}

// cutPower stops the node without notifying the others. Unsynced data of its log is lost.
func (o *owner) cutPower() {
	o.alone.Lock()
	o.off = true
	o.alone.Unlock()
	if g := o.group; g != nil { // close the group first, because raft panics when it cannot write its term
		g.cancel()
		g.members.watching.Lock()
		g.members.watched = nil
		g.members.watching.Unlock()
		g.Close()
	}
	o.disk.cutPower()
	o.stop()
}

// own makes o the node's Sleeper. The node keeps watching the other nodes, as it does for the config store's
// group: a leader counts as gone only when a majority considers it gone.
func (o *owner) own() {
	o.node.SetSleeper(o)
	o.node.detector.watch(o.cluster.ids)
}

// boot starts the node, and opens the replica unless it has a sleep record.
func (o *owner) boot() {
	o.disk.restart()
	o.alone.Lock()
	o.listen()
	o.off = false
	o.alone.Unlock()
	o.own()
	if o.node.SleepRecord(testGroup) == nil {
		o.replica(false)
	}
}

// reads reports whether a linearizable read is answered in time. If so, the replica must have the wanted lines.
func (o *owner) reads(within time.Duration, want ...string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	g, machine := o.replica(true)
	if g.LinearizableRead(ctx) != nil {
		return false
	}
	if got := slices.Compact(machine.all()); !slices.Equal(got, want) { // a write may have been repeated
		o.t.Errorf("%s reads %v, want %v", o.name, got, want)
	}
	return true
}

func (o *owner) mustRead(want ...string) {
	eventually(o.t, o.name+" reads", func() bool { return o.reads(patience, want...) })
}

// hear delivers the leader's message of a sleep round to the member.
func (o *owner) hear(method byte, note *SleepRecord) {
	o.node.answerSleep(note.Leader, method, note.append(append(appendText(nil, testGroup.String()), 0)))
}

type owners []*owner

// newOwners returns three members that have the line "a".
func newOwners(t *testing.T) (all owners) {
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.disk = newDisk()
	}
	c.start().allTake(t, "a")
	for _, m := range c.members {
		o := &owner{member: m}
		o.own()
		all = append(all, o)
		t.Cleanup(o.cutPower)
	}
	return all
}

// agree returns once AskSleep has succeeded, and puts the leader first.
func (all owners) agree(t *testing.T) (note *SleepRecord) {
	eventually(t, "the members agree to sleep", func() bool {
		for i, o := range all {
			g, _ := o.replica(false)
			g.Want(o.cluster.ids)
			note, _ = g.AskSleep(t.Context(), 0)
			if note != nil {
				all[0], all[i] = o, all[0]
				return true
			}
		}
		return false
	})
	return note
}

// sleep closes the given number of members, starting with the leader. The others are not notified.
func (all owners) sleep(t *testing.T, closed int) (note *SleepRecord) {
	eventually(t, "the members have their notes", func() bool {
		note = all.agree(t)
		if closed == 0 {
			return true
		}
		for _, o := range all[closed:] {
			note.Absent = append(note.Absent, o.node.ServerID())
		}
		all[0].Sleep(testGroup, note)
		return !slices.ContainsFunc(all[:closed], func(o *owner) bool {
			return o.current() != nil || o.node.SleepRecord(testGroup) == nil
		})
	})
	return note
}

// take writes a line. The write wakes only the last member, which must wake the others.
func (all owners) take(t *testing.T, line string) {
	eventually(t, "a leader takes "+line, func() bool {
		asked, _ := all[len(all)-1].replica(false)
		asked.ReadIndex(t.Context())
		return slices.ContainsFunc(all, func(o *owner) bool {
			g := o.current()
			return g != nil && g.Leadership().Role == Serving && commitLine(g, line) == nil
		})
	})
}

func commitLine(g *Group, line string) error {
	p, err := g.Propose([]byte(line))
	if err == nil {
		_, err = p.Wait()
	}
	return err
}

func (all owners) without(i int) owners { return slices.Delete(slices.Clone(all), i, i+1) }

func TestSleepWithAFaultAtEachStep(t *testing.T) {
	type fault func(*testing.T, owners, *SleepRecord) // a fault writes the line "b" before it ends
	powerCut := func(i int) fault {
		return func(t *testing.T, all owners, _ *SleepRecord) {
			all[i].cutPower()
			all.without(i).take(t, "b")
			all[i].boot()
		}
	}
	parted := func(i int) fault {
		return func(t *testing.T, all owners, _ *SleepRecord) {
			all[i].cluster.isolate(all[i].member, true)
			all.without(i).take(t, "b")
			all[i].reads(20*time.Millisecond, "a", "b")
			all[i].cluster.isolate(all[i].member, false)
		}
	}
	for name, fault := range map[string]fault{
		"power cut of the leader": powerCut(0), "power cut of a follower": powerCut(1),
		"leader parted": parted(0), "follower parted": parted(1),
		"power cut of all": func(t *testing.T, all owners, _ *SleepRecord) {
			var wg sync.WaitGroup
			for _, o := range all {
				wg.Go(o.cutPower)
			}
			wg.Wait()
			for _, o := range all {
				o.boot()
			}
			all.take(t, "b")
		},
		"messages handled late": func(t *testing.T, all owners, note *SleepRecord) {
			late, closed := all[2], all[0].node.SleepRecord(testGroup) != nil
			late.cluster.isolate(late.member, true)
			all[:2].take(t, "b")
			late.hear(methodReady, note)
			if closed {
				late.hear(methodAsleep, note)
				all[1].hear(methodAsleep, note)
			}
			late.cluster.isolate(late.member, false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			sideBySide(t)
			var wg sync.WaitGroup // the cases run concurrently, since they mostly wait
			for i, step := range []string{"agreed", "nobody told", "one told", "asleep", "half woken"} {
				wg.Go(func() {
					t.Run(step, func(t *testing.T) {
						all := newOwners(t)
						note := all.sleep(t, min(i, 3))
						if step == "half woken" {
							all[1].replica(true)
							all[0].replica(false)
						}
						fault(t, all, note)
						for _, o := range all {
							o.mustRead("a", "b")
						}
						all.take(t, "c")
					})
				})
			}
			wg.Wait()
		})
	}
}

func TestSleepGoesOnDuringReads(t *testing.T) {
	sideBySide(t)
	all := newOwners(t)
	eventually(t, "all have read, and readOnly", func() bool { // a late message may wake them
		all.sleep(t, 3)
		return !slices.ContainsFunc(all, func(o *owner) bool {
			return !o.reads(patience, "a") || !o.current().IsReadOnly()
		})
	})
}

// The others wake, write and sleep again while a member is down.
func TestSleepWithAnOldNoteGivesNoStaleRead(t *testing.T) {
	sideBySide(t)
	all := newOwners(t)
	old, away := all.sleep(t, 3), all[0]
	away.cutPower()
	all[1:].take(t, "b")
	if note := all[1:].sleep(t, 2); !slices.Equal(note.Absent, []string{old.Leader}) {
		t.Errorf("absent are %v, want %s", note.Absent, old.Leader)
	}
	away.boot()
	if away.node.StillAsleep(t.Context(), testGroup, old) {
		t.Error("the old note is confirmed")
	}
	away.mustRead("a", "b")
}

func TestSleepLeavesNoNoteAfterALateEntry(t *testing.T) {
	sideBySide(t)
	all := newOwners(t)
	var note *SleepRecord
	eventually(t, "the leader is about to close", func() bool {
		note = all.agree(t)
		return all[0].current().FallAsleep(note)
	})
	leader, g := all[0], all[0].current()
	all[:1].take(t, "b")
	if g.FallAsleep(note) {
		t.Error("it would still fall asleep")
	}
	g.Close()
	if got := leader.node.SleepRecord(testGroup); got != nil {
		t.Errorf("it has the note %+v", got)
	}
	leader.cutPower()
	all[1].mustRead("a", "b")
}

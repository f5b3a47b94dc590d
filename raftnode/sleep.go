package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode/transport"
	"github.com/quorate/quorate/raftnode/wal"
)

// A group falls asleep in two rounds, which the leader's owner starts. DESIGN.md explains why this is safe.
//
//	AskSleep           every replica that is up has all entries, and its owner agrees
//	FallAsleep, Close  the leader closes and writes its sleep record, then the others do

// Sleeper puts groups to sleep and wakes them. The code that opens the groups implements it.
type Sleeper interface {
	// Wake opens the replica if it is closed, and calls Group.Wake. It does not wait for that, and reports
	// whether the replica is awake or will be soon.
	Wake(id wal.GroupID) bool
	// OpenReadOnly opens a closed replica read-only, and returns when that has succeeded or failed. The replica stays
	// open until done is called.
	OpenReadOnly(ctx context.Context, id wal.GroupID) (done func())
	// Ready returns nil if the replica could be closed now and has been unused for about the given time.
	Ready(id wal.GroupID, unused time.Duration) error
	// Sleep closes the replica if Group.FallAsleep agrees, or if the sleep record lists it as absent and
	// Spent is true.
	Sleep(id wal.GroupID, note *SleepRecord)
	// Spent reports whether this node refuses entries for lack of room, and so cannot catch up.
	Spent() bool
	// RequestSleep is called when another member wants the group to sleep once it has been unused for the
	// given time.
	RequestSleep(id wal.GroupID, unused time.Duration)
	// Will returns how much this node should want to lead the group when it wakes.
	Will(id wal.GroupID) Will
}

// Will is a replica's willingness to lead. After a wake, it decides which of the replicas with the best log
// campaigns.
type Will int8

const (
	Shy Will = iota - 1 // the replica's node should not lead any group
	Willing
	Eager // the replica's node is the group's preferred leader
)

// SetSleeper sets the node's Sleeper. Without one, no group sleeps.
func (n *Node) SetSleeper(s Sleeper) { n.sleeper.Store(&s) }

// sleep is a replica's progress in falling asleep and waking.
type sleep struct {
	last     *SleepRecord                // the sleep record that was valid when the replica was opened, or nil
	readOnly atomic.Bool                 // see GroupConfig.ReadOnly
	ready    atomic.Bool                 // it has agreed to sleep, and no member has looked for a leader since
	falling  atomic.Pointer[SleepRecord] // the sleep record that Close will write
}

const (
	sleepWait = 5 * time.Second // for a member's answer, which may take a flush
	// markEntries is how many entries may follow the snapshot marker when a replica falls asleep. A wake has
	// to read them.
	markEntries = 16
)

var errBusy = errors.New("entries or a change of members are under way")

// errNoRoom is the answer with which a replica asks to be left out of the agreement to sleep.
const errNoRoom = transport.Refusal("this replica is behind, and has no room to catch up")

// wake asks the Sleeper to wake a group, and reports whether its replica here is awake or will be soon.
func (n *Node) wake(key string) bool {
	var id wal.GroupID
	owner := n.sleeper.Load()
	return owner != nil && id.UnmarshalText([]byte(key)) == nil && (*owner).Wake(id)
}

// wanted returns the group that a peer asks for, and wakes it. If the group is closed, g is nil and waking
// reports whether it is being opened.
func (n *Node) wanted(key string) (g *Group, waking bool) {
	g = n.group(key)
	if g != nil && g.IsReadOnly() {
		n.wake(key)
	}
	if g == nil || g.IsReadOnly() || g.sleep.falling.Load() != nil {
		return nil, n.wake(key)
	}
	return g, false
}

// awaitAwake is like wanted, but gives a waking group a moment to find its leader. Otherwise a peer that asks
// rarely would find the group asleep every time.
func (n *Node) awaitAwake(ctx context.Context, key string) (g *Group) {
	ctx, cancel := context.WithTimeout(ctx, askStatusWithin)
	defer cancel()
	watch.Poll(ctx, roundGap, func() bool {
		var waking bool
		g, waking = n.wanted(key)
		if g == nil {
			return !waking
		}
		view := g.Leadership()
		return view.Role != Elected && (view.Leader != "" || !g.wakes())
	})
	return g
}

// IsReadOnly reports whether the replica is open for reads only, while its group sleeps.
func (g *Group) IsReadOnly() bool { return g.sleep.readOnly.Load() }

// Wake makes a read-only replica (see IsReadOnly) look for a leader, which wakes the other replicas. It does not
// wait, and reports whether the replica was read-only.
func (g *Group) Wake() bool {
	if !g.sleep.readOnly.Swap(false) {
		return false
	}
	g.leadership.mu.Lock()
	g.leadership.view.Since = time.Now()
	g.leadership.mu.Unlock()
	g.node.elections.lookAt(g)
	return true
}

// wakes reports whether the replica is in the term in which it fell asleep, or in the next one
// without having known a leader.
func (g *Group) wakes() bool {
	return g.sleep.last != nil && g.raft.CurrentTerm() <= g.sleep.last.Term+1 && g.Leadership().Changes == 0
}

// RequestSleep asks the group's leader to put the group to sleep once it has been unused for the given time.
//
// The message is the group's key, then a space and the time if that is a second or more.
func (g *Group) RequestSleep(unused time.Duration) {
	message := g.key
	if unused >= time.Second {
		message += " " + unused.String()
	}
	if view := g.Leadership(); view.Role == Follower && view.Leader != "" {
		g.node.send(view.Leader, methodRequestSleep, []byte(message))
	}
}

func (n *Node) onRequestSleep(message string) {
	key, text, _ := strings.Cut(message, " ")
	unused, _ := time.ParseDuration(text) // 0 if the message has no time
	if g, owner := n.group(key), n.sleeper.Load(); g != nil && owner != nil {
		(*owner).RequestSleep(g.cfg.ID, unused)
	}
}

// AskSleep asks the other replicas whether the group may sleep, and returns the sleep record if so. Replicas
// on nodes that are down, or that have no room to catch up, are left out as long as a majority remains. The
// caller fills in the record's Owner.
func (g *Group) AskSleep(ctx context.Context, unused time.Duration) (*SleepRecord, error) {
	view, s := g.Leadership(), g.situation(nil)
	note := &SleepRecord{
		Term: view.Term, Index: g.raft.LastIndex(), Since: time.Now(), Leader: s.self, Voters: s.voters,
	}
	note.Applied, _ = g.machine.Applied()
	switch {
	case view.Role != Serving:
		return nil, ErrNotLeader
	case g.raft.CommitIndex() != note.Index || !s.converged():
		return nil, errBusy
	}
	peers := g.node.detector.view()
	if peers.isolated(s.voters) {
		return nil, ErrNoLeader
	}
	var present []string
	for _, id := range slices.Compact(slices.Sorted(slices.Values(g.others(slices.Concat(g.Replicas(), s.wanted,
		s.readers))))) {
		// The detector does not watch a server whose disk is lost, so p.id is empty for it.
		if p := peers.of(id); p.missed || p.id == "" && !slices.Contains(g.Replicas(), id) {
			note.Absent = append(note.Absent, id)
		} else {
			present = append(present, id)
		}
	}
	g.sleep.ready.Store(true)
	for i, err := range g.callAll(ctx, present, methodReady, note, unused) {
		if err != nil && !errors.Is(err, errNoRoom) {
			return nil, err
		} else if err != nil {
			note.Absent = append(note.Absent, present[i])
		}
	}
	left := slices.DeleteFunc(slices.Clone(s.voters), func(id string) bool { return slices.Contains(note.Absent, id) })
	if len(left) < majority(len(s.voters)) {
		return nil, errNoRoom
	}
	g.mark()
	return note, nil
}

// callAll calls the servers concurrently. The request is: key (text) · milliseconds unused (number) · sleep record.
func (g *Group) callAll(
	ctx context.Context, servers []string, method byte, note *SleepRecord, unused time.Duration,
) []error {
	ctx, cancel := context.WithTimeout(ctx, sleepWait)
	defer cancel()
	body := note.append(binary.AppendUvarint(appendText(nil, g.key), uint64(unused.Milliseconds())))
	errs := make([]error, len(servers))
	var wg sync.WaitGroup
	for i, id := range servers {
		wg.Go(func() { _, errs[i] = g.node.transport.Call(ctx, id, method, body) }) // ends with ctx
	}
	wg.Wait()
	return errs
}

// answerSleep is the handler of methodReady and methodAsleep.
func (n *Node) answerSleep(from string, method byte, body []byte) error {
	d := newDecoder(body)
	key, unused, note := d.Text(), time.Duration(d.Uvarint())*time.Millisecond, decodeSleepRecord(&d)
	if err := d.End(); err != nil {
		return err
	}
	g, _ := n.wanted(key)
	owner := n.sleeper.Load()
	switch {
	case g == nil || owner == nil:
		return fmt.Errorf("group %q is not open here", key)
	case method == methodAsleep:
		(*owner).Sleep(g.cfg.ID, note)
		if g.ctx.Err() == nil && g.raft.CurrentTerm() == note.Term {
			g.leaderResigned(from) // this replica stays awake, and will wake the others
		}
		return nil
	case !g.isAt(note) && (*owner).Spent():
		return errNoRoom
	case !g.isAt(note):
		// This commit notice makes the replica ask for the entries that it lacks.
		g.commits.onCommit(from, commit{key, note.Term, note.Index, note.Term})
		return errors.New("this replica is behind")
	}
	g.sleep.ready.Store(true)
	g.election.checked.Store(0) // make askLeaders skip a round; its query would wake the closing leader
	if err := (*owner).Ready(g.cfg.ID, unused); err != nil {
		return err
	}
	g.mark()
	return nil
}

// isAt reports whether this replica has applied exactly the entries that the sleep record names, and has no others.
func (g *Group) isAt(note *SleepRecord) bool {
	applied, _ := g.machine.Applied()
	return g.raft.CurrentTerm() == note.Term && g.raft.LastIndex() == note.Index &&
		g.entryTerm(note.Index) == note.Term && applied == note.Applied
}

// mark takes a snapshot, unless the newest one is close to the end of the log. Failure is harmless: the next
// wake just reads more entries.
func (g *Group) mark() {
	marked := uint64(0)
	if m := g.snapshots.current(); m != nil {
		marked = m.Index
	}
	if g.raft.LastIndex() < marked+markEntries || !g.enter() {
		return
	}
	defer g.inflight.Done()
	if err := g.snapshotNow(); err != nil {
		g.log.Debug("no snapshot was taken before sleep", "error", err)
	}
}

// FallAsleep reports whether nothing has happened since the replica agreed to sleep. If so, the caller must
// call Close. The group is asleep if Node.SleepRecord returns a sleep record afterwards.
func (g *Group) FallAsleep(note *SleepRecord) bool {
	if g.election.proposed.Load() > 0 || !g.isAt(note) || !g.sleep.ready.Load() {
		return false
	}
	g.sleep.falling.Store(note)
	return true
}

// writeSleepRecord writes the sleep record, and reports whether the replica is asleep. It is called after raft has
// shut down, so the log cannot grow any more. A leader then asks the other replicas to close.
func (g *Group) writeSleepRecord() bool {
	note := g.sleep.falling.Load()
	if note == nil || !g.isAt(note) || g.store.Set(sleepRecordKey, note.append(nil)) != nil {
		return false
	}
	if note.Leader == g.node.ServerID() {
		present := slices.DeleteFunc(g.others(g.Replicas()), func(id string) bool {
			return slices.Contains(note.Absent, id) && !g.node.Reaches(id)
		})
		ctx, cancel := context.WithTimeout(g.node.ctx, askStatusWithin) // a wake may wait for this
		defer cancel()
		g.callAll(ctx, present, methodAsleep, note, 0) // a replica that misses this wakes the group, see askLeaders
	}
	return true
}

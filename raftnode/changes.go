package raftnode

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// changes moves the groups that this node leads toward their wanted members, one change per group at a time
// (see next). A group is put on the list by any event that may call for a change, and stays there until
// nothing is left to do. The events are: the wanted members change, this node becomes leader, a server sends
// a Wish, or the members change.
type changes struct {
	node *Node
	wake chan struct{} // signals that the list has changed

	mu   sync.Mutex // guards what follows
	list map[*Group]*changing
}

// changing is a group whose members may have to change.
type changing struct {
	look      time.Time     // earliest time at which the group is checked again
	pause     time.Duration // the pause after the last check
	again     bool          // something has happened since the last check
	busy      bool          // a change is under way
	committed uint64        // commit index at the last check
}

const (
	maxChanging  = 128 // groups checked in one round
	changePause  = 20 * time.Millisecond
	changeAtMost = 2 * time.Second // longest pause between checks of a group that waits for other servers
	// A change that raft has not accepted within this time is decided again.
	changeEnqueue = 2 * time.Second
	refreshWithin = 5 * time.Second
)

func newChanges(n *Node) *changes {
	return &changes{node: n, wake: make(chan struct{}, 1), list: make(map[*Group]*changing)}
}

// Want sets the servers that should have a replica of the group. The leader, on this node or another, makes
// the changes once the new servers ask to join (Node.Ask). Call Want on every member, since any of them may
// become leader. Readers get a replica too, but no vote.
func (g *Group) Want(servers []string, readers ...string) {
	g.wishes.mu.Lock()
	same := slices.Equal(g.wishes.wanted, servers) && slices.Equal(g.wishes.readers, readers)
	g.wishes.wanted, g.wishes.readers = servers, readers
	g.wishes.mu.Unlock()
	if !same {
		g.node.changes.look(g)
	}
}

// look schedules a membership check of the group, if this node leads it.
func (c *changes) look(g *Group) {
	if g.leadership.current().Role != Serving {
		return
	}
	c.mu.Lock()
	p := c.list[g]
	if p == nil {
		p = &changing{}
		c.list[g] = p
	}
	p.look, p.pause, p.again = time.Time{}, 0, true
	c.mu.Unlock()
	c.poke()
}

// LookAtMembers schedules a membership check of all groups that this node leads. Call it when the set of
// servers that have left the cluster may have changed.
func (n *Node) LookAtMembers() {
	for _, g := range n.openGroups() {
		n.changes.look(g)
	}
}

func (c *changes) poke() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// run checks the listed groups until ctx is done.
func (c *changes) run(ctx context.Context) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		due, next := c.due(time.Now())
		if len(due) > 0 {
			c.round(ctx, due)
			continue
		}
		timer.Reset(next)
		select {
		case <-c.wake:
		case <-timer.C:
		case <-ctx.Done():
			return
		}
	}
}

// due returns the groups to check now, or the time until the next one is due.
func (c *changes) due(now time.Time) (due []*Group, next time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next = time.Hour
	for g, p := range c.list {
		switch wait := p.look.Sub(now); {
		case p.busy:
		case wait > 0:
			next = min(next, wait)
		case len(due) < maxChanging:
			p.again = false
			due = append(due, g)
		}
	}
	return due, next
}

func (c *changes) round(ctx context.Context, due []*Group) {
	due = slices.DeleteFunc(due, func(g *Group) bool {
		s := g.situation(nil)
		done := g.Leadership().Role != Serving || s.wanted == nil || s.converged()
		if done {
			c.drop(g)
		}
		return done
	})
	if len(due) == 0 {
		return
	}
	if c.node.cfg.Refresh != nil {
		fresh, cancel := context.WithTimeout(ctx, refreshWithin)
		err := c.node.cfg.Refresh(fresh)
		cancel()
		if err != nil { // the wanted members are unknown, so change nothing
			c.node.cfg.Logger.Debug("members do not change: what is wanted is not known", "error", err)
			for _, g := range due {
				c.pause(g, changeAtMost)
			}
			return
		}
	}
	answers, _ := c.node.askStatusOf(ctx, due, (*Group).Replicas, askStatusWithin)
	for _, g := range due {
		c.step(g, answers[g])
	}
}

// step decides on the next change of a group, and begins it.
func (c *changes) step(g *Group, answers []replicaStatus) {
	view, committed := g.Leadership(), g.raft.CommitIndex()
	c.mu.Lock()
	p := c.list[g]
	if p == nil {
		c.mu.Unlock()
		return
	}
	// A replica is sound if it has what was committed at the previous check. Followers always lag a little.
	had := committed
	if p.committed > 0 {
		had = min(had, p.committed)
	}
	p.committed = committed
	c.mu.Unlock()
	if view.Role != Serving {
		c.drop(g)
		return
	}
	s := g.situation(soundOf(g.node.ServerID(), view.Term, had, answers))
	switch steps := next(s); {
	case steps != nil:
		c.begin(g, steps)
	case s.converged():
		c.drop(g)
	default:
		c.pause(g, 0)
	}
}

// soundOf returns a function that reports whether a replica has answered and has the log up to committed. Its
// last entry must be of the leader's term, which proves that its log matches the leader's.
func soundOf(self string, term, committed uint64, answers []replicaStatus) func(id string) bool {
	return func(id string) bool {
		i := slices.IndexFunc(answers, func(a replicaStatus) bool { return a.member == id })
		return id == self ||
			i >= 0 && answers[i].open && answers[i].lastTerm == term && answers[i].lastIndex >= committed
	}
}

// situation returns what this replica knows as leader. sound is nil if the members have not been asked.
func (g *Group) situation(sound func(string) bool) situation {
	now := g.members.current()
	s := situation{
		self: g.node.ServerID(), voters: now.voters, gone: g.node.cfg.Gone, lost: g.node.cfg.Lost,
		sound: sound, zone: g.node.cfg.Zone,
		resigns: func(id string) bool { return g.wishes.has(id, Resign) },
		asks:    func(id string) bool { return g.wishes.has(id, Join) },
	}
	g.wishes.mu.Lock()
	s.wanted, s.readers = g.wishes.wanted, g.wishes.readers
	g.wishes.mu.Unlock()
	for _, id := range now.all {
		switch {
		case slices.Contains(now.voters, id):
		case slices.Contains(s.readers, id):
			s.reading = append(s.reading, id)
		default:
			s.learners = append(s.learners, id)
		}
	}
	return s
}

// drop stops checking a group, unless something has happened since its last check.
func (c *changes) drop(g *Group) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.list[g]; p != nil && (!p.again || g.ctx.Err() != nil) {
		delete(c.list, g)
	}
}

// pause postpones the group's next check by wait. If wait is 0, the pause grows with each call.
func (c *changes) pause(g *Group, wait time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.list[g]
	if p == nil || p.again {
		return
	}
	if wait == 0 {
		wait = min(max(2*p.pause, changePause), changeAtMost)
	}
	p.pause = wait
	p.look = time.Now().Add(wait)
}

// begin has raft carry out the changes, one right after the other.
func (c *changes) begin(g *Group, steps []change) {
	if !g.enter() {
		c.drop(g)
		return
	}
	c.mu.Lock()
	if p := c.list[g]; p != nil {
		p.busy = true
	}
	c.mu.Unlock()
	c.node.wg.Go(func() { // ends when raft reports a commit, or the loss of leadership
		err := g.carryOutAll(steps)
		g.inflight.Done()
		c.mu.Lock()
		if p := c.list[g]; p != nil {
			p.busy = false
			if err != nil {
				p.pause = min(max(2*p.pause, changePause), changeAtMost)
				p.look = time.Now().Add(p.pause)
			} else {
				p.pause, p.look = 0, time.Time{}
			}
		}
		c.mu.Unlock()
		c.poke()
	})
}

// carryOutAll makes the changes in order, and stops at the first one that fails.
func (g *Group) carryOutAll(steps []change) error {
	for _, ch := range steps {
		facts := []any{"change", string(ch.kind), "server", ch.id, "voters", len(g.Members())}
		if err := g.carryOut(ch); err != nil {
			g.log.Debug("the members of a store do not change", append(facts, "error", err)...)
			return err
		}
		g.log.Info("the members of a store change", facts...)
	}
	return nil
}

func (g *Group) carryOut(ch change) error {
	id, addr := raft.ServerID(ch.id), raft.ServerAddress(ch.id)
	at := g.members.current().index // makes raft refuse the change if another one gets in first
	switch ch.kind {
	case remove:
		return g.raft.RemoveServer(id, at, changeEnqueue).Error()
	case demote:
		return g.raft.DemoteVoter(id, at, changeEnqueue).Error()
	case promote:
		return g.raft.AddVoter(id, addr, at, changeEnqueue).Error()
	case letIn:
		return g.raft.AddNonvoter(id, addr, at, changeEnqueue).Error()
	case yield:
		return g.Transfer(ch.id)
	}
	return errors.New("no such change: " + string(ch.kind))
}

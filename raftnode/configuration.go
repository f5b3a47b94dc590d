package raftnode

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// configurations holds the newest configuration in this replica's log, committed or not, and the previous
// one, which applies again if a leader overwrites the newest. Raft uses the newest configuration, and so does
// all other code that counts members.
//
// parallelLog keeps them up to date, since it sees every entry that is stored, deleted, or read when the
// group opens. Asking raft each time would cost a copy.
type configurations struct {
	newest atomic.Pointer[configuration]

	mu      sync.Mutex // held while newest is replaced; guards what follows
	earlier *configuration

	watching sync.Mutex // guards watched
	watched  []string   // the servers that were given to the detector
}

// configuration lists a group's members by server id.
type configuration struct {
	index  uint64 // the index of the configuration's log entry
	all    []string
	voters []string
}

// noMembers is the configuration of a replica that has not been added to its group yet.
var noMembers = &configuration{}

func newConfiguration(index uint64, c raft.Configuration) *configuration {
	n := &configuration{index: index}
	for _, s := range c.Servers {
		n.all = append(n.all, string(s.ID))
		if s.Suffrage == raft.Voter {
			n.voters = append(n.voters, string(s.ID))
		}
	}
	if len(n.voters) == len(n.all) { // nearly always
		n.voters = n.all
	}
	return n
}

func (c *configurations) current() *configuration {
	if n := c.newest.Load(); n != nil {
		return n
	}
	return noMembers
}

// asOf returns the newest configuration at or before index. It returns false if that configuration is not
// known any more.
func (c *configurations) asOf(index uint64) (*configuration, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range []*configuration{c.newest.Load(), c.earlier} {
		if n != nil && n.index <= index {
			return n, true
		}
	}
	return nil, false
}

// encode returns the configuration in raft's encoding.
func (c *configuration) encode() []byte {
	var conf raft.Configuration
	for _, id := range c.all {
		s := raft.Server{Suffrage: raft.Nonvoter, ID: raft.ServerID(id), Address: raft.ServerAddress(id)}
		if slices.Contains(c.voters, id) {
			s.Suffrage = raft.Voter
		}
		conf.Servers = append(conf.Servers, s)
	}
	return raft.EncodeConfiguration(conf)
}

// found records a configuration entry of the log. While the group opens, they may be found in any order.
func (c *configurations) found(index uint64, conf raft.Configuration) (changed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	newest := c.newest.Load()
	switch {
	case newest == nil || index > newest.index:
		c.earlier = newest
		c.newest.Store(newConfiguration(index, conf))
		return true
	case index < newest.index && (c.earlier == nil || index > c.earlier.index):
		c.earlier = newConfiguration(index, conf)
	}
	return false
}

// snapshot records the configuration of a snapshot, which replaces those in the log up to the snapshot's end.
func (c *configurations) snapshot(m *marker) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := newConfiguration(m.ConfigurationIndex, m.Configuration)
	if newest := c.newest.Load(); newest != nil && newest.index > m.Index {
		c.earlier = n
		return
	}
	c.earlier = nil
	c.newest.Store(n)
}

// cutOff is called when the log's entries from first to the end have been deleted.
func (c *configurations) cutOff(first uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for newest := c.newest.Load(); newest != nil && newest.index >= first; newest = c.newest.Load() {
		c.newest.Store(c.earlier)
		c.earlier = nil
	}
}

// Members returns the server ids of the group's voters, by the newest configuration in this
// replica's log. The caller must not change them.
func (g *Group) Members() []string { return g.members.current().voters }

// Replicas returns the server ids of all replicas, including learners. The caller must not change them.
func (g *Group) Replicas() []string { return g.members.current().all }

// reconfigured updates everything that depends on the newest configuration.
func (g *Group) reconfigured() {
	g.watch()
	g.node.changes.look(g)
}

// restored adopts the members of a snapshot that a leader has sent.
func (g *Group) restored(m *marker) {
	g.members.snapshot(m)
	g.reconfigured()
}

// watch makes the failure detector probe the group's current replicas.
func (g *Group) watch() {
	g.members.watching.Lock()
	defer g.members.watching.Unlock()
	now := g.Replicas()
	if g.ctx.Err() != nil || len(now) == len(g.members.watched) && (len(now) == 0 || &now[0] == &g.members.watched[0]) {
		return
	}
	before := g.members.watched
	g.members.watched = now
	g.node.detector.watch(now)
	g.node.detector.unwatch(before)
}

func (g *Group) others(ids []string) []string {
	return without(ids, g.node.ServerID())
}

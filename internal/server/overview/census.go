package overview

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
)

// Shortage lists the stores that lack replicas, whether they sleep or not. The lists are in name
// order, and must not be changed.
type Shortage struct {
	Under      []string  // fewer replicas are available than the store is to have
	NoMajority []string  // no majority of its voters is available
	Here       []string  // stores without a majority that have, or should have, a replica on this node
	Lost       []string  // stores without a majority that cannot regain it automatically
	Since      time.Time // when the last node went down

	awaited map[string]int // by server id: replicas of lost stores that the node expects but will never get
}

// census caches the Shortage. Counting reads all records, so it is done when a node goes down or comes up,
// and after other changes only while something is missing.
type census struct {
	latest atomic.Pointer[roll] // for callers that must not wait; nil before the first count

	mu          sync.Mutex            // guards what follows
	inventories map[string]*inventory // by server id; replaced, never changed
	roll        *roll                 // nil after the inventories have changed
	nodes       string                // the nodes that were up when roll was built
	version     uint64                // the version of the records at that time
	found       Shortage
	due         bool      // found needs recomputing, since roll is newer
	next        time.Time // found may stay outdated until this time
}

// censusShare limits counting to 1/200 of the elapsed time.
const censusShare = 200

// count returns the current state of the cluster's disks, and the stores that lack replicas.
func (s *Service) count(nodes []api.NodeInfo) (*roll, Shortage) {
	c := &s.census
	c.mu.Lock()
	defer c.mu.Unlock()
	present, version, began := presence(nodes), s.cfg.Version(), time.Now()
	for _, n := range nodes {
		present += fmt.Sprint(s.isFit(n))
	}
	moved := present != c.nodes
	if moved || version != c.version || c.roll == nil {
		c.roll, c.nodes, c.version, c.due = s.newRoll(nodes, version), present, version, true
	}
	// Recount at once if a node has finished starting.
	if last := c.latest.Load(); last != nil && len(c.found.NoMajority) > 0 {
		moved = moved ||
			!slices.EqualFunc(last.disks, c.roll.disks, func(a, b disk) bool { return !a.behind || b.behind })
	}
	missing := len(c.found.Under)+len(c.found.NoMajority) > 0 ||
		slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return !n.Up }) ||
		slices.ContainsFunc(c.roll.disks, func(d disk) bool { return !d.empty() })
	if moved || missing && c.due && !began.Before(c.next) {
		c.found = s.shortage(c.roll, nodes)
		c.roll = &roll{c.roll.disks, c.found.NoMajority}
		c.due, c.next = false, began.Add(censusShare*time.Since(began))
	}
	c.latest.Store(c.roll)
	return c.roll, c.found
}

func (s *Service) isFit(n api.NodeInfo) bool {
	return n.Up && n.State == "" && (s.cfg.Short == nil || !s.cfg.Short(n.ServerID))
}

// newRoll builds a roll from the nodes' inventories. The caller holds the mu of the census.
func (s *Service) newRoll(nodes []api.NodeInfo, version uint64) *roll {
	c := &roll{stranded: s.census.found.NoMajority}
	for _, n := range nodes {
		if s.cfg.Lost(n.ServerID) {
			continue
		}
		d := disk{id: n.ServerID, up: n.Up, fit: s.isFit(n), inventory: s.census.inventories[n.ServerID]}
		switch {
		case d.inventory == nil || d.Starting:
			d.inventory, d.behind, d.fit = new(inventory), true, d.fit && d.inventory == nil
		case d.Position < version:
			changed, _, known := s.cfg.Changed(d.Position)
			d.changed, d.behind = changed, !known
		}
		for ids, stores := range d.Voters {
			d.voters = append(d.voters, votersOf{strings.Fields(ids), stores})
		}
		slices.SortFunc(d.voters, func(a, b votersOf) int { return slices.Compare(a.ids, b.ids) })
		c.disks = append(c.disks, d)
	}
	return c
}

func (s *Service) shortage(c *roll, nodes []api.NodeInfo) Shortage {
	found := Shortage{awaited: make(map[string]int)}
	for r := range s.cfg.Records("") {
		st := c.standing(&r)
		if st.available < len(r.Members) {
			found.Under = append(found.Under, r.Store)
		}
		if st.majority() {
			continue
		}
		found.NoMajority = append(found.NoMajority, r.Store)
		here := slices.Contains(r.Members, s.cfg.Server) || slices.Contains(r.Readers, s.cfg.Server)
		for _, d := range c.disks {
			has, _ := d.replicaOf(&r)
			here = here || d.id == s.cfg.Server && has == sound
			if st.lost && has == joining {
				found.awaited[d.id]++
			}
		}
		if here {
			found.Here = append(found.Here, r.Store)
		}
		if st.lost {
			found.Lost = append(found.Lost, r.Store)
		}
	}
	for _, n := range nodes {
		if !n.Up && n.Seen.After(found.Since) {
			found.Since = n.Seen
		}
	}
	return found
}

// Census returns the cluster's nodes, with the replicas that each expects but will never get, and the stores
// that lack replicas.
func (s *Service) Census() ([]api.NodeInfo, Shortage) {
	nodes := s.cfg.Nodes()
	_, found := s.count(nodes)
	for i := range nodes {
		nodes[i].Lost = found.awaited[nodes[i].ServerID]
	}
	return nodes, found
}

// NoMajority returns why a store has no majority and what to do about it, or "" if it has one. lost
// means that waiting does not help. It does not block on a count, so it may be a second out of date.
func (s *Service) NoMajority(store string) (why string, lost bool) {
	c := s.census.latest.Load()
	if c == nil || !includes(c.stranded, store) {
		return "", false
	}
	r, ok := s.cfg.Record(store)
	switch st := c.standing(&r); {
	case !ok || st.majority():
		return "", false
	case st.lost:
		return st.reason() + "; " + LostAdvice, true
	default:
		return st.reason() + "; quorate cluster alerts shows what is missing", false
	}
}

// LostAdvice explains what to do about stores that cannot get a majority back.
const LostAdvice = "quorate recover continues with any copy that is left, and only without one restore a backup: " +
	"see docs/operations/recovering.md#stores-that-are-lost"

// Impact lists the stores that a change of the cluster's nodes would affect. The lists are in name order.
type Impact struct {
	Needed   []string // stores that have no majority without the disk, even when all other nodes are up
	Fragile  []string // other stores that would lose their majority without it, since they lack replicas
	Stranded []string // stores without a majority, whose replicas cannot be copied or moved
}

// Impact asks the nodes which replicas they have at this moment, and finds the stores that depend on the disk
// with the server id, which may be empty.
func (s *Service) Impact(ctx context.Context, serverID string) (im Impact) {
	s.gather(ctx, true)
	c, _ := s.count(s.cfg.Nodes())
	for r := range s.cfg.Records("") {
		needed := c.needs(&r, serverID)
		if needed {
			im.Needed = append(im.Needed, r.Store)
		}
		if !c.standing(&r).majority() {
			im.Stranded = append(im.Stranded, r.Store)
		} else if !needed && !c.standing(&r, nodeOf(serverID)).majority() {
			im.Fragile = append(im.Fragile, r.Store)
		}
	}
	return im
}

// stranded counts the stores without a majority that are not awake, and names the first ones.
func stranded(noMajority []string, awake []api.StoreLeader, named int) (first []string, count int) {
	if len(noMajority) == 0 {
		return nil, 0
	}
	skip := make(map[string]bool)
	for _, l := range awake {
		if includes(noMajority, l.Store) {
			skip[l.Store] = true
		}
	}
	for _, name := range noMajority {
		if len(first) == named {
			break
		}
		if !skip[name] {
			first = append(first, name)
		}
	}
	return first, len(noMajority) - len(skip)
}

// presence returns a string that changes whenever a node goes down or comes up.
func presence(nodes []api.NodeInfo) (text string) {
	for _, n := range nodes {
		text += fmt.Sprint(n.Name, n.ServerID, n.Up, " ")
	}
	return text
}

// upOf returns the names of the nodes that are up.
func upOf(nodes []api.NodeInfo) map[string]bool {
	up := make(map[string]bool)
	for _, n := range nodes {
		if n.Up {
			up[n.Name] = true
		}
	}
	return up
}

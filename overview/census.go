package overview

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
)

// Shortage is which stores miss nodes. It follows from the records alone, and so it is known of
// stores that sleep. The lists are in name order, and nobody's to change.
type Shortage struct {
	Under      []string  // a node with a replica is down
	NoMajority []string  // half of them are, or more
	Here       []string  // those without a majority that have a replica on this node
	Since      time.Time // when the last of the nodes went
}

// census keeps the shortage. It takes a look at all records, so it is counted when a node goes or
// comes, and after changes of the records only while something is missing.
type census struct {
	mu      sync.Mutex // guards what follows
	found   Shortage
	nodes   string    // which were up then
	version uint64    // of the records then
	next    time.Time // before which changes of the records are not counted
}

// censusShare bounds counting to a two hundredth of the time.
const censusShare = 200

func (s *Service) shortage(nodes []api.NodeInfo) Shortage {
	c := &s.census
	c.mu.Lock()
	defer c.mu.Unlock()
	up, version, began := upOf(nodes), s.cfg.Version(), time.Now()
	missing := len(up) < len(nodes) || len(c.found.Under) > 0
	if c.nodes == presence(nodes) && (!missing || version == c.version || began.Before(c.next)) {
		return c.found
	}
	var found Shortage
	for r := range s.cfg.Records("") {
		there := countUp(r.Members, up)
		if there < len(r.Members) {
			found.Under = append(found.Under, r.Store)
		}
		if there <= len(r.Members)/2 {
			found.NoMajority = append(found.NoMajority, r.Store)
			if slices.Contains(r.Members, s.cfg.Server) || slices.Contains(r.Readers, s.cfg.Server) {
				found.Here = append(found.Here, r.Store)
			}
		}
	}
	for _, n := range nodes {
		if !n.Up && n.Seen.After(found.Since) {
			found.Since = n.Seen
		}
	}
	c.found, c.nodes, c.version, c.next = found, presence(nodes), version, began.Add(censusShare*time.Since(began))
	return found
}

// stranded counts the stores without a majority that are not awake, and names the first ones.
func stranded(noMajority []string, awake []api.StoreLeader, named int) (first []string, count int) {
	if len(noMajority) == 0 {
		return nil, 0
	}
	skip := make(map[string]bool)
	for _, l := range awake {
		if _, found := slices.BinarySearch(noMajority, l.Store); found {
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

// presence is another text whenever a node has gone or come.
func presence(nodes []api.NodeInfo) (text string) {
	for _, n := range nodes {
		text += fmt.Sprint(n.Name, n.Up, " ")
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

func countUp(serverIDs []string, up map[string]bool) (n int) {
	for _, id := range serverIDs {
		if name, _, _ := strings.Cut(id, "~"); up[name] {
			n++
		}
	}
	return n
}

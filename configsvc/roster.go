package configsvc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// rosterStream is the stream of the config store that records the cluster's members. No store has this name.
const rosterStream = api.ClusterStore

// eventCluster is the type of the events in rosterStream. Each holds the whole roster, so a later build may
// make changes of new kinds.
const eventCluster = "ClusterChanged"

// Roster records which disks are the cluster's nodes. Records of stores name nodes, so a disk that is
// replaced is one change, however many stores it has replicas of.
type Roster struct {
	Epoch uint64       `json:"epoch"` // counts the changes; 0 for the roster at formation
	Level int          `json:"level"` // see Level
	Nodes []RosterNode `json:"nodes"` // in name order
	// Replicas is the default number of replicas of a store. If it is 0, see Roster.replicas.
	Replicas int `json:"replicas,omitempty"`
	// Settings are the cluster's other settings.
	Settings api.ClusterSettings `json:"settings,omitzero"`
	// Spreads is set if replicas are spread automatically. That begins when a node is added, a zone is
	// named, or an operator asks, so that an upgrade alone moves nothing.
	Spreads bool `json:"spreads,omitempty"`
	// Gone are the server ids of disks that have left, and are refused forever.
	Gone []string `json:"gone,omitempty"`
}

// RosterNode is one node.
type RosterNode struct {
	Name     string `json:"name"`
	ServerID string `json:"server_id"`
	Zone     string `json:"zone,omitempty"`
	Drained  bool   `json:"drained,omitempty"` // it leads nothing and gets no new replicas
	Leaving  bool   `json:"leaving,omitempty"` // it is removed as soon as no store needs it
	Reader   bool   `json:"reader,omitempty"`  // it never votes, and has only the stores that name it
}

// rosterChange is the data of an event.
type rosterChange struct {
	// Change is added, replaced, drained, undrained, leaving, removed, set, level, balance or upgraded.
	Change string `json:"change"`
	Node   string `json:"node,omitempty"`
	Roster Roster `json:"roster"`
}

// FoundersRoster is the roster of a cluster whose members have not changed.
func FoundersRoster(founders []string) Roster {
	var r Roster
	for _, id := range founders {
		r.Nodes = append(r.Nodes, RosterNode{Name: raftnode.ServerName(id), ServerID: id})
	}
	r.sort()
	return r
}

func (r *Roster) sort() {
	slices.SortFunc(r.Nodes, func(a, b RosterNode) int { return cmp.Compare(a.Name, b.Name) })
}

// Clone returns a roster that can be changed.
func (r Roster) Clone() Roster {
	r.Nodes, r.Gone, r.Settings.Thresholds = slices.Clone(r.Nodes), slices.Clone(r.Gone),
		maps.Clone(r.Settings.Thresholds)
	return r
}

// Find returns the node of the name, which can be changed in place, or nil.
func (r *Roster) Find(name string) *RosterNode {
	i := slices.IndexFunc(r.Nodes, func(n RosterNode) bool { return n.Name == name })
	if i < 0 {
		return nil
	}
	return &r.Nodes[i]
}

// Add adds a node.
func (r *Roster) Add(name, serverID string) {
	r.Nodes = append(r.Nodes, RosterNode{Name: name, ServerID: serverID})
	r.sort()
}

// Remove removes a node. Its disk can never rejoin.
func (r *Roster) Remove(name string) {
	r.Nodes = slices.DeleteFunc(r.Nodes, func(n RosterNode) bool {
		if n.Name == name {
			r.Gone = append(r.Gone, n.ServerID)
		}
		return n.Name == name
	})
}

// ServerIDs returns the ids of all nodes' disks.
func (r Roster) ServerIDs() []string {
	ids := make([]string, len(r.Nodes))
	for i, n := range r.Nodes {
		ids[i] = n.ServerID
	}
	return ids
}

// IDsOf returns the server ids of the nodes that are in the roster.
func (r *Roster) IDsOf(names []string) []string {
	ids := make([]string, 0, len(names))
	for _, name := range names {
		if n := r.Find(name); n != nil {
			ids = append(ids, n.ServerID)
		}
	}
	return ids
}

// applyRoster updates the projection with an event of the roster's stream.
func (p *projection) applyRoster(e api.Event) error {
	if e.Type != eventCluster && e.Type != eventReaders {
		return fmt.Errorf("config event %d has the unknown type %q: this node needs a newer version",
			e.Position, e.Type)
	}
	var c rosterChange
	if err := json.Unmarshal(e.Data, &c); err != nil {
		return fmt.Errorf("config event %d of %s: %w", e.Position, e.Stream, err)
	}
	if c.Roster.Level > Level {
		return fmt.Errorf("config event %d finishes an upgrade to a later release: this node needs a newer version",
			e.Position)
	}
	if p.roster.Level < followersLevel && c.Roster.Level >= followersLevel {
		p.upgraded = e.Time
	}
	if len(c.Roster.Gone) > len(p.roster.Gone) {
		p.departed = e.Time
	}
	c.Roster.Epoch = e.Version + 1
	p.roster, p.position = c.Roster, e.Position
	for _, at := range p.places {
		at.follow(&p.roster)
	}
	return nil
}

// Roster returns the roster as this node knows it.
func (s *Service) Roster() Roster {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.roster
}

// Departed returns when a disk last left the cluster, or the zero time.
func (s *Service) Departed() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.departed
}

// ChangeRoster lets decide modify the newest roster, and writes the result. This node must lead the config
// store. If decide changes nothing, nothing is written. ChangeRoster returns the resulting roster.
func (s *Service) ChangeRoster(
	ctx context.Context, change, node string, decide func(r *Roster) *api.Error,
) (Roster, *api.Error) {
	for {
		if err := s.Catchup(ctx, api.ReadOptions{}); err != nil { // proves leadership, and sees earlier writes
			return Roster{}, err
		}
		now := s.Roster()
		next := now.Clone()
		s.complete(&next)
		if err := decide(&next); err != nil {
			return now, err
		}
		if reflect.DeepEqual(now, next) {
			return now, nil
		}
		next.Epoch = now.Epoch + 1
		data, err := json.Marshal(rosterChange{Change: change, Node: node, Roster: next})
		if err != nil {
			return now, api.AsError(err)
		}
		res, aerr := s.store.Load().Append(&replica.Append{
			Stream:   rosterStream,
			Expected: int64(now.Epoch) - 1,
			Events:   []api.NewEvent{{Type: next.eventType(), Data: data}},
		})
		switch {
		case aerr == nil:
			err := s.waitFor(ctx, func() bool { return s.state.roster.Epoch > res.Version })
			return s.Roster(), err
		case errors.Is(aerr, api.ErrWrongVersion) && ctx.Err() == nil:
			continue
		}
		return now, aerr
	}
}

// CanLeave returns an error if the node could never leave under the roster next, because stores need it.
func (s *Service) CanLeave(next Roster, node string) *api.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	moved := make(map[string]bool)
	var bound []string
	for _, m := range s.state.moves(s.state.order.from(""), &next, len(s.cfg.Founders), s.conditions(&next)) {
		moved[m.store] = true
		if slices.Contains(m.on, node) {
			bound = append(bound, m.store)
		}
	}
	for name, e := range s.state.entries {
		if !e.deleted && !moved[name] && slices.Contains(e.on, node) {
			bound = append(bound, name)
		}
	}
	if len(bound) == 0 {
		return nil
	}
	slices.Sort(bound)
	stores := "store " + bound[0] + " has"
	if len(bound) > 1 {
		stores = fmt.Sprintf("%d stores, %s for instance, have", len(bound), bound[0])
	}
	return api.ErrBadRequest.With("%s more replicas than there are nodes without %s; "+
		"let another node in first (quorate cluster add), "+
		"or have fewer replicas (quorate cluster set --replicas, quorate store update --replicas)", stores, node)
}

// Copies returns how many replicas of stores would be copied if next became the roster. The stores in
// except, which is sorted, are not counted.
func (s *Service) Copies(next Roster, except []string) (copies int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	places := make(map[string][]string)
	for _, m := range s.state.moves(s.state.order.from(""), &next, len(s.cfg.Founders), s.conditions(&next)) {
		places[m.store] = m.on
	}
	for name, e := range s.state.entries {
		if _, skip := slices.BinarySearch(except, name); skip || e.deleted {
			continue
		}
		on, moved := places[name]
		if !moved {
			on = e.on
		}
		for _, id := range append(next.IDsOf(on), next.readersOf(e.options(), on)...) {
			if !slices.Contains(e.voters, id) && !slices.Contains(e.readers, id) {
				copies++
			}
		}
	}
	return copies
}

// DescribeRoster returns the kind of change in an event of the roster's stream, and the affected node. node
// is empty if the change is not about a single node.
func DescribeRoster(e api.Event) (change, node string, err error) {
	var c rosterChange
	err = json.Unmarshal(e.Data, &c)
	return c.Change, c.Node, err
}

// Version returns the position of this node's copy of the configuration. It grows with each change.
func (s *Service) Version() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.position
}

// Applied returns how far this node has the config store's log. It takes none of the service's locks.
func (s *Service) Applied() uint64 { return s.store.Load().Applied() }

// Converged returns the Version up to which this node has opened and closed its stores.
func (s *Service) Converged() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.opened
}

// Record returns a store's record as this node knows it.
func (s *Service) Record(name string) (api.StoreRecord, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.get(name)
}

// WasOn reports whether the node may have had a vote in the store: the store was placed on the node at some
// time, or has had readers. A recovery may have given one of those readers the only vote.
func (s *Service) WasOn(store, node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.state.find(store)
	return e != nil && (slices.Contains(e.on, node) || slices.Contains(e.formerNodes(), node) || e.hadReaders)
}

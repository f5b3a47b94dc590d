package node

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/internal/server/overview"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
)

// startOverview starts the overview service, which either monitors the cluster or copies the results from the
// node that does.
func (n *Node) startOverview() error {
	started, reach := time.Now(), reach{node: n}
	n.overview.Start(overview.Config{
		Self: n.cfg.Name, Server: n.identity.ServerID(),
		Nodes:   func() []api.NodeInfo { members, _ := n.directory.Nodes(); return members },
		Records: n.records, Record: n.config.Load().Record, Version: n.config.Load().Version,
		OwedDrops: (&owedErasures{node: n}).all,
		Followers: n.Followers, Backups: n.config.Load().Backups, Count: n.config.Load().Count,
		Changed: n.config.Load().Changed, BackupJobs: n.config.Load().BackupJobs.All,
		Asleep: n.stores.Asleep, Awake: n.awake, Closed: n.closed, Lost: n.directory.IsLost,
		Short: n.isShort, Turns: raftnode.Turns,
		Holdings: func() (overview.Holdings, uint64) {
			// Read first, so that the holdings are at least as new as the position.
			position := n.config.Load().Converged()
			return overview.Holdings(n.stores.Holdings()), position
		},
		Remnants: func(stores []uint64) overview.Remnants { return overview.Remnants(n.stores.Remnants(stores)) },
		WasOn:    n.config.Load().WasOn,
		Config: func() (string, uint64) {
			s, ok := n.stores.Get(api.ConfigStore)
			if !ok {
				return "", 0
			}
			l := s.Seen()
			if l.Leader == n.identity.ServerID() && l.Role != raftnode.Serving {
				return "", 0
			}
			return l.Leader, l.Term
		},
		Moved: func(ctx context.Context, leader string) {
			if s, ok := n.stores.Get(api.ConfigStore); ok {
				s.WaitLeadership(ctx, func(l raftnode.Leadership) bool { return l.Leader != leader })
			}
		},
		Facts: func() overview.Facts {
			reach.look()
			f := overview.Facts{
				Started: started, Behind: n.stores.Lagging(),
				Trouble: n.directory.Trouble(), Full: n.stores.DataDisk.Full(),
			}
			f.Owed, f.Refused = n.stores.Owed(), n.refusedStores()
			f.Differing, f.DamagedAlone = n.stores.Differing()
			for _, erasure := range n.stores.UnackedErasures() {
				f.Unacked = append(f.Unacked, overview.UnackedErasure(erasure))
			}
			f.Hub, f.HubSince = n.bus.Hub.Lost()
			f.Free, f.Total = n.stores.Space()
			_, f.Copying = n.stores.Replicas()
			for _, failed := range n.stores.Failures() {
				if failed.Lasts() {
					f.Damaged = append(f.Damaged, failed.Spec.Name)
				}
			}
			return f
		},
		Own: n.own, Survey: n.bus.Leaderships.Survey, Clocks: n.directory.Clocks, Certificates: n.certificates,
		Ask: n.bus.Ask,
		Publish: func(tokens []string, event any) {
			n.bus.Publisher.Publish(api.Subjects{Prefix: n.cfg.Prefix}.Of(tokens...), event)
		},
		Placer:   n.config.Load().Placer,
		Move:     n.bus.Leaderships.Move,
		Settings: func() api.ClusterSettings { return n.config.Load().Roster().Settings },
		Logger:   n.cfg.Logger,
	})
	return n.answer(overview.AskReport, overview.AskTable, overview.AskAlerts, overview.AskHomes, overview.AskRemnants)
}

// answer registers the overview service as the handler of these requests from other nodes.
func (n *Node) answer(questions ...string) error {
	for _, what := range questions {
		if err := n.bus.OnQuestion(what, func(ctx context.Context, question []byte) (any, error) {
			return n.overview.Answer(ctx, what, question)
		}); err != nil {
			return fmt.Errorf("answer other nodes: %w", err)
		}
	}
	return nil
}

// certificates returns the expiring certificates that this node presents or trusts.
func (n *Node) certificates() (all []overview.Certificate) {
	for _, c := range n.cfg.Certificates.InUse() {
		all = append(all, overview.Certificate{Name: c.Name, Until: c.Until})
	}
	return all
}

// leads reports a change of this node's leadership to the overview.
func (n *Node) leads(s *stores.Store, l raftnode.Leadership) {
	n.overview.Leads(overview.Claim{
		Store: s.Name(), Incarnation: s.Spec().Incarnation, Term: l.Term, Since: l.Since,
		Previous: raftnode.ServerName(l.Previous), Reason: l.Reason,
		Over: l.Role != raftnode.Serving,
	})
}

// reach remembers which members this node could not reach when the overview was last updated.
type reach struct {
	node   *Node
	mu     sync.Mutex // guards missed
	missed []string
}

// look stops reporting this node as the leader of stores for which it cannot reach a majority, and resumes
// when it can again. It acts only when the set of unreachable nodes has changed.
func (r *reach) look() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.node.raft.Missed()
	if slices.Equal(now, r.missed) {
		return
	}
	r.missed = now
	for _, s := range r.node.stores.List() {
		for view := s.Seen(); ; {
			r.node.leads(s, view)
			again := s.Seen()
			if again.Role == view.Role && again.Term == view.Term {
				break
			}
			view = again // the role or term has changed, and the stale report may have overwritten the new one
		}
	}
}

// own returns the facts that only this node reports about itself.
func (n *Node) own() (o overview.Own) {
	o = overview.Own{
		Unready: n.waits(), Warnings: n.directory.Warnings(), Arriving: n.stores.Copying(),
		Exposed: n.Exposed(), Why: make(map[string]string),
	}
	_, o.Strangers = n.directory.Nodes()
	for _, f := range n.stores.Failures() {
		why := f.Err.Error()
		if f.Note != "" {
			why += "; " + f.Note
		}
		o.Why[f.Spec.Name] = why
		if !f.Lasts() {
			o.Closed = append(o.Closed, f.Spec.Name)
		}
	}
	maps.Copy(o.Why, n.stores.NoRoom())
	return o
}

// awake returns the stores that are awake here and have no leader, sorted by name. With led it includes those
// that have a leader.
func (n *Node) awake(led bool) (list []api.StoreLeader) {
	for _, s := range n.stores.All() {
		if (led || s.Seen().Leader == "") && !s.Asleep() {
			list = append(list, cluster.LeaderOf(s))
		}
	}
	slices.SortFunc(list, func(a, b api.StoreLeader) int { return strings.Compare(a.Store, b.Store) })
	return list
}

// closed returns the stores whose replicas cannot be opened here.
func (n *Node) closed() (names []string) {
	for _, f := range n.stores.Failures() {
		names = append(names, f.Spec.Name)
	}
	return names
}

// records yields the store records after the given name. It holds one page of them at a time.
func (n *Node) records(after string) iter.Seq[api.StoreRecord] {
	return func(yield func(api.StoreRecord) bool) {
		q := api.ConfigListRequest{Consistency: api.Local, After: after, Limit: 128}
		for more := true; more; {
			page, err := n.config.Load().List(context.Background(), q, func(string) bool { return true })
			if err != nil { // a local read never waits, so an error means that the node is stopping
				return
			}
			for _, r := range page.Stores {
				if !yield(r) {
					return
				}
			}
			q.After, more = page.Next, page.Next != ""
		}
	}
}

// waits returns what this node is waiting for before it can be ready, or "".
func (n *Node) waits() string {
	switch {
	case n.stopping.Load():
		return "the node is stopping"
	case !n.directory.IsFormed():
		return "the node is not in a cluster yet: " + n.directory.Reason()
	case !n.serving.Load():
		if why := n.directory.Trouble(); why != "" && n.apart.Load() {
			return why
		}
		return "the node is opening its stores"
	case n.api != nil && n.lacksUsers():
		return "a change of the users has not reached the node, so its HTTP API refuses requests; " +
			"check that the other nodes can reach its Raft port"
	}
	if n.complete.Load() { // replicas that arrive later are moving here from other nodes
		return ""
	}
	nodes, _ := n.overview.Census()
	_, copying := n.stores.Replicas()
	for _, node := range nodes {
		if node.ServerID == n.identity.ServerID() {
			copying -= node.Lost
		}
	}
	if copying > 0 {
		return fmt.Sprintf("%d replicas are being copied to this node", copying)
	}
	if closed := n.stores.Reopening(); closed > 0 {
		return fmt.Sprintf("the node is opening its stores: %d to go", closed)
	}
	n.complete.Store(true)
	return ""
}

// Situation returns what this node knows, from which all problems are derived.
func (n *Node) Situation() overview.Situation {
	if n.serving.Load() {
		return n.overview.Situation()
	}
	members, strangers := n.directory.Nodes()
	return overview.Situation{
		Now: time.Now(), Self: n.cfg.Name, Nodes: members, Own: &overview.Own{Unready: n.waits(), Strangers: strangers},
	}
}

// Health reports whether the node is ready and which stores have a problem here.
func (n *Node) Health() *api.HealthResponse {
	at := n.Situation()
	return at.Health()
}

// Ready reports whether the node has joined, can read the configuration and has recovered its
// replicas; and if not, why.
func (n *Node) Ready() (bool, string) {
	h := n.Health()
	return h.Ready, h.Reason
}

// Leaders returns the leadership table: all of it, or what has changed since a revision.
func (n *Node) Leaders(ctx context.Context, r api.LeadersRequest) *api.LeadersResponse {
	if !n.serving.Load() {
		return &api.LeadersResponse{
			Type:   api.TypeLeaders,
			Stores: []api.StoreLeader{},
			Nodes:  []api.NodeLeads{},
		}
	}
	return n.bus.Leaderships.Leaders(ctx, r)
}

// Alerts returns the alerts that are currently raised.
func (n *Node) Alerts() *api.AlertsResponse {
	if !n.serving.Load() {
		return &api.AlertsResponse{Type: api.TypeAlerts, Alerts: []api.Alert{}}
	}
	return n.overview.Alerts()
}

// configApplied returns 0 until the configuration is open.
func (n *Node) configApplied() uint64 {
	if config := n.config.Load(); config != nil {
		return config.Applied()
	}
	return 0
}

// Backups returns the stores that have a good backup, or are expected to.
func (n *Node) Backups() []api.BackupStatus {
	if !n.serving.Load() {
		return nil
	}
	return n.config.Load().Backups()
}

// Violations returns how many appends have not fitted each schema at this node.
func (n *Node) Violations() map[string]uint64 {
	counts := map[string]uint64{}
	if table := n.schemas.Table(); table != nil {
		for _, v := range table.All() {
			counts[v.Name] = v.Violations()
		}
	}
	return counts
}

// Followers returns the followers of patterns, from this node's copy of the configuration.
func (n *Node) Followers() (list []api.Follower) {
	if config := n.config.Load(); config != nil {
		all, _ := config.Followers.All() // an unreadable state is reported as a damaged replica
		for _, f := range all {
			list = append(list, f.Follower)
		}
	}
	return list
}

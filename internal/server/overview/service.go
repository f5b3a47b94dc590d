package overview

import (
	"cmp"
	"context"
	"encoding/json"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Config is what a Service needs of its node.
type Config struct {
	Self    string                                       // this node's name
	Nodes   func() []api.NodeInfo                        // the cluster's nodes
	Records func(after string) iter.Seq[api.StoreRecord] // in name order
	Count   func() int                                   // the number of records
	Record  func(store string) (api.StoreRecord, bool)
	Version func() uint64 // changes with each change of the records
	// Config returns the server id of the config store's leader, as far as it is known, and its term.
	Config func() (leader string, term uint64)
	Moved  func(ctx context.Context, leader string) // blocks until the config store has another leader, or ctx is done
	Server string                                   // this node's server id
	Facts  func() Facts                             // this node's state
	Own    func() Own                               // what only this node reports
	// Changed returns the stores whose records have changed after a Version, and the Version up to which that
	// holds. ok is false if the changes are unknown.
	Changed func(after uint64) (stores []string, version uint64, ok bool)
	Asleep  func(store string) (since time.Time, ok bool) // whether this node has a replica that sleeps
	// Awake returns this node's awake stores without a leader, sorted by name. With led it includes the
	// others.
	Awake  func(led bool) []api.StoreLeader
	Closed func() []string // stores whose replicas cannot be opened on this node
	// Holdings returns this node's holdings, and the Version of the store records that the node has applied.
	Holdings func() (Holdings, uint64)
	WasOn    func(store, node string) bool  // whether the record ever named the node; see configsvc
	Remnants func(stores []uint64) Remnants // this node's leftover copies of the stores with these record IDs
	Lost     func(serverID string) bool     // whether a recovery has declared the disk lost
	Short    func(serverID string) bool     // whether the disk is below its reserve; may be nil
	// Turns returns a store's members in the order in which elections prefer them, other things being equal.
	Turns func(members []string, id uint64) []string
	// Survey returns the leaders of the stores that are awake on the nodes that this node reaches.
	Survey       func(ctx context.Context) []api.StoreLeader
	Clocks       func() map[string]time.Duration // by member: how far its clock is ahead of this node's; may be nil
	Certificates func() []Certificate            // those that this node presents or trusts; may be nil
	OwedDrops    func() []UnackedErasure         // see Watched; may be nil
	Followers    func() []api.Follower           // of patterns; may be nil
	Backups      func() []api.BackupStatus       // the backup status of each store that has a backup; may be nil
	BackupJobs   func() ([]api.BackupJob, error) // the continuous backups; may be nil
	Ask          func(ctx context.Context, serverID, what string, question []byte) ([]byte, error)
	Publish      func(subject []string, event any)     // subject has the tokens after the prefix
	Move         func(context.Context, api.Move) error // moves a leadership, if the target lags little
	Placer       Placer
	// Settings returns the cluster's settings; zero values select the defaults.
	Settings func() api.ClusterSettings
	Now      func() time.Time
	Logger   *slog.Logger
}

// Questions between nodes.
const (
	AskReport   = "report"   // what do you lead, and what is your state?
	AskTable    = "overview" // what has changed in the leadership table?
	AskAlerts   = "alerts"   // which alerts do you know of?
	AskHomes    = "homes"    // which stores are assigned to which nodes? Or: assign this one
	AskRemnants = "remnants" // which copies of these stores do you have, other than replicas?
	AskHoldings = "holdings" // which of your replicas differ from the records? Answered before Start, too
)

const (
	reportWait = 2 * time.Second        // the longest wait before a report is sent, with new facts
	askWithin  = 2 * reportWait         // timeout for another node's answer
	askAgain   = 200 * time.Millisecond // pause before a retry after an error
	// gatherWakes is the pause after changes that are only wakes and sleeps, so that not every node asks
	// after each one.
	gatherWakes = 100 * time.Millisecond
	staleAfter  = 5 * time.Second // a copy of the table that has had no update for this long is stale
)

// Service holds the leadership table on every node. The watcher, which is the node that leads the config
// store, builds the table; the other nodes copy it.
type Service struct {
	Homes Homes

	cfg    Config
	ledger *ledger
	table  *leadershipTable
	cancel context.CancelFunc
	wg     sync.WaitGroup

	started   atomic.Bool // cfg is set
	counted   atomic.Bool // the other nodes were asked for their holdings
	spreading atomic.Pointer[api.Spreading]
	own       ownInventory
	census    census
	reported  struct {
		sync.Mutex
		facts Facts
		at    time.Time
	}

	mu      sync.Mutex   // guards what follows
	alarms  alarms       // the alerts as they were last published
	private *alarms      // this node's findings while there is no watcher and another node publishes, or nil
	heard   time.Time    // when the copy of the table was last known to be current
	by      string       // the watcher's name
	watch   *watcher     // nil unless this node is the watcher
	other   watch.Signal // alerts or assignments have changed
	spoke   bool         // this node has published alerts while there was no watcher; used only by run
	looked  time.Time    // when lookAlone last ran; used only by run
}

// New returns a service that does nothing until Start. Leads may be called before Start.
func New() *Service {
	s := &Service{ledger: newLedger(), table: newLeadershipTable()}
	s.Homes.s = s
	s.Homes.assigned.Store(new(assignments))
	return s
}

// Start begins to watch the cluster, or to copy the table from the node that does, until Close.
func (s *Service) Start(cfg Config) {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	s.cfg, s.looked = cfg, cfg.Now().Add(staleAfter) // a watcher should be known by then
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	own, position := cfg.Holdings() // so that the first count knows this node's replicas
	s.census.inventories = map[string]*inventory{cfg.Server: {Holdings: own, Position: position}}
	s.started.Store(true)
	s.wg.Go(func() { s.run(ctx) })       // ends with Close
	s.wg.Go(func() { s.keepCount(ctx) }) // ends with Close
}

// Close stops the service.
func (s *Service) Close() {
	if s.cancel != nil {
		s.cancel()
	}
	s.wg.Wait()
}

// Leads records that this node has started or stopped leading a store.
func (s *Service) Leads(c Claim) { s.ledger.note(c) }

func (s *Service) run(ctx context.Context) {
	for ctx.Err() == nil {
		switch leader, term := s.cfg.Config(); leader {
		case "":
			watch.Pause(ctx, askAgain)
		case s.cfg.Server:
			s.lead(ctx, term)
		default:
			s.follow(ctx, leader)
		}
		s.lookAlone(ctx)
	}
}

// await returns when happened is signalled, after atMost, or when ctx is done.
func await(ctx context.Context, happened <-chan struct{}, atMost time.Duration) {
	timer := time.NewTimer(atMost)
	defer timer.Stop()
	select {
	case <-happened:
	case <-timer.C:
	case <-ctx.Done():
	}
}

// tableQuestion asks for the changes of the leadership table.
type tableQuestion struct {
	After *api.Revision `json:"after,omitempty"`
	// The asking node, and the version of its alerts.
	From   string  `json:"from,omitempty"`
	Alarms uint64  `json:"alarms,omitempty"`
	Homes  *uint64 `json:"homes,omitempty"` // the version of the asking node's assignments
	// Published is what the node published while there was no watcher. The watcher continues from there,
	// since it may have just started and know nothing of those alerts.
	Published *alarms `json:"told,omitempty"`
}

// tableAnswer is the copy that a node gets from the watcher.
type tableAnswer struct {
	Leaders *api.LeadersResponse `json:"leaders"`
	Alarms  alarms               `json:"alarms"`
	By      string               `json:"by"`
	Homes   *assignments         `json:"homes,omitempty"` // nil if the node already has them

	Spreading *api.Spreading `json:"spreading,omitempty"`
}

// follow copies the changes from the watcher.
func (s *Service) follow(ctx context.Context, leader string) {
	s.table.mu.Lock()
	now := s.table.revision
	s.table.mu.Unlock()
	s.mu.Lock()
	has := s.alarms
	s.mu.Unlock()
	q := tableQuestion{After: &now, From: s.cfg.Self, Alarms: has.Version, Homes: &s.Homes.assigned.Load().Version}
	if s.spoke {
		q.Published = &has
	}
	question, err := json.Marshal(q)
	if err == nil {
		var raw []byte
		ask, cancel := context.WithTimeout(ctx, askWithin)
		s.wg.Go(func() { // ends with ask
			s.cfg.Moved(ask, leader)
			cancel() // a dead leader never answers
		})
		raw, err = s.cfg.Ask(ask, leader, AskTable, question)
		cancel()
		var a tableAnswer
		if err == nil {
			err = json.Unmarshal(raw, &a)
		}
		if err == nil && a.Leaders != nil {
			if a.Homes != nil { // before the table, whose change makes clients ask where stores will wake
				s.Homes.assigned.Store(a.Homes)
			}
			s.table.copyFrom(a.Leaders)
			s.spreading.Store(a.Spreading)
			s.mu.Lock()
			s.alarms, s.private, s.heard, s.by = a.Alarms, nil, s.cfg.Now(), a.By
			s.mu.Unlock()
			s.spoke = false
			if onlySleepAndWake(a.Leaders) {
				watch.Pause(ctx, gatherWakes)
			}
			return
		}
	}
	if now, _ := s.cfg.Config(); now == leader {
		watch.Pause(ctx, askAgain)
	}
}

// onlySleepAndWake reports whether there are changes, and all are of stores that wake or fall asleep.
func onlySleepAndWake(res *api.LeadersResponse) bool {
	return res.Changes && len(res.Stores) > 0 && !slices.ContainsFunc(res.Stores, func(l api.StoreLeader) bool {
		return !l.Asleep && l.Reason != api.ReasonWake
	})
}

// Answer answers another node's question.
func (s *Service) Answer(ctx context.Context, what string, question []byte) (any, error) {
	ctx, cancel := context.WithTimeout(ctx, reportWait)
	defer cancel()
	switch what {
	case AskHoldings:
		var q holdingsQuestion
		if err := json.Unmarshal(question, &q); err != nil {
			return nil, err
		}
		return s.inventory(q), nil
	case AskRemnants:
		var q remnantsQuestion
		if err := json.Unmarshal(question, &q); err != nil {
			return nil, err
		}
		return s.cfg.Remnants(q.Stores), nil
	case AskAlerts:
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.alarms, nil
	case AskHomes:
		var q homeQuestion
		if err := json.Unmarshal(question, &q); err != nil {
			return nil, err
		}
		return s.Homes.answer(q), nil
	case AskReport:
		var q reportQuestion
		if err := json.Unmarshal(question, &q); err != nil {
			return nil, err
		}
		return s.ownReport(ctx, q), nil
	}
	var q tableQuestion
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, err
	}
	w := s.watcher()
	if w == nil {
		return nil, errNotWatching
	}
	<-w.heir
	s.mu.Lock()
	if q.Published != nil {
		s.alarms.add(q.Published)
	}
	other, now := s.other.Next(), s.alarms.Version
	s.mu.Unlock()
	if q.From != "" {
		w.has(q.From, q.Alarms)
		if q.Alarms != now || q.Homes != nil && *q.Homes != s.Homes.assigned.Load().Version {
			cancel()
		}
		go func() { // ends with the answer
			await(ctx, other, reportWait)
			cancel()
		}()
	}
	res := s.table.wait(ctx, q.After)
	assigned := s.Homes.assigned.Load()
	if q.Homes == nil || *q.Homes == assigned.Version {
		assigned = nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return tableAnswer{
		Leaders: res, Alarms: s.alarms, By: s.cfg.Self, Homes: assigned, Spreading: s.spreading.Load(),
	}, nil
}

// watcher returns nil unless this node is the watcher.
func (s *Service) watcher() *watcher {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.watch
}

// fresh reports whether this node is the watcher, or has recently had an answer from the watcher.
func (s *Service) fresh() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.watch != nil && s.watch.hasReports() || !s.heard.IsZero() && s.cfg.Now().Sub(s.heard) < staleAfter
}

// Leaders returns the leadership table, or what has changed since a revision. fresh is false if this node has
// no copy, or has had no answer from the watcher for a while. Complete turns the result into a reply.
func (s *Service) Leaders(ctx context.Context, r api.LeadersRequest) (res *api.LeadersResponse, fresh bool) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(min(r.WaitMS, api.MaxWait))*time.Millisecond)
	defer cancel()
	for {
		fresh = s.fresh()
		if !fresh || r.WaitMS == 0 || r.After == nil {
			res = s.table.get(r.After)
			break
		}
		step, done := context.WithTimeout(ctx, staleAfter) // time out, to check again whether the copy is stale
		res = s.table.wait(step, r.After)
		done()
		if res.Revision != *r.After || ctx.Err() != nil {
			break
		}
	}
	res.Nodes = s.table.sums(s.cfg.Nodes())
	return res, fresh
}

// facts returns this node's state.
func (s *Service) facts() Facts {
	f := s.cfg.Facts()
	if s.cfg.Certificates != nil {
		f.Certificates = s.cfg.Certificates()
	}
	return f
}

// Situation returns what this node knows about itself and about the other nodes.
func (s *Service) Situation() Situation {
	own, at := s.cfg.Own(), s.situation()
	at.Facts[s.cfg.Self] = s.facts()
	at.Own, at.Leaders, at.OnlyHere = &own, s.cfg.Awake(len(at.Shortage.Here) > 0), true
	return at
}

func (s *Service) situation() Situation {
	at := Situation{Now: s.cfg.Now(), Self: s.cfg.Self, Facts: make(map[string]Facts), Limits: s.limits()}
	at.Nodes, at.Shortage = s.Census()
	for _, n := range at.Nodes {
		if s.cfg.Lost(n.ServerID) {
			at.GivenUp = append(at.GivenUp, n.Name)
		}
	}
	if s.cfg.Clocks != nil {
		at.Clocks = s.cfg.Clocks()
	}
	return at
}

// Alerts returns the alerts that are currently raised.
func (s *Service) Alerts() *api.AlertsResponse {
	s.mu.Lock()
	defer s.mu.Unlock()
	res := &api.AlertsResponse{
		Type: api.TypeAlerts, Alerts: cmp.Or(s.private, &s.alarms).Raised, Thresholds: s.limits(),
	}
	if res.Alerts == nil {
		res.Alerts = []api.Alert{}
	}
	if s.watch != nil || s.cfg.Now().Sub(s.heard) < staleAfter {
		res.By = s.by
	}
	return res
}

// limits returns the thresholds in effect.
func (s *Service) limits() map[string]float64 {
	limits := make(map[string]float64, len(Thresholds))
	maps.Copy(limits, Thresholds)
	maps.Copy(limits, s.cfg.Settings().Thresholds)
	return limits
}

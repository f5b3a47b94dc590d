package overview

import (
	"cmp"
	"context"
	"encoding/json"
	"iter"
	"log/slog"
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
	Count   func() int                                   // of the records
	Record  func(store string) (api.StoreRecord, bool)
	Version func() uint64                            // another number after each change of the records
	Config  func() (leader string, term uint64)      // server id of the node that leads the store config, as far as is known
	Moved   func(ctx context.Context, leader string) // returns when another node leads it, or with ctx
	Server  string                                   // this node's server id
	Facts   func() Facts                             // how this node is
	Own     func() Own                               // what it alone tells of itself
	// Changed names the records that have changed since a Version, up to another; ok: that is known.
	Changed func(after uint64) (stores []string, version uint64, ok bool)
	Asleep  func(store string) (since time.Time, ok bool) // whether this node has a replica that sleeps
	Awake   func(led bool) []api.StoreLeader              // on this node without a leader, by name; led: the others too
	Closed  func() []string                               // stores whose replicas cannot be opened on this node
	// Holdings returns this node's holdings, and the Version of the records that it has carried out.
	Holdings func() (Holdings, uint64)
	WasOn    func(store, node string) bool  // whether the record has named the node, see configsvc
	Remnants func(stores []uint64) Remnants // this node's, of the stores with these record IDs
	Lost     func(serverID string) bool     // whether a recovery has declared the disk lost
	Short    func(serverID string) bool     // whether the disk is below its reserve; nil: none is
	// Turns orders the members of the store with the ID as elections do among equals.
	Turns func(members []string, id uint64) []string
	// Survey says who leads the stores that are awake on the nodes that this one reaches.
	Survey       func(ctx context.Context) []api.StoreLeader
	Clocks       func() map[string]time.Duration // by member: how far its clock is ahead of this node's; nil: not known
	Certificates func() []Certificate            // that this node shows others, or trusts; nil: none
	Backups      func() []api.BackupStatus       // of the stores that have one; nil: none
	Ask          func(ctx context.Context, serverID, what string, question []byte) ([]byte, error)
	Publish      func(subject []string, event any)     // tokens behind the prefix
	Move         func(context.Context, api.Move) error // a leadership, if the node is close behind
	Placer       Placer
	// Settings are what the cluster has set; zero values are the defaults.
	Settings func() api.ClusterSettings
	Now      func() time.Time
	Logger   *slog.Logger
}

// Questions between nodes.
const (
	AskReport   = "report"   // what do you lead, and how are you?
	AskView     = "overview" // what has changed in the view?
	AskAlerts   = "alerts"   // which alerts do you know of?
	AskHomes    = "homes"    // which stores are assigned to which nodes? Or: assign this one
	AskRemnants = "remnants" // what else than replicas do you have of these stores?
	AskHoldings = "holdings" // which of your replicas differ from the records? Answered before Start, too
)

const (
	reportWait  = 2 * time.Second        // a report comes at the latest then, with new facts
	askWithin   = 2 * reportWait         // for the answer
	askAgain    = 200 * time.Millisecond // after an error
	gatherWakes = 100 * time.Millisecond // after news of wakes and sleeps alone, so that every node does not ask after each
	staleAfter  = 5 * time.Second        // a copy that has heard nothing for so long is old
)

// Service has the view, on every node. The one that leads the store config makes it.
type Service struct {
	Homes Homes

	cfg    Config
	ledger *ledger
	view   *view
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
	alarms  alarms       // as they were published
	private *alarms      // what this node has found while none watches and another one publishes, or nil
	heard   time.Time    // when the copy was known to be new last
	by      string       // the node that watches
	watch   *watcher     // nil unless this node does
	other   watch.Signal // alerts or assignments have changed
	spoke   bool         // it has published alerts then; run's own, too
	looked  time.Time    // when the node looked for itself last, as none watches; run's own
}

// New returns a service that Start starts. Leads may be called before.
func New() *Service {
	s := &Service{ledger: newLedger(), view: newView()}
	s.Homes.s = s
	s.Homes.assigned.Store(new(assignments))
	return s
}

// Start begins to watch or to follow, until Close.
func (s *Service) Start(cfg Config) {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	s.cfg, s.looked = cfg, cfg.Now().Add(staleAfter) // one that watches is found by then
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	own, position := cfg.Holdings() // so that the first count knows this node's replicas
	s.census.inventories = map[string]*inventory{cfg.Server: {Holdings: own, Position: position}}
	s.started.Store(true)
	s.wg.Go(func() { s.run(ctx) })       // ends with Close
	s.wg.Go(func() { s.keepCount(ctx) }) // ends with Close
}

// Close ends what Start has begun.
func (s *Service) Close() {
	if s.cancel != nil {
		s.cancel()
	}
	s.wg.Wait()
}

// Leads notes that this node leads a store, or does no longer.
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

// await returns when something has happened, after so long, or with ctx.
func await(ctx context.Context, happened <-chan struct{}, atMost time.Duration) {
	timer := time.NewTimer(atMost)
	defer timer.Stop()
	select {
	case <-happened:
	case <-timer.C:
	case <-ctx.Done():
	}
}

// viewQuestion asks for what has changed.
type viewQuestion struct {
	After *api.Revision `json:"after,omitempty"`
	// Who asks, and which alerts it has.
	From   string  `json:"from,omitempty"`
	Alarms uint64  `json:"alarms,omitempty"`
	Homes  *uint64 `json:"homes,omitempty"` // the version of its assignments.
	// Told is what the node has published while none watched. The one that watches goes on from there:
	// it may have been started a moment ago, and know nothing of it.
	Told *alarms `json:"told,omitempty"`
}

// viewAnswer is the copy that a node takes.
type viewAnswer struct {
	Leaders *api.LeadersResponse `json:"leaders"`
	Alarms  alarms               `json:"alarms"`
	By      string               `json:"by"`
	Homes   *assignments         `json:"homes,omitempty"` // nil: the node has them

	Spreading *api.Spreading `json:"spreading,omitempty"`
}

// follow copies what has changed at the node that watches.
func (s *Service) follow(ctx context.Context, leader string) {
	s.view.mu.Lock()
	now := s.view.revision
	s.view.mu.Unlock()
	s.mu.Lock()
	has := s.alarms
	s.mu.Unlock()
	q := viewQuestion{After: &now, From: s.cfg.Self, Alarms: has.Version, Homes: &s.Homes.assigned.Load().Version}
	if s.spoke {
		q.Told = &has
	}
	question, err := json.Marshal(q)
	if err == nil {
		var raw []byte
		ask, cancel := context.WithTimeout(ctx, askWithin)
		s.wg.Go(func() { // ends with ask
			s.cfg.Moved(ask, leader)
			cancel() // one that has died answers nothing
		})
		raw, err = s.cfg.Ask(ask, leader, AskView, question)
		cancel()
		var a viewAnswer
		if err == nil {
			err = json.Unmarshal(raw, &a)
		}
		if err == nil && a.Leaders != nil {
			if a.Homes != nil { // first: the view's change has clients ask for them
				s.Homes.assigned.Store(a.Homes)
			}
			s.view.copyFrom(a.Leaders)
			s.spreading.Store(a.Spreading)
			s.mu.Lock()
			s.alarms, s.private, s.heard, s.by = a.Alarms, nil, s.cfg.Now(), a.By
			s.mu.Unlock()
			if s.spoke = false; onlySleepAndWake(a.Leaders) {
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
	return res.Changes && len(res.Stores) > 0 && !slices.ContainsFunc(res.Stores, func(l api.StoreLeader) bool { return !l.Asleep && l.Reason != api.ReasonWake })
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
	var q viewQuestion
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, err
	}
	w := s.watcher()
	if w == nil {
		return nil, errNotWatching
	}
	<-w.heir
	s.mu.Lock()
	if q.Told != nil {
		s.alarms.add(q.Told)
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
	res := s.view.wait(ctx, q.After)
	assigned := s.Homes.assigned.Load()
	if q.Homes == nil || *q.Homes == assigned.Version {
		assigned = nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return viewAnswer{Leaders: res, Alarms: s.alarms, By: s.cfg.Self, Homes: assigned, Spreading: s.spreading.Load()}, nil
}

// watcher returns nil unless this node watches.
func (s *Service) watcher() *watcher {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.watch
}

// fresh reports whether this node has heard lately of the one that watches, or is it.
func (s *Service) fresh() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.watch != nil && s.watch.whole() || !s.heard.IsZero() && s.cfg.Now().Sub(s.heard) < staleAfter
}

// Leaders returns the view, or what has changed since a revision. fresh is false when this node has
// no copy, or has not heard of the one that watches for a while. Complete makes a reply of it.
func (s *Service) Leaders(ctx context.Context, r api.LeadersRequest) (res *api.LeadersResponse, fresh bool) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(min(r.WaitMS, api.MaxWait))*time.Millisecond)
	defer cancel()
	for {
		if fresh = s.fresh(); !fresh || r.WaitMS == 0 || r.After == nil {
			res = s.view.get(r.After)
			break
		}
		step, done := context.WithTimeout(ctx, staleAfter) // the copy may grow old meanwhile
		res = s.view.wait(step, r.After)
		done()
		if res.Revision != *r.After || ctx.Err() != nil {
			break
		}
	}
	res.Nodes = s.view.sums(s.cfg.Nodes())
	return res, fresh
}

// facts are how this node is.
func (s *Service) facts() Facts {
	f := s.cfg.Facts()
	if s.cfg.Certificates != nil {
		f.Certificates = s.cfg.Certificates()
	}
	return f
}

// Situation is what this node knows of itself, and of the others as far as it sees them.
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

// Alerts returns what is raised now.
func (s *Service) Alerts() *api.AlertsResponse {
	s.mu.Lock()
	defer s.mu.Unlock()
	res := &api.AlertsResponse{Reply: api.Reply{Type: api.TypeAlerts}, Alerts: cmp.Or(s.private, &s.alarms).Raised, Thresholds: s.limits()}
	if res.Alerts == nil {
		res.Alerts = []api.Alert{}
	}
	if s.watch != nil || s.cfg.Now().Sub(s.heard) < staleAfter {
		res.By = s.by
	}
	return res
}

// limits returns the thresholds that hold.
func (s *Service) limits() map[string]float64 {
	limits := make(map[string]float64, len(Thresholds))
	for kind, value := range Thresholds {
		limits[kind] = value
	}
	for kind, value := range s.cfg.Settings().Thresholds {
		limits[kind] = value
	}
	return limits
}

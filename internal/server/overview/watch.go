package overview

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// errNotWatching is the answer of a node that does not lead the config store.
var errNotWatching = errors.New("this node does not watch the cluster")

const (
	lookEvery = time.Second // interval between checks of alerts and the balance
	// settleFor is how long a new watcher waits for a node's first report before it considers that node's
	// leaderships lost.
	settleFor = 3 * time.Second
	// spreadWithin is how long others may take to receive alerts before these are published.
	spreadWithin = time.Second
)

// watcher is the state of the node that watches the cluster, besides the leadership table.
type watcher struct {
	began    time.Time
	balancer *balancer
	mover    *mover
	settled  atomic.Bool // each node that is up has reported once
	// Closed once the previous watcher's alerts are adopted; until then other nodes keep theirs.
	heir     chan struct{}
	position uint64                           // changes of the records are merged up to here; used only by lead
	fitness  struct{ seen, announced string } // see announceHomes; used only by lead

	mu        sync.Mutex // guards what follows
	nodes     map[string]*watched
	dirty     map[string]news // by store, for the next merge
	kick      chan struct{}
	moved     map[string]moves       // by store
	starts    map[string][]time.Time // by node: when it was started, within an hour
	alarms    map[string]uint64      // by node: the version of the alerts that it has
	announced chan struct{}          // capacity 1; signalled when alarms changes
}

// moves lists when a store's leader changed, within migrationWithin. A recreated store starts a new list.
type moves struct {
	incarnation uint64
	times       []time.Time
}

// has records which version of the alerts a node has.
func (w *watcher) has(node string, version uint64) {
	w.mu.Lock()
	w.alarms[node] = version
	w.mu.Unlock()
	select {
	case w.announced <- struct{}{}:
	default:
	}
}

// watched is what a node has reported.
type watched struct {
	process uint64
	leads   map[string]Claim
	unled   map[string]unled
	facts   Facts
}

// unled tells which list of a node's Unled a store is in.
type unled int

const (
	waiting unled = iota + 1
	closed
)

// touch marks all stores that the node has reported for the next merge. w.mu must be held.
func (n *watched) touch(w *watcher) {
	for store := range n.leads {
		w.touch(store, false)
	}
	for store := range n.unled {
		w.touch(store, false)
	}
}

// hasReports reports whether all first reports have arrived, or were awaited for long enough.
func (w *watcher) hasReports() bool { return w.settled.Load() || time.Since(w.began) > settleFor }

func newWatcher() *watcher {
	return &watcher{
		began: time.Now(), nodes: make(map[string]*watched), dirty: make(map[string]news),
		moved: make(map[string]moves), alarms: make(map[string]uint64), announced: make(chan struct{}, 1),
		starts: make(map[string][]time.Time), heir: make(chan struct{}), kick: make(chan struct{}, 1),
	}
}

// lead watches the cluster as long as this node leads the config store in the term.
func (s *Service) lead(ctx context.Context, term uint64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.table.begin(term)
	s.spoke = false
	w := newWatcher()
	w.balancer = &balancer{s: s, w: w, wish: make(chan struct{}, 1)}
	w.position = s.cfg.Version()
	w.mover = &mover{s: s, w: w, wish: make(chan struct{}, 1), refused: make(map[uint64]refusal)}
	s.mu.Lock()
	s.watch, s.by = w, s.cfg.Self
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		s.watch, s.heard = nil, s.cfg.Now()
		s.mu.Unlock()
	}()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { // ends after gatherWithin
		defer close(w.heir)
		var homes sync.WaitGroup
		defer homes.Wait()
		homes.Go(func() { s.Homes.inherit(ctx) }) // ends after gatherWithin
		s.inherit(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.alarms.Term = term
	})
	pulled := make(map[string]bool) // by server id
	ticked := true                  // records are checked once a second; by then most new stores have a leader
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	wg.Go(func() { w.balancer.run(ctx) }) // ends with ctx
	wg.Go(func() { w.mover.run(ctx) })    // ends with ctx
	before := ""                          // which nodes were up when all stores were merged last
	for {
		nodes := s.cfg.Nodes()
		for _, n := range nodes {
			if !pulled[n.ServerID] {
				pulled[n.ServerID] = true
				wg.Go(func() { s.pull(ctx, w, n.Name, n.ServerID) }) // ends with ctx
			}
		}
		if up := presence(nodes); up != before {
			before = up
			s.touchAll(w)
		}
		position := w.position
		if ticked {
			position = s.touchChanged(w)
			s.announceHomes(w, nodes)
		}
		s.merge(w)
		w.position = position
		select {
		case <-w.kick:
			ticked = false
			continue
		case <-tick.C:
			ticked = true
		case <-ctx.Done():
			return
		}
		if leader, now := s.cfg.Config(); leader != s.cfg.Server || now != term {
			return
		}
		s.alert(ctx, w)
	}
}

// announceHomes makes clients that follow the leadership table fetch all of it when a change of the nodes has
// changed where sleeping stores will wake. It waits until the next tick, by which the other nodes have
// noticed that change too.
func (s *Service) announceHomes(w *watcher, nodes []api.NodeInfo) {
	replicas, _ := s.count(nodes)
	now := replicas.fitness()
	if w.fitness.announced == "" {
		w.fitness.announced = now
	}
	if now == w.fitness.seen && now != w.fitness.announced {
		w.fitness.announced = now
		if s.notAmong(s.table.awake()) > 0 {
			s.table.skip()
		}
	}
	w.fitness.seen = now
}

// pull asks a node for its reports, one after the other.
func (s *Service) pull(ctx context.Context, w *watcher, name, serverID string) {
	var q reportQuestion
	var asked time.Time
	for ctx.Err() == nil {
		if time.Since(asked) >= lookEvery {
			q.Unsure, asked = s.unsure(w, name), time.Now()
		}
		r, err := s.report(ctx, serverID, q)
		if err != nil {
			watch.Pause(ctx, askAgain)
			continue
		}
		q = reportQuestion{Process: r.Process, Seq: r.Seq}
		w.noteReport(name, r, s.cfg.Now())
	}
}

// unsure returns the node's stores that may have fallen asleep without a report from their leader.
func (s *Service) unsure(w *watcher, node string) (stores []string) {
	awake, nodes := s.table.list(), s.cfg.Nodes()
	up := upOf(nodes)
	replicas, _ := s.count(nodes)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range awake {
		if l.Leader != "" || !slices.Contains(l.Members, node) {
			continue
		}
		if r, ok := s.cfg.Record(l.Store); ok && !w.leaderless(&r, up, replicas) {
			stores = append(stores, l.Store)
		}
	}
	return stores
}

func (s *Service) report(ctx context.Context, serverID string, q reportQuestion) (Report, error) {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	if serverID == s.cfg.Server {
		wait, end := context.WithTimeout(ctx, reportWait)
		defer end()
		return s.ownReport(wait, q), nil
	}
	var r Report
	err := s.ask(ctx, serverID, AskReport, q, &r)
	return r, err
}

func (w *watcher) noteReport(name string, r Report, now time.Time) {
	w.mu.Lock()
	n := w.nodes[name]
	if n != nil && r.Whole { // recheck what the node led before, since it may have restarted
		n.touch(w)
	}
	if n == nil || r.Whole {
		if n == nil || n.process != r.Process {
			w.starts[name] = append(within(w.starts[name], now, time.Hour), r.Facts.Started)
		}
		n = &watched{leads: make(map[string]Claim)}
		w.nodes[name] = n
	}
	n.process, n.facts = r.Process, r.Facts
	for _, c := range r.Leads {
		w.touch(c.Store, false)
		if c.asleep() {
			w.dirty[c.Store] = news{w.dirty[c.Store].record, &c}
		}
		if c.Over {
			delete(n.leads, c.Store)
		} else {
			n.leads[c.Store] = c
		}
	}
	for _, c := range r.Asleep {
		w.dirty[c.Store] = news{w.dirty[c.Store].record, &c}
	}
	if r.Unled != nil {
		w.noteUnled(n, r.Unled)
	}
	w.mu.Unlock()
	select {
	case w.kick <- struct{}{}:
	default:
	}
}

// noteUnled replaces the node's previously reported Unled. w.mu must be held.
func (w *watcher) noteUnled(n *watched, u *Unled) {
	now := make(map[string]unled)
	for how, stores := range [...][]string{waiting: u.Waiting, closed: u.Closed} {
		for _, store := range stores {
			now[store] = unled(how)
			if n.unled[store] != now[store] {
				w.touch(store, false)
			}
		}
	}
	for store := range n.unled {
		if now[store] == 0 {
			w.touch(store, false)
		}
	}
	n.unled = now
}

func within(times []time.Time, now time.Time, d time.Duration) []time.Time {
	return slices.DeleteFunc(times, func(t time.Time) bool { return now.Sub(t) > d })
}

// alert raises and clears alerts.
func (s *Service) alert(ctx context.Context, w *watcher) {
	if !w.hasReports() || !s.counted.Load() {
		return
	}
	<-w.heir
	at := s.situation()
	at.Watched, at.Leaders = s.watched(), s.table.list()
	w.mu.Lock()
	for name, n := range w.nodes {
		at.Facts[name] = n.facts
	}
	for store, m := range w.moved {
		m.times = within(m.times, at.Now, migrationWithin)
		if len(m.times) == 0 {
			delete(w.moved, store)
			continue
		}
		w.moved[store], at.Watched.Moved[store] = m, len(m.times)
	}
	w.mu.Unlock()
	s.raise(&at, func() { s.spread(ctx, w) }, true)
}

func (s *Service) watched() *Watched {
	w := &Watched{Passing: s.passing(), Moved: make(map[string]int), Risks: s.cfg.Placer.Risks()}
	if s.cfg.Followers != nil {
		w.Followers = s.cfg.Followers()
	}
	if s.cfg.OwedDrops != nil {
		w.OwedDrops = s.cfg.OwedDrops()
	}
	if s.cfg.Backups != nil {
		w.Backups = s.cfg.Backups()
	}
	if s.cfg.BackupJobs != nil {
		w.BackupJobs, _ = s.cfg.BackupJobs() // an unreadable state is reported as a damaged replica
	}
	return w
}

func names(ids []string) []string {
	out := make([]string, len(ids))
	for i, id := range ids {
		out[i] = nodeOf(id)
	}
	return out
}

func serverIDs(nodes []api.NodeInfo) []string {
	ids := make([]string, len(nodes))
	for i, n := range nodes {
		ids[i] = n.ServerID
	}
	return ids
}

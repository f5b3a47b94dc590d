package overview

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
)

// errNotWatching is what a node answers that does not lead the store config any more, or not yet.
var errNotWatching = errors.New("this node does not watch the cluster")

const (
	lookEvery = time.Second // at alerts and the balance
	// settleFor is how long the one that begins to watch waits for a node's first report before it
	// takes what the node led for lost.
	settleFor = 3 * time.Second
	// spreadWithin is how long others may take to hear of alerts before these are published.
	spreadWithin = time.Second
)

// watcher is what the node that watches knows beyond the view.
type watcher struct {
	began   time.Time
	settled atomic.Bool // each node that is up has reported once

	mu     sync.Mutex // guards what follows
	nodes  map[string]*watched
	dirty  map[string]bool // stores of which nodes have said something new
	kick   chan struct{}
	wish   chan struct{}          // somebody asks for the balance
	moved  map[string]moves       // by store
	starts map[string][]time.Time // by node: when it was started, within an hour
	now    bool                   // leaderships are to be spread without waiting, as somebody asked
	alarms map[string]uint64      // by node: the version of the alerts that it has
	told   chan struct{}          // has room for one; filled when alarms changes
}

// moves is when a store's leader changed, within migrationWithin. One that was made anew is another
// one.
type moves struct {
	incarnation uint64
	times       []time.Time
}

// has notes which alerts a node has.
func (w *watcher) has(node string, version uint64) {
	w.mu.Lock()
	w.alarms[node] = version
	w.mu.Unlock()
	select {
	case w.told <- struct{}{}:
	default:
	}
}

// watched is what a node has reported.
type watched struct {
	process, seq uint64
	leads        map[string]Claim
	facts        Facts
	heard        bool
}

// whole reports whether the first reports are there, or were waited for long enough.
func (w *watcher) whole() bool { return w.settled.Load() || time.Since(w.began) > settleFor }

func newWatcher() *watcher {
	return &watcher{
		began: time.Now(), nodes: make(map[string]*watched), dirty: make(map[string]bool),
		moved: make(map[string]moves), alarms: make(map[string]uint64), told: make(chan struct{}, 1), starts: make(map[string][]time.Time),
		kick: make(chan struct{}, 1), wish: make(chan struct{}, 1),
	}
}

// lead watches the cluster as long as this node leads the store config in the term.
func (s *Service) lead(ctx context.Context, term uint64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.view.begin(term)
	s.spoke = false
	w := newWatcher()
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
	pulled := make(map[string]bool) // by server id
	ticked := true                  // a look at all stores costs something, so they are looked at once a second
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	wg.Go(func() { s.balancer(ctx, w) }) // ends with ctx
	var version uint64                   // of the records when all stores were merged last
	before := ""                         // which nodes were up then
	for {
		up := ""
		for _, n := range s.cfg.Nodes() {
			up += fmt.Sprint(n.Name, n.Up, " ")
			if !pulled[n.ServerID] {
				pulled[n.ServerID] = true
				wg.Go(func() { s.pull(ctx, w, n.Name, n.ServerID) }) // ends with ctx
			}
		}
		if now := s.cfg.Version(); ticked && now != version || up != before || !w.settled.Load() {
			version, before = now, up
			s.merge(w, s.cfg.Records(), true)
		} else {
			s.merge(w, s.news(w), false)
		}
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

// pull asks a node for its reports, one after the other.
func (s *Service) pull(ctx context.Context, w *watcher, name, serverID string) {
	var q reportQuestion
	for ctx.Err() == nil {
		r, err := s.report(ctx, serverID, q)
		if err != nil {
			pause(ctx, askAgain)
			continue
		}
		q = reportQuestion{Process: r.Process, Seq: r.Seq}
		w.noteReport(name, r, s.cfg.Now())
	}
}

func (s *Service) report(ctx context.Context, serverID string, q reportQuestion) (Report, error) {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	if serverID == s.cfg.Server {
		wait, end := context.WithTimeout(ctx, reportWait)
		defer end()
		r := s.ledger.report(wait, q)
		r.Facts = s.facts()
		return r, nil
	}
	question, err := json.Marshal(q)
	if err != nil {
		return Report{}, err
	}
	raw, err := s.cfg.Ask(ctx, serverID, AskReport, question)
	if err != nil {
		return Report{}, err
	}
	var r Report
	return r, json.Unmarshal(raw, &r)
}

func (w *watcher) noteReport(name string, r Report, now time.Time) {
	w.mu.Lock()
	n := w.nodes[name]
	if n != nil && r.Whole { // what it led before it was started anew
		for store := range n.leads {
			w.dirty[store] = true
		}
	}
	if n == nil || r.Whole {
		if n == nil || n.process != r.Process {
			w.starts[name] = append(within(w.starts[name], now, time.Hour), r.Facts.Started)
		}
		n = &watched{leads: make(map[string]Claim)}
		w.nodes[name] = n
	}
	n.process, n.seq, n.facts, n.heard = r.Process, r.Seq, r.Facts, true
	for _, c := range r.Leads {
		w.dirty[c.Store] = true
		if c.Over {
			delete(n.leads, c.Store)
		} else {
			n.leads[c.Store] = c
		}
	}
	w.mu.Unlock()
	select {
	case w.kick <- struct{}{}:
	default:
	}
}

func within(times []time.Time, now time.Time, d time.Duration) []time.Time {
	return slices.DeleteFunc(times, func(t time.Time) bool { return now.Sub(t) > d })
}

// news returns the records of the stores of which nodes have said something new.
func (s *Service) news(w *watcher) (records []api.StoreRecord) {
	w.mu.Lock()
	dirty := w.dirty
	w.dirty = make(map[string]bool)
	w.mu.Unlock()
	for store := range dirty {
		if r, ok := s.cfg.Record(store); ok {
			records = append(records, r)
		}
	}
	return records
}

// merge brings the view of these stores up to date: a store is led by the node that is up and says so
// of the newest term. all says that there are no others.
func (s *Service) merge(w *watcher, records []api.StoreRecord, all bool) {
	now := s.cfg.Now()
	up := make(map[string]bool)
	for _, n := range s.cfg.Nodes() {
		up[n.Name] = n.Up
	}
	records = append(records, api.StoreRecord{Store: api.ConfigStore, Members: serverIDs(Voters(s.cfg.Nodes()))})
	w.mu.Lock()
	defer w.mu.Unlock()
	silent := false
	for name, is := range up {
		if n := w.nodes[name]; is && (n == nil || !n.heard) {
			silent = true
		}
	}
	if !silent {
		w.settled.Store(true)
	}
	there := make(map[string]bool, len(records))
	for _, r := range records {
		there[r.Store] = true
		l := api.StoreLeader{Store: r.Store, Members: names(r.Members)}
		for name, n := range w.nodes {
			c, leads := n.leads[r.Store]
			if leads && up[name] && (r.Incarnation == 0 || c.Incarnation == r.Incarnation) && c.Term > l.Term {
				l.Leader, l.Term, l.Since, l.Reason, l.Previous = name, c.Term, c.Since.UTC(), c.Reason, c.Previous
			}
		}
		if l.Leader == "" {
			old, known := s.view.leaderOf(r.Store)
			if known && silent && !w.whole() { // it may be led by one that has not reported yet
				continue
			}
			l.Term, l.Reason, l.Since = old.Term, "its leader is gone", now.UTC()
			if known && old.Leader == "" {
				l.Since, l.Reason = old.Since, old.Reason
			}
		}
		s.tell(w, l, r.Incarnation, now)
	}
	if !all {
		return
	}
	for _, l := range s.view.list() {
		if !there[l.Store] {
			l.Dropped, l.Leader, l.Since = true, "", now.UTC()
			s.tell(w, l, 0, now)
			delete(w.moved, l.Store)
		}
	}
}

// tell puts a store into the view, and publishes it when that is a change. w.mu is held.
func (s *Service) tell(w *watcher, l api.StoreLeader, incarnation uint64, now time.Time) {
	old, known := s.view.leaderOf(l.Store)
	l, revision, changed := s.view.set(l)
	if !changed {
		return
	}
	if before := cmp.Or(old.Leader, old.Previous); known && l.Leader != "" && before != "" && before != l.Leader {
		m := w.moved[l.Store]
		if m.incarnation != incarnation {
			m = moves{incarnation: incarnation}
		}
		m.times = append(within(m.times, now, migrationWithin), now)
		w.moved[l.Store] = m
	}
	s.cfg.Publish([]string{api.ClusterStore, api.ClassEvent, "leadership", l.Store}, &api.LeadershipEvent{
		Type: api.TypeLeadershipEvent, ID: nuid.Next(), Time: now.UTC(), StoreLeader: l, Revision: revision,
	})
}

// alert raises and clears alerts.
func (s *Service) alert(ctx context.Context, w *watcher) {
	if !w.whole() {
		return
	}
	at := s.situation()
	at.Watched, at.Leaders = s.watched(), s.view.list()
	w.mu.Lock()
	for name, n := range w.nodes {
		at.Facts[name] = n.facts
	}
	for store, m := range w.moved {
		if m.times = within(m.times, at.Now, migrationWithin); len(m.times) == 0 {
			delete(w.moved, store)
			continue
		}
		w.moved[store], at.Watched.Moved[store] = m, len(m.times)
	}
	w.mu.Unlock()
	s.raise(&at, func() { s.spread(ctx, w) }, true)
}

func (s *Service) watched() *Watched {
	w := &Watched{Wanted: make(map[string]int), Moved: make(map[string]int)}
	if s.cfg.Backups != nil {
		w.Backups = s.cfg.Backups()
	}
	for _, r := range s.cfg.Records() {
		w.Wanted[r.Store] = len(r.Members)
	}
	return w
}

func names(ids []string) []string {
	out := make([]string, len(ids))
	for i, id := range ids {
		out[i], _, _ = strings.Cut(id, "~")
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

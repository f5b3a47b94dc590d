package overview

import (
	"cmp"
	"time"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
)

// news is the reason why the next merge must examine a store.
type news struct {
	record bool   // its record may have changed, or be gone
	slept  *Claim // a node has reported that the store has fallen asleep
}

// touch marks a store for the next merge. w.mu must be held.
func (w *watcher) touch(store string, record bool) {
	n := w.dirty[store]
	n.record = n.record || record
	w.dirty[store] = n
}

// touchChanged marks the stores whose records have changed for the next merge, and returns the position up to
// which changes are covered.
func (s *Service) touchChanged(w *watcher) (position uint64) {
	changed, position, known := s.cfg.Changed(w.position)
	if !known {
		w.position = s.cfg.Version()         // skip the unknown changes; most of those stores are asleep
		if s.notAmong(s.table.awake()) > 0 { // some sleeping stores may have been deleted
			s.table.skip()
		}
		s.touchAll(w)
		return w.position
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, store := range changed {
		w.touch(store, true)
	}
	return position
}

// touchAll marks all stores that may be awake.
func (s *Service) touchAll(w *watcher) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range s.table.list() {
		w.touch(l.Store, true)
	}
	for _, n := range w.nodes {
		n.touch(w)
	}
}

// merge updates the leadership table for the marked stores.
func (s *Service) merge(w *watcher) {
	now, nodes := s.cfg.Now().UTC(), s.cfg.Nodes()
	up := upOf(nodes)
	replicas, _ := s.count(nodes)
	w.mu.Lock()
	defer w.mu.Unlock()
	silent := false
	for name := range up {
		silent = silent || w.nodes[name] == nil
	}
	if !silent {
		defer w.settled.Store(true)
	}
	w.touch(api.ConfigStore, false)
	dirty := w.dirty
	w.dirty = make(map[string]news)
	for store, what := range dirty {
		r, exists := s.cfg.Record(store)
		if store == api.ConfigStore {
			r, exists = api.StoreRecord{Store: store, Members: serverIDs(Voters(nodes))}, true
		}
		old, known := s.table.leaderOf(store)
		if !exists {
			if what.record { // the store was deleted; otherwise its record has yet to reach this node
				old.Store, old.Dropped, old.Asleep, old.Leader, old.Since = store, true, false, "", now
				old.Members = append([]string{}, old.Members...)
				s.setLeader(w, old, 0, now)
				delete(w.moved, store)
			}
			continue
		}
		l := w.leaderOf(&r, up)
		if l.Leader == "" {
			// a store that was just created counts as awake.
			awake := known && !old.Asleep || !known && r.ID > w.position
			l.Term, l.Reason, l.Since = old.Term, "its leader is gone", now
			if known && old.Leader == "" && !old.Asleep {
				l.Since, l.Reason = old.Since, old.Reason
			}
			switch {
			case known && silent && !w.hasReports(): // its leader may be a node that has not reported yet
				w.dirty[store] = what
				continue
			case store == api.ConfigStore || w.leaderless(&r, up, replicas):
			case !awake:
				continue
			default:
				if since, ok := s.slept(&r, what.slept, old.Term); ok {
					l.Asleep, l.Reason, l.Since = true, api.ReasonAsleep, cmp.Or(since, now).UTC()
				}
			}
		}
		s.setLeader(w, l, r.Incarnation, now)
	}
}

// leaderOf returns a store's leader: the node that is up and claims the newest term. w.mu must be held.
func (w *watcher) leaderOf(r *api.StoreRecord, up map[string]bool) api.StoreLeader {
	l := api.StoreLeader{Store: r.Store, Members: names(r.Members)}
	for name, n := range w.nodes {
		c, leads := n.leads[r.Store]
		if leads && up[name] && (r.Incarnation == 0 || c.Incarnation == r.Incarnation) && c.Term > l.Term {
			l.Leader, l.Term, l.Since, l.Reason, l.Previous = name, c.Term, c.Since.UTC(), c.Reason, c.Previous
		}
	}
	return l
}

// leaderless reports whether a member is waiting for a leader of the store, or replicas that cannot be opened
// leave it without a majority. w.mu must be held.
func (w *watcher) leaderless(r *api.StoreRecord, up map[string]bool, replicas *roll) bool {
	var failed []string
	for _, name := range names(r.Members) {
		switch n := w.nodes[name]; {
		case !up[name] || n == nil:
		case n.unled[r.Store] == waiting:
			return true
		case n.unled[r.Store] == closed:
			failed = append(failed, name)
		}
	}
	return len(failed) > 0 && !replicas.standing(r, failed...).majority()
}

// slept reports whether a store that was awake in the term has fallen asleep. One of its replicas must
// confirm that, since a dead leader is just as silent.
func (s *Service) slept(r *api.StoreRecord, said *Claim, term uint64) (since time.Time, ok bool) {
	if said != nil && (said.Term == 0 || said.Term >= term && said.Incarnation == r.Incarnation) {
		return said.Since, true
	}
	return s.cfg.Asleep(r.Store)
}

// setLeader puts a store into the leadership table, and publishes the entry if it has changed. w.mu must be
// held.
func (s *Service) setLeader(w *watcher, l api.StoreLeader, incarnation uint64, now time.Time) {
	old, known := s.table.leaderOf(l.Store)
	l, revision, changed := s.table.set(l)
	if !changed {
		return
	}
	if before := cmp.Or(old.Leader, old.Previous); known && !old.Asleep && l.Reason != api.ReasonWake &&
		l.Leader != "" && before != "" && before != l.Leader {
		m := w.moved[l.Store]
		if m.incarnation != incarnation {
			m = moves{incarnation: incarnation}
		}
		m.times = append(within(m.times, now, migrationWithin), now)
		w.moved[l.Store] = m
	}
	s.cfg.Publish([]string{api.ClusterStore, api.ClassEvent, "leadership", l.Store}, &api.LeadershipEvent{
		Type: api.TypeLeadershipEvent, ID: nuid.Next(), Time: now.UTC(),
		StoreLeader: s.Homes.name(l), Revision: revision,
	})
}

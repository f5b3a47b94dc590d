package sink

import (
	"time"

	"github.com/quorate/quorate/client"
)

// Across is a reader of all stores that match a pattern: a client.Views or a client.Subscriptions.
type Across interface {
	Status() client.AcrossStatus
	Stuck() []client.StuckStore
}

// StuckStore is a store of the pattern whose work is held up.
type StuckStore struct {
	Store  string    `json:"store"`
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
}

// mostNamed is how many stuck stores are listed by /readyz and the metrics, and logged per remindEvery.
const mostNamed = 100

// WorksAcross is like Works, for a pattern. Stuck stores do not keep the worker from being ready.
func (m *Monitor) WorksAcross(source Across) {
	m.Works(func() client.ViewStatus {
		s := source.Status()
		return client.ViewStatus{
			LastPosition: s.Lag, Heard: s.Heard, CaughtUp: s.CaughtUp, Err: s.Err, ReportErr: s.ReportErr,
		}
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	m.across = source
}

// OnStuck logs that a store of the pattern is stuck or, if err is nil, that it has recovered.
func (m *Monitor) OnStuck(store string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil {
		m.failures++
	}
	if time.Since(m.namedSince) >= remindEvery {
		m.named, m.namedSince = 0, time.Now()
	}
	m.named++
	switch {
	case m.named == mostNamed+1:
		m.Log.Warn("more stores get stuck or continue; they are not logged for a minute")
	case m.named > mostNamed:
	case err != nil:
		m.Log.Warn("a store is stuck; the others continue", "stuck", store, "reason", WithRole(err))
	default:
		m.Log.Info("a store is no longer stuck", "stuck", store)
	}
}

// stuck returns up to mostNamed stuck stores, in name order.
func (m *Monitor) stuck() (list []StuckStore) {
	m.mu.Lock()
	source := m.across
	m.mu.Unlock()
	if source == nil {
		return nil
	}
	all := source.Stuck()
	for _, s := range all[:min(len(all), mostNamed)] {
		list = append(list, StuckStore{s.Store, s.Since.UTC(), WithRole(s.Err).Error()})
	}
	return list
}

// logChangesAcross is like logChanges, for the states that a worker for a pattern logs differently.
func (m *Monitor) logChangesAcross(logged, s Status, since time.Duration) bool {
	changed := s.State != logged.State
	switch {
	case s.State == Following && changed:
		m.Log.Info("caught up", "stores", s.Stores, "stuck", s.Stuck)
	case s.State == CatchingUp && (changed || since >= progressEvery && s.Lag != logged.Lag):
		m.Log.Info("catching up", "stores", s.Stores, "lag", s.Lag)
	case s.State == Following && s.Stuck > 0 && since >= remindEvery:
		if list := m.stuck(); len(list) > 0 {
			m.Log.Warn("stores are stuck", "count", s.Stuck, "first", list[0].Store, "reason", list[0].Reason)
		}
	default:
		return false
	}
	return true
}

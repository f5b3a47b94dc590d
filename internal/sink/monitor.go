// Package sink has what SQL views and feeds share. Each runs as a worker: a process that follows
// stores and writes their events elsewhere. Its [Monitor] logs progress and errors, and serves
// health and metrics.
package sink

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// The states of a worker.
const (
	Starting   = "starting"
	Standby    = "standby" // another process does the work
	CatchingUp = "catching_up"
	Following  = "following"
	Waiting    = "waiting" // for the store, or for the destination of the events
)

const (
	lookEvery     = 100 * time.Millisecond
	progressEvery = 2 * time.Second
	remindEvery   = time.Minute
)

// Monitor tracks the state of a worker. Its methods may be called concurrently.
type Monitor struct {
	Kind        string // for example, "view" gives metrics named quorate_view_… with the label view
	Store, Name string // Store may be a pattern
	Log         *slog.Logger

	unmatched sync.Once // logs once that no store matches the pattern; see Await

	mu               sync.Mutex // guards what is below
	standby          bool
	source           func() client.ViewStatus // nil if the worker is not reading
	since            time.Time                // when the source was set
	trouble          error
	heldUp           string // what is delaying the current work
	unlisted         bool   // the last report to the store has failed
	events, failures uint64
	parked           uint64

	across     Across // nil unless the worker reads a pattern
	named      int    // number of calls of OnStuck
	namedSince time.Time
}

// Status is the state of a worker, as served by /readyz.
type Status struct {
	Store    string `json:"store"`
	Name     string `json:"name"`
	Ready    bool   `json:"ready"`
	State    string `json:"state"`
	Reason   string `json:"reason,omitempty"` // why it waits
	Position uint64 `json:"position"`
	Lag      uint64 `json:"lag"`
	// Counts since the process started.
	Events   uint64 `json:"events"`
	Parked   uint64 `json:"parked"`
	Failures uint64 `json:"failures"`

	// These are set for a pattern, which has no position. Only /readyz fills in StuckStores.
	Stores      int          `json:"stores,omitempty"`
	Stuck       int          `json:"stuck,omitempty"`
	StuckStores []StuckStore `json:"stuck_stores,omitempty"`

	reportErr error
}

// StandsBy records that another process is doing the work.
func (m *Monitor) StandsBy() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.standby, m.source, m.across, m.trouble = true, nil, nil, nil
}

// Works records that this process is doing the work. source reports its progress.
func (m *Monitor) Works(source func() client.ViewStatus) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.standby, m.source, m.trouble, m.since = false, source, nil, time.Now()
}

// Failed records why the worker has to retry. The reason stays until the next call of Works or StandsBy.
func (m *Monitor) Failed(why error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.trouble == nil || m.trouble.Error() != why.Error() {
		m.Log.Warn("trying again", "reason", why)
	}
	m.trouble = why
	m.failures++
}

// HeldUp records what is delaying the current work. An empty string clears it.
func (m *Monitor) HeldUp(by string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.heldUp = by
}

// Reported records the result of reporting the worker's progress to the store. Of consecutive failures it
// logs only the first.
func (m *Monitor) Reported(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil && !m.unlisted {
		var advice string
		switch refusal, refused := errors.AsType[*api.Error](err); {
		case refused && refusal.Retryable(), errors.Is(err, context.DeadlineExceeded):
			advice = "; the store cannot take the report at present, as when it has no majority"
		case refused:
			advice = "; that needs a name of its own, and the role consumer or writer"
		}
		m.Log.Warn("the work continues, but the store shows neither its lag nor which erasures it has followed"+
			advice, "reason", WithRole(err))
	}
	m.unlisted = err != nil
}

// Count adds to the counts of processed and parked events.
func (m *Monitor) Count(done, parked int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events += uint64(done)
	m.parked += uint64(parked)
}

// Status returns the worker's state. The worker is ready if it is standing by, or has caught up and is still
// reading the store.
func (m *Monitor) Status() Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	var read client.ViewStatus
	if m.source != nil {
		read = m.source()
	}
	s := Status{
		Store: m.Store, Name: m.Name, State: Starting, Position: read.Position, Lag: read.Lag(),
		Events: m.events, Parked: m.parked, Failures: m.failures, reportErr: read.ReportErr,
	}
	if m.across != nil {
		all := m.across.Status()
		s.Stores, s.Stuck = all.Stores, all.Stuck
	}
	switch {
	case m.heldUp != "":
		s.State, s.Reason = Waiting, m.heldUp
	case m.trouble != nil:
		s.State, s.Reason = Waiting, m.trouble.Error()
	case m.standby:
		s.State, s.Ready = Standby, true
	case errors.Is(read.Err, context.Canceled): // the worker has canceled the read in order to restart it
		s.State = Starting
	case read.Err != nil:
		s.State, s.Reason = Waiting, read.Err.Error()
	case m.source != nil && read.Heard.IsZero() && time.Since(m.since) > askFor:
		s.State, s.Reason = Waiting, fmt.Sprintf("store %s does not answer: it has no leader, or cannot be reached",
			m.Store)
	case !read.Heard.IsZero() && time.Since(read.Heard) > SilentAfter:
		s.State, s.Reason = Waiting,
			fmt.Sprintf("nothing was read from store %s for more than %v: it has no leader, or cannot be reached",
				m.Store, SilentAfter)
	case read.CaughtUp:
		s.State, s.Ready = Following, true
	case !read.Heard.IsZero():
		s.State = CatchingUp
	}
	return s
}

// Run calls work. Meanwhile it logs changes and progress, and serves HTTP if there is an address.
func (m *Monitor) Run(ctx context.Context, address string, work func(context.Context) error) error {
	stop, err := Serve(address, m.Log, m.collect, m.ready)
	if err != nil {
		return err
	}
	defer stop()
	done := make(chan error, 1)
	go func() { done <- work(ctx) }()
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for logged, at := (Status{State: Starting}), time.Now(); ; {
		select {
		case err := <-done:
			return err
		case <-tick.C:
			s := m.Status()
			m.Reported(s.reportErr)
			if ctx.Err() == nil && m.logChanges(logged, s, time.Since(at)) {
				logged, at = s, time.Now()
			}
		}
	}
}

// logChanges logs what has changed since the last logged status, and reports whether it has handled s.
func (m *Monitor) logChanges(logged, s Status, since time.Duration) bool {
	if api.IsPattern(m.Store) && (s.State == Following || s.State == CatchingUp) {
		return m.logChangesAcross(logged, s, since)
	}
	changed := s.State != logged.State
	switch {
	case s.State == Standby && changed:
		m.Log.Info("standing by: another process does the work")
	case s.State == Following && changed:
		m.Log.Info("caught up", "position", s.Position)
	case s.State == CatchingUp && changed:
		m.Log.Info("catching up", "position", s.Position, "of", s.Position+s.Lag)
	case s.State == CatchingUp && since >= progressEvery && s.Position > logged.Position:
		rate := float64(s.Position-logged.Position) / since.Seconds()
		left := time.Duration(float64(s.Lag)/rate+1) * time.Second
		m.Log.Info("catching up",
			"position", s.Position, "of", s.Position+s.Lag, "per_second", int(rate), "left", left.String())
	case s.State == Waiting && changed && s.Failures > logged.Failures: // m.Failed has already logged the error
	case s.State == Waiting && (changed || since >= remindEvery):
		m.Log.Warn("waiting", "reason", s.Reason)
	default:
		return false
	}
	return true
}

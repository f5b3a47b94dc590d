package overview

import (
	"cmp"
	"context"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
)

// raise checks for problems, and raises and clears alerts. Other nodes get the changes before they are
// published, so the next watcher neither repeats nor misses an alert.
func (s *Service) raise(at *Situation, spread func(), publish bool) {
	s.mu.Lock()
	if publish {
		s.private = nil
	} else if s.private == nil {
		s.private = &alarms{Since: s.alarms.Since, Raised: s.alarms.Raised}
	}
	current := cmp.Or(s.private, &s.alarms)
	raised, cleared := current.look(at)
	if len(raised)+len(cleared) > 0 {
		current.Version++
		s.other.Notify()
	}
	s.mu.Unlock()
	if len(raised)+len(cleared) == 0 {
		return
	}
	spread()
	s.announce("raised", raised, publish)
	s.announce("cleared", cleared, publish)
}

// inherit adopts the newest alerts that any node has. A node calls it before it publishes any: it
// may have been restarted, or cut off, since the last ones were raised.
func (s *Service) inherit(ctx context.Context) {
	askEach(ctx, s.cfg.Nodes(), func(ctx context.Context, n api.NodeInfo) {
		var theirs alarms
		if n.ServerID == s.cfg.Server || s.ask(ctx, n.ServerID, AskAlerts, struct{}{}, &theirs) != nil {
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if theirs.newer(&s.alarms) {
			s.alarms = theirs
		}
	})
}

func (s *Service) announce(state string, alerts []api.Alert, publish bool) {
	for _, a := range alerts {
		s.cfg.Logger.Warn("an alert is "+state,
			"kind", a.Kind, "subject", a.Subject, "stores", a.Stores, "text", a.Text)
		if publish {
			s.cfg.Publish([]string{api.ClusterStore, api.ClassEvent, "alert", a.Kind}, &api.AlertEvent{
				Type: api.TypeAlertEvent, ID: nuid.Next(), Time: s.cfg.Now().UTC(),
				State: state, Alert: a, By: s.cfg.Self,
			})
		}
	}
}

// spread returns when all nodes that are up and copy the table have the newest alerts, or after spreadWithin.
func (s *Service) spread(ctx context.Context, w *watcher) {
	ctx, cancel := context.WithTimeout(ctx, spreadWithin)
	defer cancel()
	s.mu.Lock()
	version := s.alarms.Version
	s.mu.Unlock()
	for ctx.Err() == nil {
		missing := false
		w.mu.Lock()
		for _, n := range s.cfg.Nodes() {
			has, follows := w.alarms[n.Name]
			missing = missing || n.Up && follows && has != version
		}
		w.mu.Unlock()
		if !missing {
			return
		}
		await(ctx, w.announced, spreadWithin)
	}
}

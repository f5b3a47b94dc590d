package delivery

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// Fetch is a request for a subscription's events, with what a node adds when it fetches for a pattern. Nodes
// send it to one another, so its JSON names are part of the wire format.
type Fetch struct {
	api.SubscriptionFetchRequest
	Incarnation uint64 `json:"incarnation,omitempty"` // if not 0, a store of another incarnation refuses the fetch
	// Config creates the subscription if it is missing, whatever the store's limit on bytes. With Update, an
	// existing subscription gets these settings, and with SetQuery their query.
	Config      *api.SubscriptionConfig `json:"config,omitempty"`
	Update      bool                    `json:"update,omitempty"`
	SetQuery    bool                    `json:"set_query,omitempty"`
	MayNotWrite bool                    `json:"may_not_write,omitempty"` // the fetch is forbidden if it needs either
	// Since is when the consumer was registered. It may have had events from then on, through an earlier
	// subscription of this name.
	Since time.Time `json:"since,omitzero"`
	// Tentative makes events wait for an acknowledgement even with api.AckNone, since the node may release them.
	Tentative bool `json:"tentative,omitempty"`
	Leased    bool `json:"leased,omitempty"`    // the reply has a lease
	MaxBytes  int  `json:"max_bytes,omitempty"` // a page ends after this many bytes; default api.MaxPageBytes
	// Asking, if not nil, ends the wait when it is done.
	Asking context.Context `json:"-"`
}

// clocksDiffer is an upper bound on the clock skew between two leaders.
const clocksDiffer = time.Minute

// configKept is how long the settings of a fetch stay after their last use, before those that they have replaced may
// return. Two versions of a consumer would otherwise undo each other's settings at each fetch.
const configKept = 30 * time.Second

// succession is what fetches have recently done to a subscription's settings.
type succession struct {
	replaced []api.SubscriptionConfig // the newest few
	used     time.Time                // when a fetch last asked for the present settings
}

// admit reports whether a fetch may have its settings, and records that it does.
func (x *dispatcher) admit(name string, wanted *api.SubscriptionUpdateRequest, present api.SubscriptionConfig) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := x.store.Now()
	maps.DeleteFunc(x.updated, func(_ string, s succession) bool { return now.Sub(s.used) >= configKept })
	s := x.updated[name]
	if wanted.Changes(present) {
		if slices.ContainsFunc(s.replaced, func(c api.SubscriptionConfig) bool { return !wanted.Changes(c) }) {
			return false
		}
		s.replaced = append(s.replaced[max(len(s.replaced)-8, 0):], present)
	}
	if len(s.replaced) > 0 {
		if x.updated == nil {
			x.updated = map[string]succession{}
		}
		x.updated[name] = succession{s.replaced, now}
	}
	return true
}

// errNoEvents answers a fetch without events: the store must stay empty, since a backup may yet be restored into it.
var errNoEvents = api.ErrSubscriptionNotFound.With("the store has no events")

// FetchSubscription asks for events. If there are none, it waits for one until the given time. done is
// called once, with an *api.SubscriptionFetchResponse, when there are events or the wait is over. It writes
// only if the subscription lacks something that r asks for.
func (s *Service) FetchSubscription(
	name string, r Fetch, until time.Time, window Window, done replica.Done,
) *api.Error {
	if err := r.Check(); err != nil {
		return err
	}
	if now := s.replica.Spec().Incarnation; r.Incarnation != 0 && r.Incarnation != now {
		return api.ErrNotReady.With("store %s is being recreated; retry shortly", s.replica.Name())
	}
	switch step, err := s.nextStep(name, &r); {
	case err == errNoEvents:
		go done(s.fetchResponse(name, 0, nil, 0), nil) // ends when the reply is sent
		return nil
	case err != nil:
		return err
	case step != nil:
		return step(func(_ any, err *api.Error) {
			if err != nil && !errors.Is(err, api.ErrSubscriptionExists) { // otherwise another fetch has created it
				done(nil, err)
				return
			}
			r.Update, r.SetQuery = r.Update && err != nil, r.SetQuery && err != nil
			go func() { // ends when the fetch is handed over; it must not read the state on Raft's goroutine
				if err := s.FetchSubscription(name, r, until, window, done); err != nil {
					done(nil, err)
				}
			}()
		})
	}
	return s.fetch(name, r, until, window, done)
}

// nextStep returns the next change that the subscription needs before it serves r, or nil.
func (s *Service) nextStep(name string, r *Fetch) (func(replica.Done) *api.Error, *api.Error) {
	if r.Config == nil && !r.Erasures {
		return nil, nil
	}
	machine := s.replica.Machine
	sub, _, err := machine.Subscription(name)
	switch {
	case err != nil:
		return nil, s.replica.APIError(err)
	case sub == nil && r.Config != nil && machine.LastPosition() == 0:
		return nil, errNoEvents
	case sub == nil && r.MayNotWrite:
		return nil, api.ErrForbidden
	case sub == nil && r.Config != nil:
		return func(done replica.Done) *api.Error { return s.create(name, *r.Config, s.replica.AdmitDisk, done) }, nil
	case sub == nil || sub.Config.View: // the worker refuses the fetch
		return nil, nil
	case r.Config != nil && (r.Update || r.SetQuery):
		changes := r.Config.AsUpdate()
		if !r.Update {
			changes = api.SubscriptionUpdateRequest{Query: changes.Query}
		}
		switch differs := changes.Changes(sub.Config); {
		case differs && r.MayNotWrite:
			return nil, api.ErrForbidden
		case !s.dispatcher.admit(name, &changes, sub.Config):
			return nil, api.ErrNotReady.With("another consumer has replaced this config of subscription %s in store "+
				"%s; this one continues %v after the other's last fetch there", name, s.replica.Name(), configKept)
		case differs:
			return func(done replica.Done) *api.Error { return s.UpdateSubscription(name, changes, done) }, nil
		}
	}
	if !r.Erasures {
		return nil, nil
	}
	follows, restored, err := machine.Follows(name)
	if follows || err != nil {
		return nil, s.apiError(err)
	}
	var skipped api.ErasedAckRequest
	// A restored store does not know which of its events the consumers have had.
	if !restored {
		skipped.UpTo, err = s.erasuresBefore(sub, r.Since)
	}
	return func(done replica.Done) *api.Error { return s.replica.AckErased(name, skipped, done) }, s.apiError(err)
}

// erasuresBefore counts the erasures that the subscription's consumers need not hear of, since they cannot
// have had an event of those streams.
func (s *Service) erasuresBefore(sub *fsm.Subscription, registered time.Time) (_ uint64, failed error) {
	since := sub.Created
	if sub.Acked+sub.Parked+sub.Postponed > 0 {
		since = since.Add(-clocksDiffer)
	}
	if !registered.IsZero() && registered.Before(since) {
		since = registered
	}
	n := sort.Search(int(s.replica.Machine.Gone().Erasures), func(i int) bool {
		list, _, err := s.replica.Machine.Erasures(fsm.ErasureQuery{After: uint64(i), Limit: 1})
		failed = errors.Join(failed, err)
		return len(list) == 0 || !list[0].Time.Before(since)
	})
	return uint64(n), failed
}

func (s *Service) apiError(err error) *api.Error {
	if err == nil {
		return nil
	}
	return s.replica.APIError(err)
}

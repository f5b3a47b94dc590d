package fsm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// subscription returns the subscription with the name, or nil if there is none.
func (v *readTx) subscription(name string) (*Subscription, error) {
	value, err := v.key(subscriptionKey(name))
	if err != nil || value == nil || name == "" {
		return nil, err
	}
	r := newReader(bytes.Clone(value))
	s := &Subscription{
		Name:         string([]byte(name)),
		ID:           r.Uvarint(),
		Created:      time.UnixMicro(r.Varint()).UTC(),
		LastPosition: v.st.position,
	}
	s.Encoded = r.Bytes()
	err = r.End()
	if err == nil {
		err = json.Unmarshal(s.Encoded, &s.Config)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: subscription %s: %w", ErrDamaged, name, err)
	}
	progress, err := v.key(progressKey(name))
	if err != nil {
		return nil, err
	}
	id, err := s.decode(name, progress)
	if err == nil && id != s.ID {
		err = fmt.Errorf("%w: subscription %s has id %d, and its progress %d", ErrDamaged, name, s.ID, id)
	}
	if err != nil {
		return nil, err
	}
	return s, v.describePostponed(s)
}

// HasConfig reports whether the subscription exists with the encoded config. It decodes nothing.
func (f *FSM) HasConfig(name string, encoded []byte) (has bool, err error) {
	err = f.read(func(v *readTx) error {
		value, err := v.key(subscriptionKey(name))
		has = bytes.HasSuffix(value, encoded)
		return err
	})
	return has, err
}

// MayHaveSubscriptions returns false only if the store certainly has no subscription. It does not need the file.
func (f *FSM) MayHaveSubscriptions() bool { return f.Kinds() >= kindSubscription }

// Subscription returns the subscription with the name, or nil if there is none. applied is the index of the
// last applied entry.
func (f *FSM) Subscription(name string) (s *Subscription, applied uint64, err error) {
	err = f.read(func(v *readTx) error {
		if err := v.checkNotRestoring(); err != nil {
			return err
		}
		applied = v.st.applied
		s, err = v.subscription(name)
		return err
	})
	return s, applied, err
}

// Subscriptions lists the subscriptions in name order.
func (f *FSM) Subscriptions() (list []Subscription, applied uint64, err error) {
	err = f.read(func(v *readTx) error {
		if err := v.checkNotRestoring(); err != nil {
			return err
		}
		applied = v.st.applied
		return v.scan(subscriptionKey(""), "", func(key string, _ []byte) (bool, error) {
			found, err := v.subscription(key[1:])
			if found != nil {
				list = append(list, *found)
			}
			return true, err
		})
	})
	return list, applied, err
}

// ParkedEvent is an event that a subscription has stopped trying to deliver.
type ParkedEvent struct {
	Park
	Time time.Time
}

// Parked lists the subscription's parked events after the position. It returns api.ErrSubscriptionNotFound
// if the subscription does not exist.
func (f *FSM) Parked(name string, after uint64, limit int) (list []ParkedEvent, end bool, applied uint64, err error) {
	end = true
	err = f.read(func(v *readTx) error {
		if err := v.checkNotRestoring(); err != nil {
			return err
		}
		applied = v.st.applied
		if found, err := v.subscription(name); found == nil || err != nil {
			if err == nil {
				err = noSubscription(name)
			}
			return err
		}
		if after == math.MaxUint64 { // no position can follow
			return nil
		}
		return v.scan(parkedPrefix(name), parkedKey(name, after+1), func(key string, sealed []byte) (bool, error) {
			if len(list) == limit {
				end = false
				return false, nil
			}
			value, err := unseal([]byte(key), sealed)
			if err != nil {
				return false, fmt.Errorf("a parked event: %w", err)
			}
			p, err := decodeParked(key, value)
			if err != nil {
				return false, err
			}
			list = append(list, p)
			return true, nil
		})
	})
	return list, end, applied, err
}

// decodeParked decodes a parked event. The result does not share value's memory.
func decodeParked(key string, value []byte) (ParkedEvent, error) {
	r := newReader(value)
	p := ParkedEvent{
		Position: parkedPosition(key), N: int(r.Uvarint()),
		Time: time.UnixMicro(r.Varint()).UTC(),
	}
	p.Reason = r.text()
	if err := r.End(); err != nil {
		return p, fmt.Errorf("%w: a parked event: %w", ErrDamaged, err)
	}
	return p, nil
}

// Backlog is how far a subscription is behind.
type Backlog struct {
	Name      string
	Floor     uint64 // see Progress
	Parked    uint64
	Postponed uint64
	Failing   uint64
	OwedSince time.Time // since when it has had an unacknowledged erasure; zero if it has none
	Oldest    int64     // when the event after the floor was accepted, in Unix microseconds; 0 if there is none
	NextDue   int64     // see Subscription
	Replayed  bool      // parked events are to be delivered again
	Follows   bool      // the subscription follows erasures
	View      bool
}

// Backlogs lists the subscriptions in name order. Like Info it is meant for callers that poll every FSM.
// now is in Unix microseconds. last is the position of the last event.
func (f *FSM) Backlogs(now int64) (list []Backlog, last uint64, err error) {
	if !f.MayHaveSubscriptions() {
		return nil, f.LastPosition(), nil
	}
	release, err := f.acquireUncounted()
	if err != nil {
		return nil, 0, err
	}
	defer release()
	err = f.readAcquired(nil, func(v *readTx, _ overlaid) (err error) {
		last = v.st.position
		list, err = v.backlogs(now)
		return err
	})
	return list, last, err
}

func (v *readTx) backlogs(now int64) (list []Backlog, err error) {
	err = v.scan(subscriptionKey(""), "", func(key string, _ []byte) (bool, error) {
		s, err := v.subscription(key[1:])
		if s == nil || err != nil {
			return true, err
		}
		owed, err := v.owed(s, now)
		list = append(list, Backlog{
			Name: s.Name, Floor: s.Floor, Parked: s.Parked, Postponed: s.Postponed,
			Failing: owed.Failing, OwedSince: owed.Follower.Since, Oldest: v.accepted(s.Floor + 1), NextDue: s.NextDue,
			Replayed: len(s.Again) > 0, View: s.Config.View,
			Follows: owed.Follower.State == api.FollowerDone || owed.Follower.State == api.FollowerOwing,
		})
		return true, err
	})
	return list, err
}

// Outcomes returns the event's delivery state in each subscription. An event in flight is reported as waiting.
func (f *FSM) Outcomes(e *api.Event) (list []api.Delivery, err error) {
	err = f.read(func(v *readTx) error {
		return v.scan(subscriptionKey(""), "", func(key string, _ []byte) (bool, error) {
			s, err := v.subscription(key[1:])
			if s == nil || err != nil {
				return true, err
			}
			d, err := v.outcome(s, e)
			list = append(list, d)
			return true, err
		})
	})
	return list, err
}

func (v *readTx) outcome(s *Subscription, e *api.Event) (api.Delivery, error) {
	d := api.Delivery{
		Subscription: s.Name, Position: e.Position, Stream: e.Stream, State: s.stateOf(e), View: s.Config.View,
	}
	if d.View && d.State == api.DeliveryDone {
		d.ViewParked = s.Parked
	}
	if i := slices.IndexFunc(s.Attempts, func(a Attempt) bool { return a.Position == e.Position }); i >= 0 {
		d.Attempts = s.Attempts[i].N
	}
	if due, err := v.counter(postponedKey(s.Name, e.Position)); due != 0 || err != nil {
		d.State, d.Until = api.DeliveryPostponed, time.UnixMicro(int64(due))
		return d, err
	}
	key := parkedKey(s.Name, e.Position)
	value, err := v.key(key)
	if value == nil || err != nil {
		return d, err
	}
	p, err := decodeParked(key, bytes.Clone(value))
	d.State, d.Attempts, d.Since, d.Reason = api.DeliveryParked, p.N, p.Time, p.Reason
	return d, err
}

// stateOf returns the state of an event that is neither parked nor postponed. The starting position of a
// FromEnd subscription is not stored, so in that case timestamps decide.
func (s *Subscription) stateOf(e *api.Event) string {
	c, open := &s.Config, len(s.open([]uint64{e.Position}, s.LastPosition)) > 0
	switch {
	case positions(s.Again).has(e.Position):
		return api.DeliveryWaiting
	case c.Query != nil && !c.Query.Matches(e.Type, e.Tags, e.Stream):
		return api.DeliveryNotSelected
	case e.Position <= c.After, c.FromEnd && !open && !e.Accepted().After(s.Created),
		c.FromTimeOnly && c.FromTime != nil && !e.Taken.IsZero() && e.Time.Before(*c.FromTime):
		return api.DeliveryBeforeStart
	case open:
		return api.DeliveryWaiting
	}
	return api.DeliveryDone
}

package fsm

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
)

// This file computes a subscription's outstanding work other than its lag: unacknowledged erasures and
// failing events. Both are derived on read. No command depends on them.

// Owed is a subscription's outstanding work other than its lag.
type Owed struct {
	Follower api.ErasureFollower // State is empty unless the subscription follows erasures or is a view
	Erasures uint64              // number of unacknowledged erasures
	Failing  uint64              // see api.SubscriptionInfo
}

// Owed returns the subscription's outstanding work at now, in Unix microseconds. It returns the zero value
// if the subscription does not exist.
func (f *FSM) Owed(name string, now int64) (o Owed, err error) {
	err = f.read(func(v *readTx) error {
		s, err := v.subscription(name)
		if s != nil && err == nil {
			o, err = v.owed(s, now)
		}
		return err
	})
	return o, err
}

func (v *readTx) owed(s *Subscription, now int64) (o Owed, err error) {
	if o.Follower, err = v.follower(s, v.st.gone.Erasures); err != nil {
		return o, err
	}
	if o.Follower.State == api.FollowerOwing {
		o.Erasures = v.st.gone.Erasures - o.Follower.UpTo
	}
	o.Failing, err = v.failing(s, now)
	return o, err
}

// failing counts the events that have failed and are still to be delivered. An event that is
// postponed counts only once it is due: until then its consumer has chosen to wait.
func (v *readTx) failing(s *Subscription, now int64) (n uint64, err error) {
	for _, a := range s.Attempts {
		n += uint64(min(a.N, 1))
	}
	if s.NextDue == 0 || s.NextDue > now {
		return n, nil
	}
	left, end := api.MaxFailingScan, dueKey(s.Name, now+1, 0)
	err = v.scan(duePrefix(s.Name), "", func(key string, sealed []byte) (bool, error) {
		if key >= end {
			return false, nil
		}
		value, err := unseal([]byte(key), sealed)
		attempts, _ := binary.Uvarint(value)
		n, left = n+min(attempts, 1), left-1
		return left > 0, err
	})
	return n, err
}

// follower returns the subscription's progress in acknowledging the erasures up to the number upTo.
func (v *readTx) follower(s *Subscription, upTo uint64) (f api.ErasureFollower, err error) {
	f = api.ErasureFollower{Name: s.Name, View: s.Config.View}
	if follows, err := v.has(followedKey(s.Name)); !follows {
		if f.View {
			f.State = api.FollowerUnknown
		}
		return f, err
	}
	if f.UpTo, err = v.counter(followedKey(s.Name)); err != nil || f.UpTo >= upTo {
		f.State = api.FollowerDone
		return f, err
	}
	oldest, err := v.erasure(f.UpTo + 1)
	f.State, f.Since = api.FollowerOwing, oldest.Time
	if s.Created.After(f.Since) {
		f.Since = s.Created
	}
	return f, err
}

// Follows reports whether the subscription follows erasures and, if not, whether the store is a restored one.
func (f *FSM) Follows(name string) (follows, restored bool, err error) {
	err = f.read(func(v *readTx) error {
		if follows, err = v.has(followedKey(name)); !follows && err == nil {
			restored, err = v.isRestored()
		}
		return err
	})
	return follows, restored, err
}

// IsRestored reports whether the store's events are from a backup.
func (f *FSM) IsRestored() (restored bool, err error) {
	err = f.read(func(v *readTx) error { restored, err = v.isRestored(); return err })
	return restored, err
}

func (v *readTx) isRestored() (bool, error) {
	if v.st.kinds < kindRestore {
		return false, nil
	}
	p, err := v.restore()
	return p != nil, err
}

// Followers lists, in name order, the progress of followers and views in acknowledging the erasures up to
// the number upTo. The result is never nil.
func (f *FSM) Followers(upTo uint64) ([]api.ErasureFollower, error) {
	list := []api.ErasureFollower{}
	err := f.read(func(v *readTx) error {
		return v.scan(subscriptionKey(""), "", func(key string, _ []byte) (bool, error) {
			s, err := v.subscription(key[1:])
			if s == nil || err != nil {
				return true, err
			}
			follower, err := v.follower(s, upTo)
			if follower.State != "" {
				list = append(list, follower)
			}
			return true, err
		})
	})
	return list, err
}

// LongestOwing returns the follower that has had an unacknowledged erasure for longest, and since when. The
// name is empty if there is no such follower. Like Info, it does not count as a use of the file.
func (f *FSM) LongestOwing() (name string, since time.Time, err error) {
	if f.Gone().Erasures == 0 || !f.MayHaveSubscriptions() {
		return "", since, nil
	}
	release, err := f.acquireUncounted()
	if err != nil {
		return "", since, err
	}
	defer release()
	err = f.readAcquired(nil, func(v *readTx, _ overlaid) error {
		return v.scan(followedKey(""), "", func(key string, _ []byte) (bool, error) {
			if upTo, err := v.counter(key); upTo >= v.st.gone.Erasures || err != nil {
				return true, err
			}
			s, err := v.subscription(key[1:])
			if s == nil && err == nil {
				err = fmt.Errorf("%w: %s follows erasures, and is no subscription", ErrDamaged, key[1:])
			}
			if err != nil {
				return false, err
			}
			follower, err := v.follower(s, v.st.gone.Erasures)
			if name == "" || follower.Since.Before(since) {
				name, since = follower.Name, follower.Since
			}
			return true, err
		})
	})
	return name, since, err
}

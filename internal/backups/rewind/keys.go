package rewind

import (
	"errors"
	"maps"
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/stores/fsm"
)

// subscription describes a subscription that is known only from a backup file made after the restore point.
type subscription struct {
	created int64
	end     fsm.SubscriptionEnd
}

// eachKey calls fn for each key of the state at the end of the chain. It does nothing for an empty chain.
func eachKey(files client.BackupChain, fn func(api.BackupKey, fsm.KeyFacts) error) error {
	if len(files) == 0 {
		return nil
	}
	for k, err := range files.Keys() {
		if err != nil {
			return err
		}
		f, err := fsm.DescribeKey(k)
		if err == nil {
			err = fn(k, f)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// entry returns m[name], creating it if it is missing.
func entry[T any](m map[string]*T, name string) *T {
	if m[name] == nil {
		m[name] = new(T)
	}
	return m[name]
}

// readStreams records the streams' states in both files, and the streams whose snapshots must be checked
// against their events.
func (r *rewinder) readStreams() error {
	err := eachKey(r.before, func(_ api.BackupKey, f fsm.KeyFacts) error {
		if f.Owner == fsm.OfStream {
			entry(r.streams, f.Name).before = f.State
		}
		return nil
	})
	if err != nil {
		return err
	}
	return eachKey(r.after, func(_ api.BackupKey, f fsm.KeyFacts) error {
		if f.Owner == fsm.OfStream {
			entry(r.streams, f.Name).after = f.State
		} else if f.Owner == fsm.OfSnapshot && len(r.before) == 0 {
			entry(r.streams, f.Name)
		}
		return nil
	})
}

// readSubscriptions counts the events up to the point that the later file's subscriptions have parked or postponed.
func (r *rewinder) readSubscriptions() error {
	if len(r.before) > 0 {
		return nil
	}
	return eachKey(r.after, func(_ api.BackupKey, f fsm.KeyFacts) error {
		if f.Owner != fsm.OfSubscription {
			return nil
		}
		s := entry(r.subscriptions, f.Name)
		s.created, s.end.Position = max(s.created, f.Time), r.report.Position
		switch {
		case f.Position > r.report.Position:
		case f.Parked:
			s.end.Parked++
		case f.Postponed:
			s.end.Postponed++
		}
		return nil
	})
}

// keys yields the keys of the store's state at the restore point. A restore accepts them in any order.
func (r *rewinder) keys(yield func(api.BackupKey, error) bool) {
	for _, name := range slices.Sorted(maps.Keys(r.streams)) {
		if k, needed := fsm.StreamKey(r.streams[name].then); needed && !yield(k, nil) {
			return
		}
	}
	errStopped := errors.New("no more keys are wanted")
	emit := func(k api.BackupKey, kept bool, err error) error {
		if err == nil && kept && !yield(k, nil) {
			return errStopped
		}
		return err
	}
	err := eachKey(r.before, func(k api.BackupKey, f fsm.KeyFacts) error { return emit(k, r.keepsEarlier(f), nil) })
	if err == nil {
		err = eachKey(r.after, func(k api.BackupKey, f fsm.KeyFacts) error { return emit(r.fromLater(k, f)) })
	}
	if err != nil && !errors.Is(err, errStopped) {
		yield(api.BackupKey{}, err)
	}
}

// keepsEarlier reports whether a key of the earlier file stays as it is.
func (r *rewinder) keepsEarlier(f fsm.KeyFacts) bool {
	if s := r.streams[f.Name]; s != nil && f.Owner == fsm.OfSnapshot {
		return !s.then.Deleted && !s.then.Tombstoned
	}
	return f.Owner != fsm.OfStream
}

// fromLater reports whether a key of the later file is kept, and returns it in the form to restore.
func (r *rewinder) fromLater(k api.BackupKey, f fsm.KeyFacts) (_ api.BackupKey, kept bool, _ error) {
	alone := len(r.before) == 0
	switch f.Owner {
	case fsm.OfSnapshot:
		s := r.streams[f.Name]
		if s == nil || f.Version >= s.count || f.Version < s.countBefore || s.then.Deleted || s.then.Tombstoned {
			return k, false, nil
		}
		needed := s.then.FirstVersion > s.before.FirstVersion || s.lost > 0 // the snapshot replaces deleted events
		return k, needed || alone && f.Time <= r.time, nil
	case fsm.OfSubscription:
		if s := r.subscriptions[f.Name]; s != nil && s.created <= r.time {
			return s.end.Cut(k, f)
		}
	}
	return k, alone && f.Owner == fsm.OfStore, nil
}

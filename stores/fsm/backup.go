package fsm

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
)

// BackupPage is a page of events in backup format, read from one consistent state.
type BackupPage struct {
	Page         []byte // see api.DecodeBackupEvents; nil if there are no events
	Events       int
	Next         uint64
	End          bool
	LastPosition uint64
	Applied      uint64
	Follows      api.History // identifies the events before the page
}

// BackupEvents returns the events with positions in (after, upTo]: as many as fit in a page of maxBytes,
// but at least one. It verifies the checksum of every record.
func (f *FSM) BackupEvents(after, upTo uint64, maxBytes int) (page BackupPage, err error) {
	err = f.read(func(v *readTx) error {
		last := min(upTo, v.st.position)
		page = BackupPage{Next: max(after, last), End: true, LastPosition: v.st.position, Applied: v.st.applied}
		page.Follows = v.historyAt(after)
		if after >= last {
			page.Next = after
			return nil
		}
		var b api.BackupEvents
		names := v.names()
		err := v.each(after+1, func(position uint64, value []byte) (bool, error) {
			if position > last {
				return false, nil
			}
			if b.Count() > 0 && b.Len()+len(value) > maxBytes {
				page.Next, page.End = position-1, false
				return false, nil
			}
			e, number, err := backupEvent(position, value)
			if err != nil {
				return false, err
			}
			e.Stream, err = names(&record{stream: number})
			if err == nil {
				err = v.hideErased(&e, value)
			}
			if err == nil {
				b.Add(&e)
			}
			return true, err
		})
		page.Page, page.Events = b.Encode(), b.Count()
		return err
	})
	return page, err
}

// backupEvent splits a record into its fields without decoding the event. The body shares value's memory.
func backupEvent(position uint64, value []byte) (e api.BackupEvent, stream uint64, err error) {
	if _, _, err := decodeChecked(position, value, true); err != nil {
		return e, 0, err
	}
	r := newReader(value[4:])
	f := r.readFront(position)
	e = api.BackupEvent{Position: position, Version: f.version, Time: r.Varint(), Body: r.Rest()}
	return e, f.stream, r.Err()
}

// BackupState identifies the state from which a backup's keys were read.
type BackupState struct {
	Position, Applied uint64
	History           api.History
	Changes           bool // only the changed keys were read
	Subscriptions     bool // among them is the configuration of one, or which erasures it has followed
}

// BackupKeys calls fn, in key order, with every key that belongs in a backup and its unsealed value. Both
// arguments are valid only during the call.
func (f *FSM) BackupKeys(fn func(key, value []byte) error) (BackupState, error) {
	return f.BackupKeysSince("", fn)
}

// BackupKeysSince is like BackupKeys, but reads only the keys that have changed since the History, if it knows them.
// Their values then have the form of api.KeyChange.
func (f *FSM) BackupKeysSince(since api.History, fn func(key, value []byte) error) (at BackupState, err error) {
	if since != "" {
		f.backedUp.Store(true)
	}
	err = f.read(func(v *readTx) error {
		if err := v.checkNotRestoring(); err != nil {
			return err
		}
		changed, known := v.st.changedKeys(since)
		at = BackupState{v.st.position, v.st.applied, v.history(), known, false}
		visit := func(key string, sealed []byte) (more bool, err error) {
			if omitted := familyOf(key).omitted; omitted != nil && omitted(key) {
				return true, nil
			} else if sealed == nil {
				return true, fn([]byte(key), nil)
			}
			value, err := unseal([]byte(key), sealed)
			if err != nil {
				return false, fmt.Errorf("back up the key %q: %w", key, err)
			}
			if known {
				value = api.KeyChange(value)
			}
			return true, fn([]byte(key), value)
		}
		if !known {
			return v.scan("", "", visit)
		}
		for _, key := range changed {
			at.Subscriptions = at.Subscriptions || key[0] == keySubscription || key[0] == keyFollowed
			sealed, err := v.sealed(key)
			if err == nil {
				_, err = visit(key, sealed)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return at, err
}

// KeyOwner is what a key of a backup belongs to.
type KeyOwner int

// The owners of keys.
const (
	OfStore KeyOwner = iota
	OfStream
	OfSnapshot
	OfSubscription
)

// KeyFacts is what a restore to a point in time needs to know of a backup's key.
type KeyFacts struct {
	Owner   KeyOwner
	Name    string          // name of the stream or the subscription that the key belongs to
	State   api.StreamState // for a stream's key: its state, without its version
	Version uint64          // for a snapshot's key: its version
	// when a snapshot was put or a subscription was created; only one of a subscription's keys has it
	Time int64

	Position          uint64 // of the event that a subscription has parked or postponed
	Parked, Postponed bool   // set for exactly one key of each parked or postponed event
}

// DescribeKey reads a key of a backup.
func DescribeKey(k api.BackupKey) (KeyFacts, error) {
	key := string(k.Key)
	if !sound(key, k.Value) {
		return KeyFacts{}, unreadable(k.Key)
	}
	if f := familyOf(key); f.describe != nil && len(key) > 1 {
		return f.describe(key, k.Value)
	}
	return KeyFacts{}, nil
}

func describeStream(key string, value []byte) (KeyFacts, error) {
	name, _ := splitKey(key)
	s, err := decodeStream(value)
	return KeyFacts{Owner: OfStream, Name: name, State: s.api(name, 0)}, err
}

func describeSnapshot(key string, value []byte) (KeyFacts, error) {
	name, rest := splitKey(key)
	r := newReader(value)
	return KeyFacts{Owner: OfSnapshot, Name: name, Version: ^parseU64([]byte(rest)), Time: r.Varint()}, nil
}

func describeConfig(key string, value []byte) (KeyFacts, error) {
	name, _ := splitKey(key)
	r := newReader(value)
	r.Uvarint() // skip the id
	return KeyFacts{Owner: OfSubscription, Name: name, Time: r.Varint()}, nil
}

func describeProgress(key string, _ []byte) (KeyFacts, error) {
	name, _ := splitKey(key)
	return KeyFacts{Owner: OfSubscription, Name: name}, nil
}

// describeSetAside describes a key of parked or postponed events.
func describeSetAside(key string, _ []byte) (KeyFacts, error) {
	name, rest := splitKey(key)
	f := KeyFacts{Owner: OfSubscription, Name: name}
	if len(rest) >= 8 {
		f.Position = parkedPosition(key)
		f.Parked, f.Postponed = key == parkedKey(name, f.Position), key == postponedKey(name, f.Position)
	}
	return f, nil
}

// StreamKey returns the key that holds a stream's state. It returns false if the state needs no key.
func StreamKey(state api.StreamState) (api.BackupKey, bool) {
	s := streamState{
		first: state.FirstVersion, deleted: state.Deleted, tombstoned: state.Tombstoned, maxAge: state.MaxAge,
		maxCount: state.MaxCount, custom: state.Custom,
	}
	return api.BackupKey{Key: []byte(streamKey(state.Stream)), Value: s.encode(nil)}, !s.zero()
}

// SubscriptionEnd is the last position of a subscription's store, and the number of events up to that
// position that the subscription has parked and postponed.
type SubscriptionEnd struct{ Position, Parked, Postponed uint64 }

// Cut returns a key of the subscription with all references to events after e.Position removed. It returns
// false if nothing is left of the key.
func (e SubscriptionEnd) Cut(k api.BackupKey, f KeyFacts) (api.BackupKey, bool, error) {
	switch string(k.Key) {
	case postponedCountKey(f.Name):
		k.Value = binary.AppendUvarint(nil, e.Postponed)
		return k, e.Postponed > 0, nil
	case progressKey(f.Name):
		var p Progress
		id, err := p.decode(f.Name, k.Value)
		later := func(position uint64) bool { return position > e.Position }
		p.Floor, p.Acked, p.Parked = min(p.Floor, e.Position), min(p.Acked, e.Position), e.Parked
		p.Done, p.Again = slices.DeleteFunc(p.Done, later), slices.DeleteFunc(p.Again, later)
		p.Attempts = slices.DeleteFunc(p.Attempts, func(a Attempt) bool { return later(a.Position) })
		k.Value = p.encode(id)
		return k, true, err
	}
	return k, f.Position <= e.Position, nil
}

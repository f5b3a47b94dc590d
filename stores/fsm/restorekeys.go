package fsm

import (
	"encoding/json"

	"github.com/quorate/quorate/api"
)

// The checks of a backup's keys, which may be forged or come from a newer release. The table in
// families.go says which check applies to which key.

func unreadable(key []byte) *api.Error {
	return api.ErrRestoreRefused.With("the backup's key %.40q cannot be read; "+
		"was it made by a newer version? upgrade this cluster, delete the store and restore again", key)
}

// sound reports whether the key and value are valid, without looking at the rest of the store. It does not
// repeat the checks of apply.
func sound(key string, value []byte) bool {
	f := familyOf(key)
	return f.sound == nil || f.sound(key, value)
}

func soundStream(key string, value []byte) bool {
	s, err := decodeStream(value)
	return err == nil && api.CheckStreamName(key[1:]) == nil && (len(s.custom) == 0 || json.Valid(s.custom))
}

// numberedName returns the name in a key of the form prefix · name · 00 · number (8).
func numberedName(key string) (name string, ok bool) {
	end := len(key) - 9
	if end < 1 || key[end] != 0 {
		return "", false
	}
	return key[1:end], true
}

func soundSnapshot(key string, value []byte) bool {
	if name, ok := numberedName(key); !ok || api.CheckStreamName(name) != nil {
		return false
	}
	r := newReader(value)
	at := r.Varint()
	var c SnapshotChange
	c.decodeBody(&r)
	return r.End() == nil && writable(at) && (!c.JSON || json.Valid(c.Data)) &&
		(len(c.Metadata) == 0 || json.Valid(c.Metadata))
}

// maxSubscriptionID is higher than any id that a store can reach.
const maxSubscriptionID = 1 << 62

func soundSubscription(key string, value []byte) bool {
	r := newReader(value)
	if key == subscriptionKey("") {
		return r.Uvarint() < maxSubscriptionID && r.End() == nil
	}
	return r.Uvarint() < maxSubscriptionID && writable(r.Varint()) && r.Err() == nil &&
		api.CheckSubscriptionName(key[1:]) == nil
}

func soundProgress(key string, _ []byte) bool { return api.CheckSubscriptionName(key[1:]) == nil }

func soundParked(key string, value []byte) bool {
	if name, ok := numberedName(key); !ok || api.CheckSubscriptionName(name) != nil {
		return false
	}
	p, err := decodeParked(key, value)
	return err == nil && p.N >= 0 && p.N <= 1<<30 && writable(p.Time.UnixMicro())
}

// admitKey checks a key before any key of its page is written.
func (a *applier) admitKey(k *api.BackupKey) (*api.Error, error) {
	if len(k.Key) == 0 || len(k.Key) > maxKey {
		return a.admitNone(k)
	}
	if f := familyOf(string(k.Key)); f.admit != nil {
		return f.admit(a, k)
	}
	return nil, nil
}

func (a *applier) admitNone(k *api.BackupKey) (*api.Error, error) {
	return api.ErrRestoreRefused.With("%.40q… is not a key of a backup", k.Key), nil
}

// admitStream refuses a stream's state that this program cannot decode, or that marks more events as
// deleted than the stream has. Either would count as damage later.
func (a *applier) admitStream(k *api.BackupKey) (*api.Error, error) {
	name := string(k.Key[1:])
	s, err := decodeStream(k.Value)
	if err != nil || s.erasure > 0 {
		return unreadable(k.Key), nil
	}
	h, err := a.restoredHead(name)
	if err != nil {
		return nil, err
	}
	if s.first > h.count || (s.deleted || s.tombstoned) && s.first != h.count {
		return api.ErrRestoreRefused.With("stream %s has %d events, and its first one is said to be version %d; "+
			"this is not the backup of a single store, delete the store", name, h.count, s.first), nil
	}
	return nil, nil
}

// checkRestoredKeys refuses to end a restore with keys that this program cannot read, because they come
// from a newer version or a forged file. The leader has already run further checks on each page.
func (a *applier) checkRestoredKeys() (refused *api.Error, err error) {
	v, err := a.readTx(true)
	if err != nil {
		return nil, err
	}
	err = v.scan("", "", func(key string, sealed []byte) (bool, error) {
		if _, err := unseal([]byte(key), sealed); err != nil {
			return false, err
		}
		f := familyOf(key)
		fits := f.fits != nil && f.fits(&v, key, sealed)
		if !fits {
			refused = unreadable([]byte(key))
		}
		return fits, nil
	})
	return refused, err
}

func (*readTx) snapshotFits(key string, sealed []byte) bool {
	if len(key) <= len(snapshotPrefix(""))+8 {
		return false
	}
	_, err := decodeSnapshot(key, sealed)
	return err == nil
}

func (v *readTx) subscriptionFits(key string, _ []byte) bool {
	if len(key) == 1 { // the last assigned id
		return true
	}
	s, err := v.subscription(key[1:])
	return err == nil && s != nil && s.Config.Check() == nil
}

func (*readTx) parkedFits(key string, _ []byte) bool {
	name, ok := numberedName(key)
	return ok && name != ""
}

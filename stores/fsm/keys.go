package fsm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/tidwall/btree/v2"
	bolt "go.etcd.io/bbolt"
)

// Keys hold a store's data other than events: an ordered map of names to values, replicated like everything
// else. Each kind of key has its own first byte, and a row in families.go.
//
// A key is at most maxKey bytes. Values are sealed with a checksum when they are put, and stay sealed in
// memory and on disk. In a memtable, a nil value marks a deleted key. Keys are few compared with events, so
// they are stored directly in a bbolt bucket. A memtable holds them in a copy-on-write B-tree, so a
// reader's copy costs nothing and never changes.
type keyMap = btree.Map[string, []byte]

var bucketKeys = []byte("keys")

// maxKey is the maximum length of a key. It is far below bbolt's limit, and far above any name that passes
// validation.
const maxKey = 4096

// keyCost is the overhead of a key in a memtable, in bytes.
const keyCost = 120

// splitKey returns the name that follows a key's prefix, and the rest after the name's zero byte.
func splitKey(key string) (name, rest string) {
	name, rest, _ = strings.Cut(key[1:], "\x00")
	return name, rest
}

// put stores a key, or marks it as deleted if sealed is nil. It retains both arguments.
func (m *memtable) put(key string, sealed []byte) {
	if m.keys == nil {
		m.keys = new(keyMap)
	}
	m.keys.Set(key, sealed)
	m.touched = true
	m.unsynced += uint64(len(key)+len(sealed)) + keyCost
}

// showKeys makes the batch's changes to keys visible to readers. The FSM's mu is held.
func (m *memtable) showKeys() {
	if m.touched {
		m.shownKeys, m.touched = m.keys.Clone(), false
	}
}

func (m *memtable) undoKeys() {
	if m.touched {
		m.keys, m.touched = nil, false
		if m.shownKeys != nil {
			m.keys = m.shownKeys.Clone()
		}
	}
}

// writeKeys puts the memtable's keys into the transaction.
func (m *memtable) writeKeys(tx *bolt.Tx) (err error) {
	if m.keys == nil {
		return nil
	}
	b := tx.Bucket(bucketKeys)
	for key, sealed := range m.keys.All() {
		if sealed == nil {
			err = b.Delete([]byte(key))
		} else {
			err = b.Put([]byte(key), sealed)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// key returns the value under the key, or nil if there is none. The value may share the readTx's memory.
func (v *readTx) key(key string) ([]byte, error) {
	sealed, err := v.sealed(key)
	if sealed == nil {
		return nil, err
	}
	return unseal([]byte(key), sealed)
}

func (v *readTx) has(key string) (bool, error) {
	sealed, err := v.sealed(key)
	return sealed != nil, err
}

func (v *readTx) sealed(key string) ([]byte, error) {
	for _, m := range []*keyMap{v.upperKeys, v.lowerKeys} {
		if m != nil {
			if sealed, ok := m.Lookup(key); ok {
				return sealed, nil
			}
		}
	}
	if sealed := v.disk.keys.Get([]byte(key)); sealed != nil {
		return sealed, nil
	}
	return nil, v.disk.checkSeek(key, key, true)
}

// checkSeek fails if damage may hide a key with the prefix from a search for from. missed means that a lookup has not
// found from. If the two nearest keys on each side are in order, and none has lost the prefix, the search is right.
// Other damage to them is left to their readers, since it must not stop a store's only replica.
func (d *disk) checkSeek(prefix, from string, missed bool) error {
	for _, side := range []int{1, -1} {
		cursor, nearer := d.keys.Cursor(), []byte(from)
		step := cursor.Next
		k, sealed := cursor.Seek(nearer)
		if side < 0 {
			if step = cursor.Prev; k == nil {
				k, sealed = cursor.Last()
			} else {
				k, sealed = step()
			}
		}
		for i := 0; i < 2 && k != nil; i++ {
			order := bytes.Compare(k, nearer)
			if order != side && (order != 0 || missed || side < 0 || i > 0) {
				return d.checkAbsent(prefix, missed)
			}
			if hasLost(prefix, k, sealed) {
				if _, err := unseal(k, sealed); err != nil {
					return err
				}
				break
			}
			nearer = k
			k, sealed = step()
		}
	}
	return nil
}

// checkAbsent reads all keys, and fails if one has or had the prefix. With whole, a longer key does not count.
func (d *disk) checkAbsent(prefix string, whole bool) error {
	cursor, n := d.keys.Cursor(), uint64(0)
	for k, sealed := cursor.First(); k != nil && n <= d.st.keys; k, sealed = cursor.Next() {
		n++
		if (!whole || len(k) == len(prefix)) && (bytes.HasPrefix(k, []byte(prefix)) || hasLost(prefix, k, sealed)) {
			return fmt.Errorf("%w: keys: those around %q are out of order", ErrDamaged, prefix)
		}
	}
	if n != d.st.keys {
		return fmt.Errorf("%w: keys: they are out of order, and there should be %d", ErrDamaged, d.st.keys)
	}
	return nil
}

// hasLost reports whether the key had the prefix when it was sealed. It reads no large snapshot, since the events
// can stand in for one that seems absent.
func hasLost(prefix string, k, sealed []byte) bool {
	const small = 1024
	if len(sealed) < 4 || len(sealed) > small && len(k) > 0 && k[0] == keySnapshot {
		return false
	}
	body := len(sealed) - 4
	sum := crc32.Update(crc32.Checksum([]byte(prefix), castagnoli), castagnoli, k[min(len(k), len(prefix)):])
	return crc32.Update(sum, castagnoli, sealed[:body]) == binary.BigEndian.Uint32(sealed[body:])
}

// scan calls fn for the keys that begin with prefix and are not below from, in order, until it returns
// false. The value is sealed; see unseal. It shares the readTx's memory.
func (v *readTx) scan(prefix, from string, fn func(key string, sealed []byte) (more bool, err error)) error {
	from = max(prefix, from)
	if err := v.disk.checkSeek(prefix, from, false); err != nil {
		return err
	}
	upper, lower := seekKeys(v.upperKeys, from), seekKeys(v.lowerKeys, from)
	cursor := v.disk.keys.Cursor()
	k, value := cursor.Seek([]byte(from))
	for {
		key, sealed, layer := "", []byte(nil), 0
		if k != nil {
			key, sealed, layer = string(k), value, 1
		}
		for _, l := range []*layerKeys{lower, upper} { // an upper layer hides what is below it
			if l.ok && (layer == 0 || l.key <= key) {
				key, sealed, layer = l.key, l.sealed, 2
			}
		}
		if layer == 0 || !strings.HasPrefix(key, prefix) {
			if k != nil && hasLost(prefix, k, value) {
				_, err := unseal(k, value)
				return err
			}
			return nil
		}
		for _, l := range []*layerKeys{lower, upper} {
			if l.ok && l.key == key {
				l.key, l.sealed, l.ok = l.keys.SeekNext(key)
			}
		}
		if k != nil && string(k) == key {
			k, value = cursor.Next()
		}
		if sealed == nil {
			continue
		}
		if more, err := fn(key, sealed); err != nil || !more {
			return err
		}
	}
}

// layerKeys walks the keys of one memtable.
type layerKeys struct {
	keys   *keyMap
	key    string
	sealed []byte
	ok     bool
}

func seekKeys(m *keyMap, from string) *layerKeys {
	l := &layerKeys{keys: m}
	if m != nil {
		l.key, l.sealed, l.ok = m.Seek(from)
	}
	return l
}

// key returns the key's value as the batch sees it, or nil. The value may share bbolt's memory, and is
// valid until the end of the command.
func (a *applier) key(key string) ([]byte, error) {
	v, err := a.readTx(true)
	if err != nil {
		return nil, err
	}
	return v.key(key)
}

// scanKeys is readTx.scan on what the batch sees. fn must not change keys.
func (a *applier) scanKeys(prefix, from string, fn func(key string, sealed []byte) (more bool, err error)) error {
	v, err := a.readTx(true)
	if err != nil {
		return err
	}
	return v.scan(prefix, from, fn)
}

// putKey sets the key. Key and value are copied, because they may share the entry's memory.
func (a *applier) putKey(key string, value []byte) error {
	if len(key) > maxKey {
		return fmt.Errorf("the key %.40q… has %d bytes; %d are possible", key, len(key), maxKey)
	}
	v, err := a.readTx(true)
	if err != nil {
		return err
	}
	a.cut = a.cut || key[0] == keyStream
	old, err := v.sealed(key)
	if err != nil {
		return err
	}
	if old == nil {
		a.st.keys++
		if key[0] == keyStream {
			a.st.trimmed++
		}
	}
	key = strings.Clone(key)
	sealed := seal([]byte(key), append(make([]byte, 0, len(value)+4), value...))
	a.logKey(key, keyHash(sealed)-keyHash(old))
	a.o.put(key, sealed)
	return nil
}

// dropKey deletes the key and reports whether it existed.
func (a *applier) dropKey(key string) (was bool, err error) {
	v, err := a.readTx(true)
	if err != nil {
		return false, err
	}
	sealed, err := v.sealed(key)
	if sealed != nil {
		a.dropKnownKey(strings.Clone(key), sealed)
	}
	return sealed != nil, err
}

// dropKnownKey deletes a key that is known to exist with the value sealed. It retains the string key.
func (a *applier) dropKnownKey(key string, sealed []byte) {
	a.st.keys--
	a.logKey(key, -keyHash(sealed))
	if key[0] == keyStream {
		a.st.trimmed--
	}
	a.o.put(key, nil)
}

// verifyKeys checks every checksum, and that there are as many keys as the state says.
func (d *disk) verifyKeys() error {
	n, err := uint64(0), error(nil)
	cursor := d.keys.Cursor()
	var last []byte
	for k, sealed := cursor.First(); k != nil && err == nil; k, sealed = cursor.Next() {
		n++
		if last != nil && bytes.Compare(last, k) >= 0 {
			return fmt.Errorf("%w: keys: %q comes after %q", ErrDamaged, k, last)
		}
		last = bytes.Clone(k)
		_, err = unseal(k, sealed)
	}
	if err == nil && n != d.st.keys {
		err = fmt.Errorf("%w: keys: there are %d, the state says %d", ErrDamaged, n, d.st.keys)
	}
	return err
}

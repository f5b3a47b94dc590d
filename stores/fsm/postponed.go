package fsm

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
)

// Events that a subscription has postponed. Like parked events, they count as done for the floor (see
// Progress). They have their own keys until they are acknowledged or parked. Each value is one number
// (uvarint):
//
//	l name 00 n                       how many there are; absent if there are none
//	l name 00 p position (8)          when it is due
//	l name 00 t due (8) position (8)  failed attempts
const keyPostponed = 'l'

// Postponed is an event that is not delivered before it is due.
type Postponed struct {
	Attempt
	Due int64 // Unix microseconds
}

func postponedPrefix(name string) string   { return string(rune(keyPostponed)) + name + "\x00" }
func postponedCountKey(name string) string { return postponedPrefix(name) + "n" }
func duePrefix(name string) string         { return postponedPrefix(name) + "t" }

func postponedKey(name string, position uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte(postponedPrefix(name)+"p"), position))
}

func dueKey(name string, due int64, position uint64) string {
	key := binary.BigEndian.AppendUint64([]byte(duePrefix(name)), uint64(due))
	return string(binary.BigEndian.AppendUint64(key, position))
}

func encodePostponed(b []byte, list []Postponed) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	before := uint64(0)
	for _, p := range list {
		b, before = binary.AppendVarint(p.encode(b, before), p.Due), p.Position
	}
	return b
}

func (r *reader) postponed() (list []Postponed) {
	before := uint64(0)
	for range r.Count(3) {
		p := Postponed{Attempt: r.attempt(before), Due: r.Varint()}
		if p.Due <= 0 {
			r.Fail()
		}
		list, before = append(list, p), p.Position
	}
	return list
}

// counter returns the number under the key, or 0.
func (v *readTx) counter(key string) (uint64, error) {
	value, err := v.key(key)
	n, size := binary.Uvarint(value)
	if err == nil && size != len(value) {
		err = fmt.Errorf("%w: the key %q has no number", ErrDamaged, key)
	}
	return n, err
}

// postponements edits the keys that store one subscription's postponed events. After an error it does
// nothing.
type postponements struct {
	a     *applier
	name  string
	count uint64
	err   error
}

func (k *postponements) get(key string) (n uint64) {
	var v readTx
	if k.err == nil {
		v, k.err = k.a.readTx(true)
	}
	if k.err == nil {
		n, k.err = v.counter(key)
	}
	return n
}

func (k *postponements) put(key string, n uint64) {
	if k.err == nil {
		k.err = k.a.putKey(key, binary.AppendUvarint(nil, n))
	}
}

func (k *postponements) drop(key string) {
	if k.err == nil {
		_, k.err = k.a.dropKey(key)
	}
}

func (k *postponements) add(p Postponed) {
	k.put(postponedKey(k.name, p.Position), uint64(p.Due))
	k.put(dueKey(k.name, p.Due, p.Position), uint64(p.N))
	k.count++
}

// remove returns when the event was due, or 0 if it was not postponed.
func (k *postponements) remove(position uint64) (due int64) {
	due = int64(k.get(postponedKey(k.name, position)))
	if due != 0 {
		k.drop(postponedKey(k.name, position))
		k.drop(dueKey(k.name, due, position))
		k.count -= min(k.count, 1)
	}
	return due
}

// applyPostponed applies the command to the postponed events. Postponed events that the command
// acknowledges or parks are moved to p.Again, so that the rest of the command treats them as open.
func (c *SubscriptionProgress) applyPostponed(a *applier, p *Progress) error {
	k := postponements{a: a, name: c.Name}
	k.count = k.get(postponedCountKey(c.Name))
	if k.count == 0 && len(c.Postponed) == 0 {
		return k.err
	}
	var added positions
	for _, e := range c.Postponed {
		if k.remove(e.Position) != 0 || len(p.open([]uint64{e.Position}, a.st.position)) > 0 {
			k.add(e)
			added = append(added, e.Position)
		}
	}
	p.finish(added)
	for _, attempt := range c.Attempts {
		if due := k.remove(attempt.Position); due != 0 {
			k.add(Postponed{attempt, due})
		}
	}
	done := slices.Clone(c.Acked)
	for _, e := range c.Parked {
		done = append(done, e.Position)
	}
	p.Again = positions(p.Again).with(slices.DeleteFunc(done, func(position uint64) bool {
		return k.remove(position) == 0
	}))
	if k.count == 0 {
		k.drop(postponedCountKey(c.Name))
	} else {
		k.put(postponedCountKey(c.Name), k.count)
	}
	return k.err
}

// describePostponed fills in how many events are postponed, and when the first is due.
func (v *readTx) describePostponed(s *Subscription) (err error) {
	if s.Postponed, err = v.counter(postponedCountKey(s.Name)); s.Postponed == 0 || err != nil {
		return err
	}
	first, err := v.postponed(s.Name, Postponed{}, 1)
	if len(first) > 0 {
		s.NextDue = first[0].Due
	}
	return err
}

func (v *readTx) postponed(name string, from Postponed, limit int) (list []Postponed, err error) {
	prefix := duePrefix(name)
	err = v.scan(prefix, dueKey(name, from.Due, from.Position), func(key string, _ []byte) (bool, error) {
		if len(key) != len(prefix)+16 {
			return false, fmt.Errorf("%w: %q is no key of a postponed event", ErrDamaged, key)
		}
		n, err := v.counter(key)
		list = append(list, Postponed{
			Attempt{parkedPosition(key), int(n)}, int64(binary.BigEndian.Uint64([]byte(key[len(prefix):]))),
		})
		return len(list) < limit, err
	})
	return list, err
}

// Postponed lists up to limit of the subscription's postponed events by due time and position, starting at
// the due time and position of from.
func (f *FSM) Postponed(name string, from Postponed, limit int) (list []Postponed, err error) {
	err = f.read(func(v *readTx) error {
		list, err = v.postponed(name, from, limit)
		return err
	})
	return list, err
}

// Due returns the time to which the subscription has postponed the event, or 0.
func (f *FSM) Due(name string, position uint64) (due int64, err error) {
	err = f.read(func(v *readTx) error {
		n, err := v.counter(postponedKey(name, position))
		due = int64(n)
		return err
	})
	return due, err
}

// postponedFits reports whether a restored key has one of the forms above, and its related keys exist.
func (v *readTx) postponedFits(key string, _ []byte) bool {
	// Until a KindExtended command is applied, older members may have received the key too, and they refuse
	// it.
	if v.st.kinds < KindExtended {
		return false
	}
	name, rest := splitKey(key)
	n, err := v.counter(key)
	count, _ := v.counter(postponedCountKey(name))
	progresses, _ := v.has(progressKey(name))
	if err != nil || count == 0 || count > api.MaxPostponed || !progresses {
		return false
	}
	if len(rest) <= 8 {
		return key == postponedCountKey(name)
	}
	position := parkedPosition(key)
	byPosition := postponedKey(name, position)
	due, _ := v.counter(byPosition)
	byTime := dueKey(name, int64(due), position)
	isDue, _ := v.has(byTime)
	known := key == byPosition && isDue || key == byTime && n <= 1<<30
	return known && position > 0 && position <= v.st.position && int64(due) > 0 && writable(int64(due))
}

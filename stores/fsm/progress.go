package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
)

// This file tracks the outcome of a subscription's events. Commands and keys are described in subscription.go.

func (c *SubscriptionProgress) apply(a *applier) (any, *api.Error, error) {
	id, p, refused, err := a.progress(c.Name)
	if refused != nil || err != nil {
		return nil, refused, err
	}
	if id != c.ID {
		return nil, api.ErrSubscriptionNotFound.With("subscription %s was deleted and created again", c.Name), nil
	}
	if n := len(p.Done) + len(p.Attempts) + len(c.Acked) + len(c.Parked) + len(c.Attempts) +
		len(c.Postponed); n > 2*MaxDone {
		return nil, api.ErrTooLarge.With("subscription %s has %d events above its floor; at most %d are possible",
			c.Name, n, 2*MaxDone), nil
	}
	if err := c.applyPostponed(a, p); err != nil {
		return nil, nil, err
	}
	acked := p.open(c.Acked, a.st.position)
	p.Acked += uint64(len(acked))
	p.finish(acked)
	var parked positions
	for _, k := range c.Parked {
		if len(p.open([]uint64{k.Position}, a.st.position)) == 0 {
			continue
		}
		key := parkedKey(c.Name, k.Position)
		was, err := a.key(key)
		if err != nil {
			return nil, nil, err
		}
		if was == nil {
			p.Parked++
		}
		if err := a.putKey(key, encodeParked(k.N, c.Time, k.Reason)); err != nil {
			return nil, nil, err
		}
		parked = append(parked, k.Position)
	}
	p.finish(parked)
	p.tried(c.Attempts, a.st.position)
	p.rise(min(c.Floor, a.st.position))
	return p.Floor, nil, a.putProgress(c.Name, id, p)
}

// open returns those of the given positions that are not done yet. They must be in ascending order.
func (p *Progress) open(of []uint64, last uint64) positions {
	var open positions
	for _, position := range of {
		if positions(p.Again).has(position) ||
			position > p.Floor && position <= last && !positions(p.Done).has(position) {
			open = append(open, position)
		}
	}
	return open
}

// finish marks positions as done.
func (p *Progress) finish(of positions) {
	if len(of) == 0 {
		return
	}
	p.Done = positions(p.Done).with(of.above(p.Floor))
	p.Again = positions(p.Again).without(of)
	p.Attempts = slices.DeleteFunc(p.Attempts, func(a Attempt) bool { return of.has(a.Position) })
}

// tried records the number of failed deliveries of each event.
func (p *Progress) tried(attempts []Attempt, last uint64) {
	for _, a := range attempts {
		if len(p.open([]uint64{a.Position}, last)) == 0 {
			continue
		}
		i, found := slices.BinarySearchFunc(p.Attempts, a.Position, func(a Attempt, position uint64) int {
			return cmp.Compare(a.Position, position)
		})
		if found {
			p.Attempts[i].N = a.N
		} else {
			p.Attempts = slices.Insert(p.Attempts, i, a)
		}
	}
}

// rise advances the subscription's cursor to floor.
func (p *Progress) rise(floor uint64) {
	if floor <= p.Floor {
		return
	}
	p.Floor = floor
	p.Done = positions(p.Done).above(floor)
	p.Attempts = slices.DeleteFunc(p.Attempts, func(a Attempt) bool {
		return a.Position <= floor && !positions(p.Again).has(a.Position)
	})
}

func (c *SubscriptionReplay) apply(a *applier) (any, *api.Error, error) {
	id, p, refused, err := a.progress(c.Name)
	if refused != nil || err != nil {
		return nil, refused, err
	}
	var moved positions
	take := func(position uint64) bool {
		moved = append(moved, position)
		return c.Drop || len(p.Again)+len(moved) < api.MaxFetch
	}
	if c.Drop || len(p.Again) < api.MaxFetch {
		if c.Positions == nil {
			err = a.scanKeys(parkedPrefix(c.Name), "", func(key string, _ []byte) (bool, error) {
				return take(parkedPosition(key)), nil
			})
		} else {
			err = a.parkedAmong(c, take)
		}
	}
	for _, position := range moved {
		if err != nil {
			return nil, nil, err
		}
		_, err = a.dropKey(parkedKey(c.Name, position))
	}
	if err != nil {
		return nil, nil, err
	}
	p.Parked -= min(p.Parked, uint64(len(moved)))
	if !c.Drop {
		p.Again = positions(p.Again).with(moved)
	}
	return []uint64(moved), nil, a.putProgress(c.Name, id, p)
}

// parkedAmong calls take for each position in c.Positions that is parked, until take returns false.
func (a *applier) parkedAmong(c *SubscriptionReplay, take func(uint64) bool) error {
	for _, position := range c.Positions {
		value, err := a.key(parkedKey(c.Name, position))
		if err != nil {
			return err
		}
		if value != nil && !take(position) {
			return nil
		}
	}
	return nil
}

func parkedPosition(key string) uint64 { return binary.BigEndian.Uint64([]byte(key[len(key)-8:])) }

func (a *applier) progress(name string) (id uint64, p *Progress, refused *api.Error, err error) {
	value, err := a.key(progressKey(name))
	if err != nil {
		return 0, nil, nil, err
	}
	if value == nil {
		return 0, nil, noSubscription(name), nil
	}
	p = new(Progress)
	id, err = p.decode(name, value)
	return id, p, nil, err
}

func noSubscription(name string) *api.Error {
	return api.ErrSubscriptionNotFound.With("there is no subscription %s; create it with write.subscription.create.%s",
		name, name)
}

func (a *applier) putProgress(name string, id uint64, p *Progress) error {
	return a.putKey(progressKey(name), p.encode(id))
}

func (p *Progress) encode(id uint64) []byte {
	b := binary.AppendUvarint(nil, id)
	b = binary.AppendUvarint(b, p.Floor)
	b = binary.AppendUvarint(b, p.Acked)
	b = binary.AppendUvarint(b, p.Parked)
	b = positions(p.Done).encode(b)
	b = positions(p.Again).encode(b)
	return encodeAttempts(b, p.Attempts)
}

// decode decodes value into p, which does not share value's memory.
func (p *Progress) decode(name string, value []byte) (id uint64, err error) {
	r := newReader(value)
	id, p.Floor, p.Acked, p.Parked = r.Uvarint(), r.Uvarint(), r.Uvarint(), r.Uvarint()
	p.Done, p.Again, p.Attempts = r.positions(), r.positions(), r.attempts()
	if err := r.End(); err != nil {
		return 0, fmt.Errorf("%w: progress of subscription %s: %w", ErrDamaged, name, err)
	}
	return id, nil
}

// positions is a set of positions in ascending order. In log entries and in keys' values it is encoded as a
// count, followed by each position's distance from the previous one, all as uvarints.
type positions []uint64

func (p positions) has(position uint64) bool {
	_, found := slices.BinarySearch(p, position)
	return found
}

// with returns the union with others, which are ascending too.
func (p positions) with(others positions) positions {
	if len(others) == 0 {
		return p
	}
	all := slices.Concat(p, others)
	slices.Sort(all)
	return slices.Compact(all)
}

// without returns the positions of p that are not in others.
func (p positions) without(others positions) positions {
	return slices.DeleteFunc(slices.Clone(p), others.has)
}

// above returns the positions that are greater than floor.
func (p positions) above(floor uint64) positions {
	i, found := slices.BinarySearch(p, floor)
	if found {
		i++
	}
	return p[i:]
}

func (p positions) encode(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(p)))
	before := uint64(0)
	for _, position := range p {
		b = binary.AppendUvarint(b, position-before)
		before = position
	}
	return b
}

// positions decodes a set of positions. It fails unless they are ascending.
func (r *reader) positions() positions {
	n := r.Count(1)
	if n == 0 {
		return nil
	}
	p := make(positions, n)
	before := uint64(0)
	for i := range p {
		before = r.after(before)
		p[i] = before
	}
	return p
}

// after reads a distance and returns before plus that distance.
func (r *reader) after(before uint64) uint64 {
	d := r.Uvarint()
	if d == 0 || before+d < before {
		r.Fail()
	}
	return before + d
}

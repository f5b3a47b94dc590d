package fsm

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
)

// An erasure is a hard delete after which the state knows the stream only by an alias. The tombstone is
// stored under the alias immediately. Each replica replaces the stream's name and the event ids when it
// scrubs (scrub.go), so code that compares names or ids must accept both forms. See DESIGN.md, "Erasures".
//
// Erasures are numbered, and stored under the keys that api.Erasure.Key builds. A restore may renumber
// them, so backups omit the key that records how far a subscription has acknowledged them:
//
//	f name  the last erasure that the subscription has acknowledged (uvarint); absent if it does not follow erasures
const (
	keyErasure  = 'e'
	keyFollowed = 'f'
)

func followedKey(subscription string) string { return string(rune(keyFollowed)) + subscription }

// aliasOf returns the alias that replaces an erased name or id: a zero byte, which no name or id contains,
// followed by the SHA-256 of the text. The indexes use the first bytes of that SHA-256 as the hash of the
// text.
func aliasOf(text string) string {
	if isAlias(text) {
		return text
	}
	return aliasFor(api.StreamHash(text))
}

func aliasFor(hash api.Digest) string { return "\x00" + string(hash[:]) }

func aliasHash(alias string) api.Digest { return api.Digest([]byte(alias[1:])) }

func isAlias(text string) bool { return len(text) == 1+len(api.Digest{}) && text[0] == 0 }

// alias returns the identity that remains after the event is erased. Both identities have the same hash.
func (i identity) alias() identity {
	if i.sourced {
		return identity{id: aliasFor(api.StreamHash(string(i.source[:]) + i.id))}
	}
	return identity{id: aliasOf(i.id)}
}

// erasedStub returns the stub of an erased event. value is the event's record or any stub of it.
func erasedStub(position uint64, value []byte) ([]byte, error) {
	rec, f, err := decodeChecked(position, value, true)
	if err != nil {
		return nil, err
	}
	return rec.appendStub(nil, position, &f, rec.identity().alias()), nil
}

// Erase returns the command that erases the stream. If the stream is already erased, the command contains
// the alias, so that a retry does not bring the name back into the log.
func (f *FSM) Erase(stream string, expected int64) (*StreamChange, error) {
	c := &StreamChange{Op: StreamErase, Stream: stream, Expected: expected}
	refused, err := f.RefuseErased(c)
	if refused != nil {
		c.Stream = aliasOf(stream)
	}
	return c, err
}

// CountErasures returns how many commands of a log entry ask for an erasure.
func CountErasures(entry []byte) (n uint64, _ error) {
	d := decoder{share: true}
	err := d.entry(entry)
	for _, c := range d.changes {
		if o, ok := c.(*once); ok {
			c = o.change
		}
		if c, ok := c.(*StreamChange); ok && c.Op == StreamErase {
			n++
		}
	}
	return n, err
}

// EraseResult is the result of a StreamErase.
type EraseResult struct {
	Erasure api.Erasure
	Changed bool
}

func (c *StreamChange) extended() bool { return c.Op == StreamErase }

func (c *StreamChange) erase(a *applier) (any, *api.Error, error) {
	v, err := a.readTx(true)
	if err != nil {
		return nil, nil, err
	}
	old, err := v.streamState(c.Stream)
	if err != nil {
		return nil, nil, err
	}
	if old.erasure > 0 {
		e, err := v.erasure(old.erasure)
		return EraseResult{Erasure: e}, nil, err
	}
	if refused := c.check(); refused != nil {
		return nil, refused, nil
	}
	h, err := a.head(c.Stream)
	switch {
	case err != nil:
		return nil, nil, err
	case h.count == 0 && old.zero():
		return nil, api.ErrStreamNotFound.With("stream %s has neither events nor metadata; "+
			"nothing was erased; check the name", c.Stream), nil
	// After a hard delete, the stream's former last version is accepted too.
	case !old.meets(c.Expected, h.count) && c.Expected != int64(h.count)-1:
		return nil, c.unexpected(&old, h.count), nil
	}
	e := api.Erasure{Hash: api.StreamHash(c.Stream), Time: time.UnixMicro(c.Time).UTC(), Position: a.st.position}
	if err := a.erase(c.Stream, h.count, &e); err != nil {
		return nil, nil, err
	}
	return EraseResult{Erasure: e, Changed: true}, nil, a.redact(map[uint64]bool{h.number: true})
}

// erase replaces the keys of a stream that has count events with a tombstone, and numbers the erasure.
func (a *applier) erase(stream string, count uint64, e *api.Erasure) error {
	for _, f := range families {
		if f.dropStream != nil {
			if err := f.dropStream(a, stream); err != nil {
				return err
			}
		}
	}
	a.st.gone.Erasures++
	a.st.gone.ErasedAt, e.Number = a.index, a.st.gone.Erasures
	k := e.Key()
	if err := a.putKey(string(k.Key), k.Value); err != nil {
		return err
	}
	return a.putStream(aliasFor(e.Hash), &streamState{first: count, tombstoned: true, erasure: e.Number})
}

// isErasedTombstone reports whether a stream's key is the tombstone that an erasure has put. A restore
// recreates it from the erasure.
func isErasedTombstone(key string) bool { return isAlias(key[1:]) }

func (a *applier) dropStreamState(stream string) error {
	_, err := a.dropKey(streamKey(stream))
	return err
}

func (a *applier) dropSnapshots(stream string) error {
	_, err := a.dropKeys(snapshotPrefix(stream), "", 0)
	return err
}

// redact removes from all values what they may reveal about the erased streams with these numbers.
func (a *applier) redact(streams map[uint64]bool) error {
	for _, f := range families {
		if f.redact != nil {
			if err := f.redact(a, streams); err != nil {
				return err
			}
		}
	}
	return nil
}

// dropReasons removes the reasons from the parked events of the streams with these numbers. A reason is
// free text, and may reveal erased data.
func (a *applier) dropReasons(streams map[uint64]bool) error {
	v, err := a.readTx(true)
	if err != nil {
		return err
	}
	var changed []api.BackupKey
	err = v.scan(string(rune(keyParked)), "", func(key string, sealed []byte) (bool, error) {
		value, err := unseal([]byte(key), sealed)
		if err != nil {
			return false, err
		}
		p, err := decodeParked(key, value)
		if err != nil || p.Reason == "" {
			return true, err
		}
		stream, err := v.streamAt(p.Position)
		if stream > 0 && streams[stream] {
			changed = append(changed, api.BackupKey{Key: []byte(key), Value: encodeParked(p.N, p.Time.UnixMicro(), "")})
		}
		return true, err
	})
	for i := 0; i < len(changed) && err == nil; i++ {
		err = a.putKey(string(changed[i].Key), changed[i].Value)
	}
	return err
}

func encodeParked(attempts int, time int64, reason string) []byte {
	return appendBytes(binary.AppendVarint(binary.AppendUvarint(nil, uint64(attempts)), time), reason)
}

// streamAt returns the number of the event's stream, or 0 if there is no such event.
func (v *readTx) streamAt(position uint64) (uint64, error) {
	if position == 0 || position > v.st.position {
		return 0, nil
	}
	value, err := v.record(position)
	if err != nil {
		return 0, err
	}
	rec, err := peekRecord(position, value)
	return rec.stream, err
}

// erasedAt reports whether the event belongs to an erased stream.
func (v *readTx) erasedAt(position uint64) (bool, error) {
	if v.st.gone.Erasures == 0 {
		return false, nil
	}
	number, err := v.streamAt(position)
	if number == 0 || err != nil {
		return false, err
	}
	name, err := v.name(number)
	if err != nil {
		return false, err
	}
	return v.erased(name)
}

func (v *readTx) erased(stream string) (bool, error) {
	if v.st.gone.Erasures == 0 {
		return false, nil
	}
	s, err := v.streamState(stream)
	return s.erasure > 0, err
}

// streamsOf returns the streams that an append or a change names.
func streamsOf(command any) (streams []string) {
	switch c := command.(type) {
	case *Append:
		streams = append([]string{c.Stream}, c.Others...)
		for i := range c.Conditions {
			if c.Conditions[i].Query == nil {
				streams = append(streams, c.Conditions[i].Stream)
			}
		}
	case *StreamChange:
		streams = []string{c.Stream}
	case *SnapshotChange:
		streams = []string{c.Stream}
	case *once:
		return streamsOf(c.change)
	}
	return slices.DeleteFunc(streams, isAlias)
}

func (v *readTx) refuseErased(streams []string) (*api.Error, error) {
	for _, stream := range streams {
		if erased, err := v.erased(stream); err != nil {
			return nil, err
		} else if erased {
			return api.ErrStreamDeleted.With("stream %s was erased, and no write may name it; "+
				"nothing was written; use another name", stream), nil
		}
	}
	return nil, nil
}

// RefuseErased refuses an *Append or a Change that names an erased stream. The leader calls it before
// proposing, because a command that is refused only on apply is already in every log, with all its data.
func (f *FSM) RefuseErased(command any) (refused *api.Error, err error) {
	if f.Gone().Erasures == 0 {
		return nil, nil
	}
	if streams := streamsOf(command); len(streams) > 0 {
		err = f.read(func(v *readTx) (err error) {
			refused, err = v.refuseErased(streams)
			return err
		})
	}
	return refused, err
}

// refuseErased is RefuseErased at apply time, for a command that was in flight together with the erasure. If
// the command brings an erased stream's data back into the log, refuseErased records that the log must be
// scrubbed again.
func (a *applier) refuseErased(command any) (*api.Error, error) {
	if a.st.gone.Erasures == 0 {
		return nil, nil
	}
	v, err := a.readTx(true)
	if err != nil {
		return nil, err
	}
	refused, err := v.refuseErased(streamsOf(command))
	named := refused != nil
	switch c := command.(type) {
	case *StreamChange:
		if c.Op == StreamErase { // repeating an erasure is allowed
			refused = nil
		}
	case *RestoreChange: // a page that was sent twice may contain erased data
		named = len(c.Page) > 0
	case *SubscriptionProgress:
		for i := 0; i < len(c.Parked) && err == nil; i++ {
			var erased bool
			erased, err = v.erasedAt(c.Parked[i].Position)
			if erased && c.Parked[i].Reason != "" {
				c.Parked[i].Reason, named = "", true
			}
		}
	}
	if named {
		a.st.gone.NamedAt = a.index
	}
	return refused, err
}

func (v *readTx) erasure(number uint64) (api.Erasure, error) {
	key := append([]byte{keyErasure}, u64(number)...)
	value, err := v.key(string(key))
	e, ok := api.BackupKey{Key: key, Value: value}.Erasure()
	if err == nil && !ok {
		err = fmt.Errorf("%w: erasure %d is missing", ErrDamaged, number)
	}
	return e, err
}

// ErasureQuery selects erasures: the erasure of Stream if it is set, otherwise up to Limit erasures with
// numbers above After.
type ErasureQuery struct {
	Subscription string // if set, After is raised to the last erasure that it has acknowledged
	Stream       string
	After        uint64
	Limit        int
}

func (v *readTx) erasures(q ErasureQuery) (list []api.Erasure, err error) {
	if q.Subscription != "" {
		if exists, err := v.has(subscriptionKey(q.Subscription)); err != nil {
			return nil, err
		} else if !exists {
			return nil, noSubscription(q.Subscription)
		}
		followed, err := v.counter(followedKey(q.Subscription))
		if err != nil {
			return nil, err
		}
		q.After = max(q.After, followed)
	}
	if q.Stream != "" {
		s, err := v.streamState(q.Stream)
		if s.erasure == 0 || err != nil {
			return nil, err
		}
		q.After, q.Limit = s.erasure-1, 1
	}
	for n := q.After; n < v.st.gone.Erasures && len(list) < q.Limit; n++ {
		e, err := v.erasure(n + 1)
		if err != nil {
			return nil, err
		}
		list = append(list, e)
	}
	return list, nil
}

// Erasures returns the erasures that q selects, and the number of the last one.
func (f *FSM) Erasures(q ErasureQuery) (list []api.Erasure, last uint64, err error) {
	err = f.read(func(v *readTx) (err error) {
		if err = v.checkNotRestoring(); err == nil {
			list, err = v.erasures(q)
		}
		last = v.st.gone.Erasures
		return err
	})
	return list, last, err
}

// ErasuresOnDisk is Erasures for a state file that is not open. It changes nothing.
func ErasuresOnDisk(path string, q ErasureQuery) (list []api.Erasure, last uint64, err error) {
	err = readOnDisk(path, func(d *disk) (err error) {
		last = d.st.gone.Erasures
		list, err = (&readTx{st: d.st, disk: d}).erasures(q)
		return err
	})
	return list, last, err
}

// ScrubState is what a state file says about its scrubs.
type ScrubState struct {
	Applied uint64
	Gone    Gone
	Done    Scrubbed
	// MayBeRestoring is true if the state has an unfinished restore, or may have one in its log alone: it has no event,
	// and was never scrubbed.
	MayBeRestoring bool
}

// ScrubStateOnDisk reads a state file that is not open. It changes nothing.
func ScrubStateOnDisk(path, diskID string) (s ScrubState, err error) {
	err = readOnDisk(path, func(d *disk) error {
		restoring, err := (&readTx{st: d.st, disk: d}).isRestoring()
		if err != nil {
			return err
		}
		done := readScrubbed(d.tx.Bucket(bucketMeta), diskID)
		isNew := d.st.position == 0 && d.st.keys == 0 && done.Time.IsZero()
		s = ScrubState{Applied: d.st.applied, Gone: d.st.gone, Done: done, MayBeRestoring: restoring || isNew}
		return nil
	})
	return s, err
}

func readOnDisk(path string, read func(*disk) error) error {
	db, err := openBolt(path, &bolt.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer db.Close()
	return within(db, false, func(tx *bolt.Tx) error {
		d, err := openDisk(tx)
		if err != nil {
			return err
		}
		return read(d)
	})
}

// EraseMissed durably applies the given erasures that the state lacks, as if they were one more log entry.
// It is for the replica of a deleted store, which receives no more entries.
func (f *FSM) EraseMissed(erasures []api.Erasure) error {
	_, _, err := f.batch(func(a *applier) error {
		v, err := a.readTx(true)
		if err == nil {
			err = v.checkNotRestoring()
		}
		var missed erasureNotes
		for i := 0; i < len(erasures) && err == nil; i++ {
			var known bool
			known, err = v.erased(aliasFor(erasures[i].Hash))
			if !known {
				missed.erasures = append(missed.erasures, erasures[i])
			}
		}
		if len(missed.erasures) == 0 || err != nil {
			return err
		}
		a.st.applied++
		a.index, a.st.kinds = a.st.applied, max(a.st.kinds, KindExtended)
		return missed.carryOut(a)
	})
	if err != nil {
		return err
	}
	return f.Flush()
}

// ErasedAck records that a subscription's consumers have processed the erasures up to a number. Its result
// is the highest number acknowledged so far.
type ErasedAck struct {
	Name string
	UpTo uint64
}

// Kind implements Change.
func (c *ErasedAck) Kind() int { return kindSubscription }

func (c *ErasedAck) extended() bool { return true }

func (c *ErasedAck) encode(b []byte) []byte {
	return binary.AppendUvarint(appendBytes(append(b, opErased), c.Name), c.UpTo)
}

func (c *ErasedAck) apply(a *applier) (any, *api.Error, error) {
	if _, _, refused, err := a.progress(c.Name); refused != nil || err != nil {
		return nil, refused, err
	}
	value, err := a.key(followedKey(c.Name))
	if err != nil {
		return nil, nil, err
	}
	upTo, _ := binary.Uvarint(value)
	upTo = max(upTo, min(c.UpTo, a.st.gone.Erasures))
	return upTo, nil, a.putKey(followedKey(c.Name), binary.AppendUvarint(nil, upTo))
}

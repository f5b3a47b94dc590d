package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// A read by time begins at the first event that happened at or after that time. Events are not stored in
// the order in which they happened: an event may come from another system, and the leaders' clocks differ.
// So when a flush writes events, it also records the latest event time in each stretch of timesStretch
// positions:
//
//	times  stretch (8) → time (8, Unix µs) · CRC32C; of positions from stretch·timesStretch+1 on
//	meta   times → first position that was indexed (8) · last one (8) · CRC32C
//
// Events written by a release without this index have only their leader's time. They are found by binary
// search, which works as long as the clocks agree.
var (
	bucketTimes = []byte("times")
	keyTimes    = []byte("times")
)

const (
	timesStretch = 1024
	// clocksInStep is the clock skew between leaders that is tolerated for unindexed events, in microseconds.
	clocksInStep = 60_000_000
)

// noted returns the range of positions that the time index covers. to is 0 if the range is empty.
func noted(tx *bolt.Tx) (from, to uint64, err error) {
	sealed := tx.Bucket(bucketMeta).Get(keyTimes)
	if sealed == nil {
		return 0, 0, nil
	}
	b, err := unseal(keyTimes, sealed)
	if err != nil || len(b) != 16 {
		return 0, 0, fmt.Errorf("%w: the noted times have %d bytes: %w", ErrDamaged, len(b), err)
	}
	return binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), nil
}

// writeTimes adds the memtable's events to the time index.
func (m *memtable) writeTimes(tx *bolt.Tx) error {
	if len(m.events) == 0 {
		return nil
	}
	b, err := tx.CreateBucketIfNotExists(bucketTimes)
	if err != nil {
		return err
	}
	b.FillPercent = 1
	from, to, err := noted(tx)
	if err != nil {
		return err
	}
	if to != m.base.position || to == 0 { // the first flush, or a release without the index wrote in between
		from = m.base.position + 1
	}
	to = m.base.position + uint64(len(m.events))
	for position := m.base.position + 1; position <= to; {
		stretch := (position - 1) / timesStretch
		latest, known, err := latestOf(b, stretch)
		if err != nil {
			return err
		} else if !known && position > max(from, stretch*timesStretch+1) {
			latest, known = math.MaxInt64, true // damage has hidden the entry, so its events may have any time
		}
		for ; position <= to && (position-1)/timesStretch == stretch; position++ {
			at, err := happenedAt(position, m.events[position-m.base.position-1])
			if err != nil {
				return err
			}
			if !known || at > latest {
				latest, known = at, true
			}
		}
		key := u64(stretch)
		if err := b.Put(key, seal(key, u64(uint64(latest)))); err != nil {
			return err
		}
	}
	value := binary.BigEndian.AppendUint64(u64(from), to)
	return tx.Bucket(bucketMeta).Put(keyTimes, seal(keyTimes, value))
}

func latestOf(b *bolt.Bucket, stretch uint64) (latest int64, known bool, err error) {
	key := u64(stretch)
	sealed := b.Get(key)
	if sealed == nil {
		return 0, false, nil
	}
	value, err := unseal(key, sealed)
	if err != nil {
		return 0, false, fmt.Errorf("times: %w", err)
	}
	return int64(parseU64(value)), true, nil
}

// happenedAt returns the event's time as readers see it, without verifying the checksum.
func happenedAt(position uint64, value []byte) (int64, error) {
	r := newReader(value[min(4, len(value)):])
	r.readFront(position)
	at := r.Varint()
	if flags := r.Byte(); flags != flagStub && flags&flagTimed != 0 {
		at = r.Varint()
	}
	if r.Err() != nil {
		return 0, fmt.Errorf("%w: event %d: %w", ErrDamaged, position, r.Err())
	}
	return at, nil
}

// times is the time index as a readTx sees it. Positions below from are not indexed, and are found by
// binary search. Positions above to are in memory, and are all scanned.
type times struct {
	v        *readTx
	since    int64        // the time that is asked for, Unix microseconds
	from, to uint64       // the indexed positions
	bucket   *bolt.Bucket // holds the index
}

func (v *readTx) times(since int64) (*times, error) {
	t := &times{v: v, since: since, bucket: v.disk.tx.Bucket(bucketTimes)}
	var err error
	if t.from, t.to, err = noted(v.disk.tx); err != nil {
		return nil, err
	}
	if last := v.disk.st.position; t.to != last || last == 0 { // a release without the index wrote last
		t.from, t.to = last+1, last
	}
	if t.bucket == nil && t.from <= t.to {
		return nil, fmt.Errorf("%w: there are no times of the events from %d to %d", ErrDamaged, t.from, t.to)
	}
	return t, nil
}

// late reports whether any event in the stretch (a fixed-size range of positions) may have happened at or
// after t.since.
func (t *times) late(stretch uint64) (bool, error) {
	latest, known, err := latestOf(t.bucket, stretch)
	if err == nil && !known {
		err = fmt.Errorf("%w: the times of stretch %d are missing", ErrDamaged, stretch)
	}
	return latest >= t.since, err
}

// skip moves from the position over indexed stretches while the result of t.late equals the argument late. It
// returns the first position for which the result differs, or the first that is not indexed.
func (t *times) skip(position uint64, backward, late bool) (uint64, error) {
	for t.from <= position && position <= t.to {
		stretch := (position - 1) / timesStretch
		if is, err := t.late(stretch); is != late || err != nil {
			return position, err
		}
		if backward {
			position = max(stretch*timesStretch, t.from-1)
		} else {
			position = min((stretch+1)*timesStretch, t.to) + 1
		}
	}
	return position, nil
}

// next returns the first range of candidate positions above after. low is beyond the last event if there is none.
func (t *times) next(after uint64) (low, high uint64, err error) {
	low = after + 1
	if low < t.from {
		if low, err = t.v.sinceLeaders(t.since-clocksInStep, low, t.from); low < t.from || err != nil {
			return low, t.from - 1, err
		}
	}
	if low, err = t.skip(low, false, false); low > t.to || err != nil {
		return low, t.v.st.position, err
	}
	behind, err := t.skip(low, false, true)
	return low, behind - 1, err
}

// before returns the last range of candidate positions below end. high is 0 if there is none.
func (t *times) before(end uint64) (low, high uint64, err error) {
	high = max(end, 1) - 1
	if high > t.to {
		return t.to + 1, high, nil
	}
	if high, err = t.skip(high, true, false); err != nil {
		return 0, 0, err
	}
	if high >= t.from {
		below, err := t.skip(high, true, true)
		return below + 1, high, err
	}
	low, err = t.v.sinceLeaders(t.since-clocksInStep, 1, high+1)
	if low > high {
		return 0, 0, err
	}
	return low, high, err
}

// pieceAfter narrows q to the next range of candidate positions of a forward read. If there is none, it ends
// the page.
func (t *times) pieceAfter(q AllQuery, page *AllPage) (piece AllQuery, found bool, err error) {
	end := min(page.LastPosition, cmp.Or(q.UpTo, page.LastPosition))
	if page.Next < end {
		if low, high, err := t.next(page.Next); low <= end || err != nil {
			q.After, q.UpTo = low-1, min(high, end)
			return q, true, err
		}
	}
	page.Next, page.End = max(page.Next, end), end == page.LastPosition
	return q, false, nil
}

// pieceBefore is pieceAfter for a backward read.
func (t *times) pieceBefore(q AllQuery, page *AllPage) (piece AllQuery, found bool, err error) {
	if low, high, err := t.before(page.Next); high > 0 || err != nil {
		q.After, q.UpTo, q.low, q.FromEnd = high+1, 0, low, false
		return q, true, err
	}
	page.Next, page.End = min(page.Next, 1), true
	return q, false, nil
}

// sincePieces is the most ranges of candidate positions that one page examines.
const sincePieces = 64

// readSince reads a page of events that happened at q.Since or later, visiting only the ranges of positions
// that may hold such events. It lowers q's Limit and MaxBytes as the page fills.
func (v *readTx) readSince(q AllQuery) (page AllPage, err error) {
	t, err := v.times(*q.Since)
	if err != nil {
		return page, err
	}
	page = AllPage{LastPosition: v.st.position, Erasures: v.st.gone.Erasures, Applied: v.st.applied, Next: q.After}
	nextPiece := t.pieceAfter
	if q.Backward {
		nextPiece = t.pieceBefore
		if q.FromEnd || q.After > v.st.position {
			page.Next = v.st.position + 1
		}
	}
	for pieces := 0; ; pieces++ {
		piece, found, err := nextPiece(q, &page)
		full := pieces == sincePieces || q.Limit == 0 || len(page.Events) > 0 && q.MaxBytes <= 0
		if err != nil || !found || full {
			return page, err
		}
		part, err := v.readAll(&piece)
		if err != nil {
			return page, err
		}
		q.Limit -= len(part.Events)
		for _, e := range part.Events {
			q.MaxBytes -= len(e.Data) + len(e.DataBase64) + len(e.Metadata) + 100
		}
		page.Events, page.Next = append(page.Events, part.Events...), part.Next
		// The page ends inside this range of positions.
		if q.Backward && part.Next > piece.low || !q.Backward && part.Next < piece.UpTo {
			return page, nil
		}
	}
}

// sinceLeaders returns the first position in [low, high) of an event that a leader accepted at or after the
// time, or high if there is none. Events from a leader with a fast clock are found only if it led for long
// enough.
func (v *readTx) sinceLeaders(time int64, low, high uint64) (uint64, error) {
	late := func(position uint64) (bool, error) {
		value, err := v.record(position)
		if err != nil {
			return false, err
		}
		at, err := happenedAt(position, value)
		return at >= time, err
	}
	for end := high; ; {
		begin := low
		for begin < end {
			middle := begin + (end-begin)/2
			is, err := late(middle)
			if err != nil {
				return 0, err
			}
			if is {
				end = middle
			} else {
				begin = middle + 1
			}
		}
		earlier := false
		for back := uint64(1); end > low && back <= end-low && !earlier; back *= 2 {
			is, err := late(end - back)
			if err != nil {
				return 0, err
			}
			if is {
				end, earlier = end-back, true
			}
		}
		if !earlier {
			return end, nil
		}
	}
}

// firstSince returns the version at which to start looking for events that happened at or after q.Since.
// There is no such event between first (or the start of the page) and that version.
func (v *readTx) firstSince(h *head, q *StreamQuery, first uint64) (uint64, error) {
	t, err := v.times(*q.Since)
	if err != nil {
		return 0, err
	}
	after := uint64(0)
	if !q.Backward {
		first = max(first, q.From)
		if first >= h.count {
			return first, nil
		}
		if first > 0 {
			if after, err = v.seek(h, first-1); err != nil {
				return 0, err
			}
		}
	}
	low, _, err := t.next(after)
	if err != nil {
		return 0, err
	}
	version, err := v.sinceVersion(h, low)
	return max(version, first), err
}

// sinceVersion returns the first version of the stream that is at or after the position.
func (v *readTx) sinceVersion(h *head, position uint64) (uint64, error) {
	begin, end := uint64(0), h.count
	for begin < end {
		middle := begin + (end-begin)/2
		at, err := v.seek(h, middle)
		if err != nil {
			return 0, err
		}
		if at >= position {
			end = middle
		} else {
			begin = middle + 1
		}
	}
	return begin, nil
}

// verifyTimes checks that no event happened later than the time index records.
func (d *disk) verifyTimes() error {
	from, to, err := noted(d.tx)
	if err != nil || to != d.st.position || to == 0 {
		return err
	}
	b := d.tx.Bucket(bucketTimes)
	cursor := d.events.Cursor()
	for k, value := cursor.Seek(u64(from)); k != nil; k, value = cursor.Next() {
		position := parseU64(slices.Clone(k))
		rec, err := peekRecord(position, d.packed.recordOf(position, value))
		if err != nil {
			return err
		}
		latest, known, err := latestOf(b, (position-1)/timesStretch)
		if err != nil {
			return err
		}
		if !rec.stub && (!known || rec.happened() > latest) { // a stub does not keep the event's own time
			return fmt.Errorf("%w: times: event %d happened at %d, the latest around it is said to have at %d",
				ErrDamaged, position, rec.happened(), latest)
		}
	}
	return nil
}

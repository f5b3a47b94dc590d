package fsm

import (
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
)

// Limits of a search. When a read reaches them, its page ends early and reports how far it scanned. When a
// condition reaches them, the append is refused.
const (
	pageWork = 20_000 // steps per page, shared by the query's items
	// extra steps per item: enough for all its types and tags and the largest record, so that a page always
	// makes progress
	leastWork     = 1000
	conditionWork = 20_000 // steps per append, for all its conditions
	maxTypes      = 256    // types that are looked up for the prefixes of a query, or of all conditions of an append
	recordWork    = 4096   // bytes of a record that count as one more step
)

// search looks for the events of one item along a path.
type search struct {
	v     *readTx
	item  *api.QueryItem
	types []string // the item's types and expanded prefixes; nil if types are checked only against the record
	path  *path
	work  *work
	from  finder                        // nil if no event can match
	name  func(*record) (string, error) // returns the name of a record's stream
	sight *visibility

	at      uint64 // step of the current match; beyond the path's n if no match is left
	reached uint64 // all matches before this step have been returned
	spent   bool   // the work budget ran out at reached
}

// errManyTypes means that type prefixes expand to too many types to look up individually.
var errManyTypes = fmt.Errorf("prefixes of more than %d types", maxTypes)

// search creates a search for the item. types is the remaining budget of event types that prefixes may expand
// to. If it is exceeded, search returns errManyTypes, unless scan allows it to check every event instead.
func (v *readTx) search(it *api.QueryItem, p *path, w *work, types *int, see *visibility, scan bool) (*search, error) {
	s := &search{v: v, item: it, path: p, work: w, name: see.name, sight: see}
	var parts all
	for _, tag := range it.Tags {
		parts = append(parts, v.postings(p, w, hashTag(kindTag, tag)))
	}
	if len(it.Types)+len(it.TypePrefixes) > 0 {
		many := false
		s.types = slices.Clone(it.Types)
		for _, prefix := range it.TypePrefixes {
			found, more, err := v.typesWith(prefix, *types)
			if err != nil {
				return nil, err
			}
			if many = more; many {
				break
			}
			*types -= len(found)
			s.types = append(s.types, found...)
		}
		switch {
		case many && !scan:
			return nil, errManyTypes
		case many: // check the type against each record instead
			s.types = nil
		case len(s.types) == 0:
			return s, nil
		default:
			slices.Sort(s.types)
			s.types = slices.Compact(s.types)
			e := &either{}
			for _, typ := range s.types {
				e.of = append(e.of, v.postings(p, w, hashTag(kindType, typ)))
			}
			parts = append(parts, e)
		}
	}
	switch len(parts) {
	case 0:
		s.from = everything{w}
	case 1:
		s.from = parts[0]
	default:
		s.from = parts
	}
	return s, nil
}

// next advances to the first match at or after step, or to the end if there is no match before the step stop.
func (s *search) next(step, stop uint64) error {
	for s.from != nil && step < stop {
		s.reached = step
		at, err := s.from.seek(step)
		s.reached = at
		if err == nil && at < stop && at <= s.path.n {
			var is bool
			is, err = s.is(at)
			if is {
				s.at = at
				return nil
			}
		} else if err == nil {
			break
		}
		if err == errSpent {
			s.spent, s.at = true, s.path.n+1
			return nil
		}
		if err != nil {
			return err
		}
		step = at + 1
	}
	s.at, s.reached = s.path.n+1, s.path.n+1
	return nil
}

// is reports whether the record of the event at the step matches.
func (s *search) is(step uint64) (bool, error) {
	if err := s.work.spend(1); err != nil {
		return false, err
	}
	position := s.path.position(step)
	if deleted, err := s.sight.isCutAt(position); deleted || err != nil {
		return false, err
	}
	value, err := s.v.record(position)
	if err != nil {
		return false, err
	}
	rec, err := peekRecord(position, value)
	if err != nil {
		return false, err
	}
	// A deleted event costs no further work, so that the cost is equal whether a replica still has the
	// event or only its stub.
	if hidden, err := s.sight.hides(&rec); hidden || err != nil {
		return false, err
	}
	if err := s.work.spend(len(value) / recordWork); err != nil {
		return false, err
	}
	stream := ""
	if len(s.item.StreamPrefixes) > 0 {
		if stream, err = s.name(&rec); err != nil {
			return false, err
		}
	}
	if s.item.Matches(rec.event.Type, rec.event.Tags, stream) {
		return true, nil
	}
	return false, s.explain(position, &rec)
}

// explain returns nil if a hash collision can explain why the index led to an event that does not match.
// Otherwise it returns ErrDamaged.
func (s *search) explain(position uint64, rec *record) error {
	var has []uint64
	for _, tag := range rec.event.Tags {
		has = append(has, hashTag(kindTag, tag))
	}
	typ, ofType := hashTag(kindType, rec.event.Type), s.types == nil
	for _, t := range s.types {
		ofType = ofType || hashTag(kindType, t) == typ
	}
	for _, tag := range s.item.Tags {
		ofType = ofType && slices.Contains(has, hashTag(kindTag, tag))
	}
	if ofType {
		return nil
	}
	return fmt.Errorf("%w: terms: event %d is listed under types and tags that it does not have", ErrDamaged, position)
}

// peekRecord is decodeRecord without copying: the result shares value's memory.
func peekRecord(position uint64, value []byte) (record, error) {
	rec, _, err := decodeChecked(position, value, true)
	return rec, err
}

// query reads the events that the query selects: above q.After when reading forward, and below it when
// reading backward.
func (v *readTx) query(q *AllQuery) (page AllPage, err error) {
	page = AllPage{LastPosition: v.st.position, Erasures: v.st.gone.Erasures, Applied: v.st.applied}
	low, high := uint64(1), v.st.position
	begin := q.After // reported as Next if nothing was scanned
	if q.UpTo > 0 && !q.Backward {
		high = min(high, q.UpTo)
	}
	switch {
	case q.Backward && (q.FromEnd || q.After > high):
		begin = high + 1
	case q.Backward:
		high = max(q.After, 1) - 1
	case q.After >= high:
		page.Next, page.End = q.After, true
		return page, nil
	default:
		low = q.After + 1
	}
	low = max(low, q.low)
	way := newPath(low, high, q.Backward)
	p := pager{limit: q.Limit, maxBytes: q.MaxBytes, packed: &v.disk.packed}
	done, err := v.match(q, &way, &p)
	page.Events, page.Next, page.End = p.events, begin, done == way.n
	if done > 0 {
		page.Next = way.position(done)
	}
	return page, err
}

// itemsOf returns what is searched for. An empty item matches every event.
func itemsOf(q *api.Query) []api.QueryItem {
	if q.All {
		return []api.QueryItem{{}}
	}
	return q.Items
}

// match adds matches to the pager, and returns how many steps of the path were completed.
func (v *readTx) match(all *AllQuery, way *path, p *pager) (done uint64, err error) {
	types, name := maxTypes, v.names()
	see, items := v.visibility(all.Now, name), itemsOf(all.Query)
	see.since = all.Since
	searches := make([]*search, len(items))
	for i := range items {
		s, err := v.search(&items[i], way, &work{left: pageWork/len(items) + leastWork}, &types, see, true)
		if err == nil {
			err = s.next(1, way.n+1)
		}
		if err != nil {
			return 0, err
		}
		searches[i] = s
	}
	for {
		at, barrier := way.n+1, way.n+1
		for _, s := range searches {
			at = min(at, s.at)
			if s.spent {
				barrier = min(barrier, s.reached)
			}
		}
		switch {
		case barrier <= at: // also true at the end of the path, where both are beyond it
			return barrier - 1, nil
		case len(p.events) == p.limit:
			return at - 1, nil
		}
		position := way.position(at)
		value, err := v.record(position)
		if err != nil {
			return at - 1, err
		}
		if full, err := p.add(position, value, name); full || err != nil {
			return at - 1, err
		}
		if len(p.events) == p.limit { // the next page finds out whether there are more
			return at, nil
		}
		for _, s := range searches {
			if s.at == at {
				if err := s.next(at+1, way.n+1); err != nil {
					return at, err
				}
			}
		}
	}
}

// last returns the position of the last event above after that the query selects, or 0 if there is none.
// types and w are the remaining budgets for the append's conditions. See search for scan.
func (v *readTx) last(q *api.Query, after uint64, now int64, w *work, types *int, scan bool) (uint64, error) {
	if after >= v.st.position {
		return 0, nil
	}
	way := newPath(after+1, v.st.position, true)
	best, see, items := way.n+1, v.visibility(now, v.names()), itemsOf(q)
	for i := range items {
		s, err := v.search(&items[i], &way, w, types, see, scan)
		if err == nil {
			err = s.next(1, best)
		}
		if err == nil && s.spent {
			err = errSpent
		}
		if err != nil {
			return 0, err
		}
		best = min(best, s.at)
	}
	if best > way.n {
		return 0, nil
	}
	return way.position(best), nil
}

// Types lists the types that begin with the prefix. more reports whether there are more than limit.
func (f *FSM) Types(prefix string, limit int) (types []string, more bool, err error) {
	err = f.read(func(v *readTx) error {
		if err = v.checkNotRestoring(); err == nil {
			types, more, err = v.typesWith(prefix, limit)
		}
		return err
	})
	return types, more, err
}

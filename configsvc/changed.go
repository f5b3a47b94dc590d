package configsvc

import (
	"iter"
	"slices"

	"github.com/quorate/quorate/api"
)

// recentChanges is the minimum number of changes that are remembered. The maximum is twice that.
const recentChanges = 4096

// recent lists the streams of the newest events of the config store.
type recent struct {
	after   uint64   // the position just before that of streams[0]
	streams []string // one for each position
}

func (r *recent) add(e *api.Event) {
	if e.Stream == rosterStream || e.Position != r.after+uint64(len(r.streams))+1 {
		*r = recent{after: e.Position}
		return
	}
	if len(r.streams) == 2*recentChanges {
		r.after, r.streams = r.after+recentChanges, slices.Delete(r.streams, 0, recentChanges)
	}
	r.streams = append(r.streams, e.Stream)
}

func (r *recent) stores(after uint64) (names []string, ok bool) {
	if after < r.after || after-r.after > uint64(len(r.streams)) {
		return nil, false
	}
	names = slices.DeleteFunc(slices.Clone(r.streams[after-r.after:]),
		func(stream string) bool { return !AboutAStore(stream) })
	slices.Sort(names)
	return slices.Compact(names), true
}

// changedAfter returns the stores that exist and may have changed after the position.
func (p *projection) changedAfter(position uint64) iter.Seq[*entry] {
	names, ok := p.recent.stores(position)
	if !ok {
		return p.order.from("")
	}
	return func(yield func(*entry) bool) {
		for _, name := range names {
			if e := p.find(name); e != nil && !yield(e) {
				return
			}
		}
	}
}

// Changed returns the stores that were created, changed or dropped after a position, in name order, and
// this node's current position. If ok is false, the position is too old or the roster has changed, and any
// record may have changed.
func (s *Service) Changed(after uint64) (names []string, position uint64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	names, ok = s.state.recent.stores(after)
	return names, s.state.position, ok
}

package fsm

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm/runs"
)

// Stream describes one stream.
func (f *FSM) Stream(name string) (info api.StreamInfo, exists bool, err error) {
	err = f.readWithHead(name, func(v *readTx, h head) error {
		s, err := v.streamState(name)
		exists = s.there(h.count)
		if exists && err == nil {
			info = streamInfo(name, &h, &s)
		}
		return err
	})
	return info, exists, err
}

// streamInfo counts the events that are not deleted. Expired events count until the next StreamExpire,
// because identifying them would require reading each one.
func streamInfo(name string, h *head, s *streamState) api.StreamInfo {
	return api.StreamInfo{Name: name, Events: h.count - s.first, Version: int64(h.count) - 1}
}

// passStreams is the most deleted streams that a page skips.
const passStreams = 5000

// Streams lists, in name order, the existing streams whose names begin with prefix and are greater than
// after. end reports that there are no more; otherwise next is the value of after for the next page. A page
// may end early, even with no streams, if it skipped many deleted ones.
func (f *FSM) Streams(prefix, after string, limit int) (page []api.StreamInfo, next string, end bool, err error) {
	err = f.readWithHeads(prefix, after, func(v *readTx, o overlaid) error {
		if err := v.checkNotRestoring(); err != nil {
			return err
		}
		fresh := slices.Sorted(maps.Keys(o)) // streams that the memtables know; the list on disk has some of them too
		old, err := v.disk.list(max(prefix, after))
		if err != nil {
			return err
		}
		for passed := 0; ; {
			name, ok := old.peek()
			if !ok || !strings.HasPrefix(name, prefix) {
				ok = false
			} else if name == after && after != "" {
				if err := old.next(); err != nil {
					return err
				}
				continue
			}
			if len(fresh) > 0 && (!ok || fresh[0] <= name) {
				name, ok, fresh = fresh[0], true, fresh[1:]
			}
			if !ok {
				end = true
				return nil
			}
			if len(page) == limit || passed == passStreams {
				return nil
			}
			h, known := o[name]
			if !known {
				if h, err = v.disk.listedHead(name); err != nil {
					return err
				}
			}
			s, err := v.streamState(name)
			if err != nil {
				return err
			}
			next = name
			if s.there(h.count) {
				page = append(page, streamInfo(name, &h, &s))
			} else {
				passed++
			}
			if at, ok := old.peek(); ok && at == name {
				if err := old.next(); err != nil {
					return err
				}
			}
		}
	})
	return page, next, end, err
}

// listedHead returns the head of a stream that the list has.
func (d *disk) listedHead(name string) (head, error) {
	h, err := d.head(name)
	if err == nil && h.count == 0 {
		err = fmt.Errorf("%w: stream %q is listed and has no head", ErrDamaged, name)
	}
	return h, err
}

// lister walks the streams on disk in name order, over all runs of the list.
type lister struct{ runs []*runs.Iterator }

func (d *disk) list(from string) (*lister, error) {
	l := &lister{}
	for _, r := range d.runs.Of(runs.List) {
		it, err := d.runs.Iterate(r, []byte(from))
		if err != nil {
			return nil, err
		}
		l.runs = append(l.runs, it)
	}
	return l, nil
}

// peek returns the next name without advancing.
func (l *lister) peek() (name string, ok bool) {
	if it := l.first(); it != nil {
		return string(it.Key), true
	}
	return "", false
}

func (l *lister) next() error { return l.first().Next() }

func (l *lister) first() (first *runs.Iterator) {
	for _, it := range l.runs {
		if it.OK && (first == nil || bytes.Compare(it.Key, first.Key) < 0) {
			first = it
		}
	}
	return first
}

// LastRead returns the position of the last event read by a reader that resumes the stream at version from.
// It returns 0 if from is 0, and math.MaxUint64 if the stream never had that many events.
func (f *FSM) LastRead(stream string, from uint64) (position uint64, err error) {
	if from == 0 {
		return 0, nil
	}
	err = f.readWithHead(stream, func(v *readTx, h head) error {
		position = math.MaxUint64
		if from <= h.count {
			position, err = v.seek(&h, from-1)
			return err
		}
		return nil
	})
	return position, err
}

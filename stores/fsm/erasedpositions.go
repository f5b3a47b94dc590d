package fsm

import (
	"fmt"

	"github.com/quorate/quorate/api"
)

// ErasedPositions returns the positions of an erased stream's events that are at or below upTo,
// newest first and limit at most. The result is never nil.
func (f *FSM) ErasedPositions(e api.Erasure, upTo uint64, limit int) ([]uint64, error) {
	positions := []uint64{}
	err := f.read(func(v *readTx) error {
		if err := v.checkNotRestoring(); err != nil {
			return err
		}
		at, stream, err := v.lastErased(e)
		for err == nil && at > 0 && len(positions) < limit {
			if at <= upTo {
				positions = append(positions, at)
			}
			at, err = v.earlier(at, stream, upTo)
		}
		return err
	})
	return positions, err
}

// lastErased returns the position of an erased stream's last event, or 0, and the stream's number.
// The memtables know heads only by name, so their events are searched instead.
func (v *readTx) lastErased(e api.Erasure) (position, stream uint64, err error) {
	alias := aliasFor(e.Hash)
	flushed, err := v.disk.head(alias)
	if err != nil {
		return 0, 0, err
	}
	for at := min(e.Position, v.st.position); at > v.disk.st.position; at-- {
		f, err := v.front(at)
		if err != nil {
			return 0, 0, err
		}
		found := flushed.count > 0 && f.stream == flushed.number
		if flushed.count == 0 && f.stream > v.disk.st.streams {
			name, err := v.name(f.stream)
			if err != nil {
				return 0, 0, err
			}
			found = aliasOf(name) == alias
		}
		if found {
			return at, f.stream, nil
		}
	}
	if flushed.count == 0 {
		return 0, 0, nil
	}
	return flushed.path[0], flushed.number, nil
}

// earlier returns the position of the stream's event before the one at the position, or 0. It skips
// as many events above upTo as one pointer can.
func (v *readTx) earlier(position, stream, upTo uint64) (uint64, error) {
	f, err := v.front(position)
	if err != nil {
		return 0, err
	}
	if f.stream != stream {
		return 0, fmt.Errorf("%w: pointers of stream number %d lead to event %d, which is of stream number %d",
			ErrDamaged, stream, position, f.stream)
	}
	if f.version == 0 {
		return 0, nil
	}
	level := 0
	for level+1 < f.n && f.back[level+1] > upTo {
		level++
	}
	return f.back[level], nil
}

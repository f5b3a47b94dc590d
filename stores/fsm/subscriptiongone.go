package fsm

import "github.com/quorate/quorate/api"

// GoneAside checks one page of a subscription's parked or postponed events after a position, and returns
// those that were deleted from the store. next is where the next page begins, or 0.
func (f *FSM) GoneAside(name string, postponed bool, after uint64) (gone []uint64, next uint64, err error) {
	from := parkedKey(name, after+1)
	if postponed {
		from = postponedKey(name, after+1)
	}
	var page []uint64
	err = f.read(func(v *readTx) error {
		return v.scan(from[:len(from)-8], from, func(key string, _ []byte) (bool, error) {
			page = append(page, parkedPosition(key))
			return len(page) < api.MaxFetch, nil
		})
	})
	if err != nil {
		return nil, 0, err
	}
	if len(page) == api.MaxFetch {
		next = page[len(page)-1]
	}
	gone, err = f.GoneAmong(page)
	return gone, next, err
}

// GoneAmong returns the positions whose events are permanently deleted. An expired event counts once its
// StreamExpire is applied.
func (f *FSM) GoneAmong(positions []uint64) (gone []uint64, err error) {
	if len(positions) == 0 || f.Gone().Last() == 0 {
		return nil, nil
	}
	err = f.read(func(v *readTx) error {
		see := v.visibility(0, v.names())
		for _, position := range positions {
			value, err := v.record(position)
			if err != nil {
				return err
			}
			if hidden, err := see.hidesAt(position, value); err != nil {
				return err
			} else if hidden {
				gone = append(gone, position)
			}
		}
		return nil
	})
	return gone, err
}

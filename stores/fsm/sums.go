package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/internal/base/boltfile"
)

const sumsBytes = 8 << 20

// Sums returns a checksum for each of up to limit events after the position. Replicas with the same event
// have the same checksum. It is 0 where this replica has only a stub, which cannot be compared with the
// event's content.
//
// Sums verifies each record, so it also finds damage that no reader has encountered yet. It returns early,
// with fewer checksums, after reading sumsBytes.
func (f *FSM) Sums(after uint64, limit int) (sums []uint32, err error) {
	size := 0
	err = f.read(func(v *readTx) error {
		return v.each(after+1, func(position uint64, value []byte) (bool, error) {
			sum, err := checkRecord(position, value)
			if looksLikeStub(position, value) {
				sum = 0
			}
			sums = append(sums, sum)
			size += len(value)
			return len(sums) < limit && size < sumsBytes, err
		})
	})
	return sums, err
}

// DamagedEvents returns the positions of the first events after a position, limit at most, whose
// records do not match their checksums. With an error it returns those that it has found.
func (f *FSM) DamagedEvents(ctx context.Context, after uint64, limit int) (positions []uint64, err error) {
	stop := f.interrupted(ctx)
	if after == 0 { // a repair must neither read nor write a file whose structure is damaged
		if err := f.checkPages(ctx, (*boltfile.Pages).Check); err != nil {
			return nil, err
		}
	}
	err = f.read(func(v *readTx) error {
		return v.each(after+1, func(position uint64, value []byte) (bool, error) {
			if _, err := checkRecord(position, value); err != nil {
				positions = append(positions, position)
			}
			return len(positions) < limit, stop()
		})
	})
	return positions, err
}

// Item returns the record of an event, for a replica whose copy is damaged.
func (f *FSM) Item(position uint64) (item []byte, err error) {
	err = f.read(func(v *readTx) (err error) {
		item, err = v.item(position)
		return err
	})
	return item, err
}

// ItemOnDisk is Item for a state file that is not open. It changes nothing.
func ItemOnDisk(path string, position uint64) (item []byte, err error) {
	err = readOnDisk(path, func(d *disk) (err error) {
		item, err = (&readTx{st: d.st, disk: d}).item(position)
		return err
	})
	return item, err
}

func (v *readTx) item(position uint64) ([]byte, error) {
	if position == 0 || position > v.st.position {
		return nil, fmt.Errorf("there is no event %d yet", position)
	}
	value, err := v.record(position)
	if err == nil {
		_, err = checkRecord(position, value)
	}
	return bytes.Clone(value), err
}

// errOtherEvent means that another replica's record does not match the damaged record that it should replace.
var errOtherEvent = errors.New("the other replica's record differs from what is left of the damaged one")

// Heal replaces a record that is damaged on this disk with another replica's copy. Records are identical on
// all replicas, so either the damaged record's checksum or everything after it must match the copy. Other
// damage cannot be healed; it requires a copy of the whole state.
func (f *FSM) Heal(position uint64, item []byte) error {
	if _, err := decodeRecord(position, item); err != nil {
		return fmt.Errorf("another replica's record: %w", err)
	}
	f.sweep.mu.Lock() // otherwise the record could overwrite a stub that is written after the check below
	defer f.sweep.mu.Unlock()
	release, err := f.acquire()
	if err != nil {
		return err
	}
	defer release()
	err = within(f.db, false, func(tx *bolt.Tx) error {
		d, err := openDisk(tx)
		if err != nil {
			return err
		}
		value, err := d.record(position)
		if err != nil {
			return err
		}
		if _, err := checkRecord(position, value); err == nil {
			return errSound
		}
		if len(value) >= 4 {
			_, fitsReference := referenceOf(position, slices.Concat(item[:4], value[4:]))
			if fitsReference || bytes.Equal(value[:4], item[:4]) || bytes.Equal(value[4:], item[4:]) {
				return d.inPlace(position, item, f.interrupted(context.Background()))
			}
		}
		return fmt.Errorf("event %d: %w", position, errOtherEvent)
	})
	switch {
	case errors.Is(err, errSound):
		return nil
	case err != nil:
		return err
	}
	err = f.replace([]cut{{position: position, stub: item, heals: true}}, nil)
	if err != nil && !isUnwritten(err) {
		f.fail(err)
	}
	return err
}

var errSound = errors.New("the record is sound")

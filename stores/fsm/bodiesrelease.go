package fsm

import (
	"fmt"

	"github.com/klauspost/compress/s2"
	bolt "go.etcd.io/bbolt"
)

// An erasure is proved by turning bodies into zeroes. Damage to a key or to the head of a piece can put a body's bytes
// where that would miss them, so this file releases no body without evidence that all of it was reached.

// errBodyMissed means that a transaction was given up, and the file is unchanged.
var errBodyMissed = fmt.Errorf("%w: bodies: a part is not found under its key", ErrDamaged)

// releaseBody turns the body of the event that is cut into zeroes, if it has one.
func releaseBody(tx *bolt.Tx, c cut) error {
	bodies := tx.Bucket(bucketBodies)
	if bodies == nil {
		return nil
	}
	ref, ok := referenceOf(c.position, tx.Bucket(bucketEvents).Get(u64(c.position)))
	switch {
	case !ok && c.heals && isLarge(c.stub): // it may be a damaged reference
		begin, end, err := gapAt(tx, c.position)
		if err != nil {
			return err
		}
		return clearBodies(bodies, begin, end, func([]byte) {})
	case !ok:
		return nil
	}
	record := make([]byte, 0, ref.length)
	collect := func(part []byte) { record = append(record, part...) }
	err := clearBodies(bodies, ref.offset, ref.offset+ref.length, collect)
	if err != nil || c.heals {
		return err
	}
	if ref.length != ref.size {
		record = decompress(make([]byte, ref.size), record)
	}
	if _, err := checkRecord(c.position, record); err != nil {
		return fmt.Errorf("event %d: %w", c.position, errBodyMissed)
	}
	return nil
}

// decompress fills the record from its body. After damage, the record fails its checksum.
func decompress(record, body []byte) []byte {
	if n, err := s2.DecodedLen(body); err == nil && n == len(record) {
		s2.Decode(record, body)
	}
	return record
}

// clearBodies turns a part of the string into zeroes, and first shows found what is there.
func clearBodies(bodies *bolt.Bucket, at, end uint64, found func([]byte)) (err error) {
	bodies.FillPercent = mergeAlways
	for at < end && err == nil {
		number, from := at/blockSize, at%blockSize
		n, block := min(blockSize-from, end-at), readBlock(bodies, number)
		found(block[from:][:n])
		clear(block[from:][:n])
		if err = bodies.Delete(u64(number)); err == nil { // only pages from which something was deleted are merged
			err = writeBlock(bodies, number, block)
		}
		at += n
	}
	return err
}

// mergeAlways is a FillPercent. bbolt merges a changed page with its neighbour while it has less than half of that, and
// then splits the result into full pages. So a run of changed pages becomes as short as it can be.
const mergeAlways = 64

// gapAt returns the part of the string between the sound references before and after the position.
func gapAt(tx *bolt.Tx, position uint64) (begin, end uint64, err error) {
	c := tx.Bucket(bucketEvents).Cursor()
	for k, value := c.Seek(u64(position)); k != nil; k, value = c.Prev() {
		if ref, ok := referenceOf(parseU64(k), value); ok {
			begin = ref.offset + ref.length
			break
		}
	}
	for k, value := c.Seek(u64(position)); k != nil; k, value = c.Next() {
		if ref, ok := referenceOf(parseU64(k), value); ok {
			return begin, ref.offset, nil
		}
	}
	end, err = endOfBodies(tx)
	return begin, end, err
}

// inPlace returns nil if no part of a damaged event's body lies outside its place. item is the sound record. Unless
// just one byte is wrong, this takes reading all bodies.
func (d *disk) inPlace(position uint64, item []byte, stop func() error) error {
	value, err := d.stored(position)
	ref, ok := referenceOf(position, value)
	if !ok || d.packed.cursor == nil {
		return err
	}
	want, found, wrong := new(packer).bodyOf(item), make([]byte, ref.length), 0
	d.packed.read(found, ref.offset)
	for i := range min(len(want), len(found)) {
		if want[i] != found[i] {
			wrong++
		}
	}
	if len(want) == len(found) && wrong <= 1 {
		return nil
	}
	return d.verifyBodies(stop)
}

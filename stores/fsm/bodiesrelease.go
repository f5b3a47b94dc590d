package fsm

import (
	"fmt"

	"github.com/klauspost/compress/s2"
	bolt "go.etcd.io/bbolt"
)

// An erasure is proved by turning bodies into zeroes. Damage to a key or to the head of a piece can put a body's bytes
// where that would miss them, so this file releases no body without evidence that all of it was reached.

// releaseBody turns the body that a value of the bucket events refers to into zeroes, if it refers to one.
func releaseBody(bodies *bolt.Bucket, position uint64, value []byte) error {
	ref, ok := referenceOf(position, value)
	if !ok {
		return nil
	}
	record := make([]byte, 0, ref.length)
	err := changeBodies(bodies, ref.offset, ref.offset+ref.length, func(part []byte) {
		record = append(record, part...)
		clear(part)
	})
	if err != nil {
		return err
	}
	if ref.length != ref.size {
		record = decompress(make([]byte, ref.size), record)
	}
	if _, err := checkRecord(position, record); err != nil {
		return fmt.Errorf("%w: bodies: a part of event %d is not found under its key", errLeftAlone, position)
	}
	return nil
}

// healBody rewrites a damaged event's body from the sound record, so that the replica keeps its size. It cannot if the
// reference is damaged, or if another build has compressed the record to another length. Then it clears the body, and
// the caller must store the record.
func healBody(bodies *bolt.Bucket, position uint64, value, record []byte) (rewritten bool, err error) {
	ref, ok := referenceOf(position, value)
	begin, end := ref.offset, ref.offset+ref.length
	if ok {
		if body := new(packer).bodyOf(record); uint64(len(body)) == ref.length {
			return true, changeBodies(bodies, begin, end, func(part []byte) { body = body[copy(part, body):] })
		}
	} else if !isLarge(record) { // it never had a reference
		return false, nil
	} else if begin, end, err = gapAt(bodies.Tx(), position); err != nil {
		return false, err
	}
	return false, clearGap(bodies, begin, end)
}

// decompress fills the record from its body. After damage, the record fails its checksum.
func decompress(record, body []byte) []byte {
	if n, err := s2.DecodedLen(body); err == nil && n == len(record) {
		s2.Decode(record, body)
	}
	return record
}

// changeBodies lets change rewrite a part of the string, block by block.
func changeBodies(bodies *bolt.Bucket, at, end uint64, change func([]byte)) (err error) {
	bodies.FillPercent = mergeAlways
	for at < end && err == nil {
		number, from := at/blockSize, at%blockSize
		n, block := min(blockSize-from, end-at), readBlock(bodies, number)
		change(block[from:][:n])
		if err = bodies.Delete(u64(number)); err == nil { // only pages from which something was deleted are merged
			err = writeBlock(bodies, number, block)
		}
		at += n
	}
	return err
}

// clearGap turns a part of the string into zeroes. It may be long, and have few blocks.
func clearGap(bodies *bolt.Bucket, at, end uint64) (err error) {
	for at < end && err == nil {
		key, _ := bodies.Cursor().Seek(u64(at / blockSize))
		if key == nil {
			return nil
		}
		at = max(at, parseU64(key)*blockSize)
		next := min(end, at-at%blockSize+blockSize)
		err, at = changeBodies(bodies, at, next, func(part []byte) { clear(part) }), next
	}
	return err
}

// lookUp fills zeroes with the bytes that changeBodies would find from the offset on. A cursor may find more, since it
// steps past a damaged key of a branch.
func lookUp(bodies *bolt.Bucket, to []byte, at uint64) {
	for len(to) > 0 {
		n := min(blockSize-at%blockSize, uint64(len(to)))
		copyFromBlock(to[:n], int(at%blockSize), bodies.Get(u64(at/blockSize)))
		to, at = to[n:], at+n
	}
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
	lookUp(d.packed.cursor.Bucket(), found, ref.offset)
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

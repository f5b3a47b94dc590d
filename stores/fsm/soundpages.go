package fsm

import (
	"cmp"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/internal/base/boltfile"
)

// In a malformed page, bbolt may miss a key that it is to delete, or copy its value into another. So no erasure is
// proved unless the pages around what it removes are well formed.

// errLeftAlone means that a transaction was given up because of damage, and the file is unchanged.
var errLeftAlone = fmt.Errorf("%w", ErrDamaged)

// checkNear is Pages.CheckNear. No commit may have followed the bucket's read transaction.
func checkNear(b *bolt.Bucket, ranges []boltfile.Keys) error {
	if len(ranges) == 0 {
		return nil
	}
	pages, err := boltfile.PagesOf(b.Tx())
	if err == nil {
		err = pages.CheckNear(b, ranges)
	}
	if errors.Is(err, boltfile.ErrPages) {
		return fmt.Errorf("%w: %w", errLeftAlone, err)
	}
	return err
}

// checkPagesOf checks the pages of the records that are to be replaced.
func checkPagesOf(tx *bolt.Tx, cuts []cut) error {
	events := tx.Bucket(bucketEvents)
	var positions, blocks []boltfile.Keys
	for _, c := range cuts {
		key := u64(c.position)
		positions = append(positions, boltfile.Keys{First: key, Last: key})
	}
	if err := checkNear(events, positions); err != nil {
		return err
	}
	for _, c := range cuts {
		if ref, ok := referenceOf(c.position, events.Get(u64(c.position))); ok && tx.Bucket(bucketBodies) != nil {
			first, last := ref.offset/blockSize, (ref.offset+ref.length-1)/blockSize
			blocks = append(blocks, boltfile.Keys{First: u64(first), Last: u64(last)})
		}
	}
	return checkNear(tx.Bucket(bucketBodies), blocks)
}

// checkKeysOf checks the pages from which the keys of the erased streams were dropped, and those of the values that
// were redacted. The damage that has hidden a key from a flush is still there.
func checkKeysOf(tx *bolt.Tx, streams []string) error {
	between := func(first, last string) boltfile.Keys { return boltfile.Keys{First: []byte(first), Last: []byte(last)} }
	var keys, swept []boltfile.Keys
	for _, f := range families {
		prefix := string(rune(f.prefix))
		if f.redact != nil {
			keys = append(keys, between(prefix, prefix+"\xff"))
		}
		for _, name := range streams {
			if f.dropStream != nil {
				keys = append(keys, between(prefix+name, prefix+name+"\x01"))
			}
		}
	}
	for _, name := range streams {
		swept = append(swept, between(name, name))
	}
	return cmp.Or(checkNear(tx.Bucket(bucketKeys), keys), checkNear(tx.Bucket(bucketSwept), swept))
}

package fsm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/internal/base/boltfile"
)

// In a malformed page, bbolt may miss a key that it is to delete, or copy its value into another. So no erasure is
// proved unless the pages around what it removes are well formed.

// errLeftAlone means that a transaction was given up because of damage, and the file is unchanged.
var errLeftAlone = fmt.Errorf("%w", ErrDamaged)

// nearPages checks the pages around changes, and adds up their size. It keeps the first error.
type nearPages struct {
	size int
	err  error
}

// check is Pages.CheckNear. No commit may have followed the bucket's read transaction.
func (n *nearPages) check(b *bolt.Bucket, ranges []boltfile.Keys) {
	if len(ranges) == 0 || n.err != nil {
		return
	}
	pages, err := boltfile.PagesOf(b.Tx())
	if err == nil {
		var size int
		size, err = pages.CheckNear(b, ranges)
		n.size += size
	}
	if n.err = err; errors.Is(err, boltfile.ErrPages) {
		n.err = fmt.Errorf("%w: %w", errLeftAlone, err)
	}
}

// checkPages runs a check of the file's structure. Flushes continue meanwhile.
func (f *FSM) checkPages(ctx context.Context, check func(p *boltfile.Pages, stop func() error) error) error {
	release, err := f.acquire()
	if err != nil {
		return err
	}
	defer release()
	tx, err := beginChecked(f.db, &f.flushing, func(p *boltfile.Pages) error { return check(p, f.interrupted(ctx)) })
	if err != nil {
		return err
	}
	return tx.Rollback()
}

// checkFreeList makes sure that wiping the free pages leaves nothing unused, and destroys nothing in use.
func checkFreeList(p *boltfile.Pages, stop func() error) error { return p.CheckFreeList(1, stop) }

func only(key []byte) boltfile.Keys { return boltfile.Keys{First: key, Last: key} }

// checkPagesOf checks the pages that a step of scavenging changes, and returns their size.
func checkPagesOf(tx *bolt.Tx, cuts []cut, swept map[string]uint64) (size int, _ error) {
	events := tx.Bucket(bucketEvents)
	var positions, blocks, marks []boltfile.Keys
	for _, c := range cuts {
		positions = append(positions, only(u64(c.position)))
	}
	for name := range swept {
		marks = append(marks, only([]byte(name)))
	}
	var near nearPages
	near.check(events, positions)
	near.check(tx.Bucket(bucketSwept), marks)
	if near.err != nil {
		return 0, near.err
	}
	for _, c := range cuts {
		if ref, ok := referenceOf(c.position, events.Get(u64(c.position))); ok && tx.Bucket(bucketBodies) != nil {
			first, last := ref.offset/blockSize, (ref.offset+ref.length-1)/blockSize
			blocks = append(blocks, boltfile.Keys{First: u64(first), Last: u64(last)})
		}
	}
	near.check(tx.Bucket(bucketBodies), blocks)
	return near.size, near.err
}

// checkKeysOf checks the pages that have the names of the erased streams, those from which their keys were dropped,
// and those of the values that were redacted. The damage that has hidden a key from a flush is still there.
func checkKeysOf(tx *bolt.Tx, streams map[uint64]string) error {
	between := func(first, last string) boltfile.Keys { return boltfile.Keys{First: []byte(first), Last: []byte(last)} }
	var dropped, redacted, marks, numbers []boltfile.Keys
	for _, f := range families {
		prefix := string(rune(f.prefix))
		if f.redact != nil {
			redacted = append(redacted, between(prefix, prefix+"\xff"))
		}
		for _, name := range streams {
			if f.dropStream != nil {
				dropped = append(dropped, between(prefix+name, prefix+name+"\x01"))
			}
		}
	}
	for number, name := range streams {
		marks, numbers = append(marks, only([]byte(name))), append(numbers, only(u64(number)))
	}
	keys := tx.Bucket(bucketKeys)
	var near nearPages
	near.check(keys, append(redacted, dropped...))
	near.check(tx.Bucket(bucketSwept), marks)
	near.check(tx.Bucket(bucketNames), numbers)
	err := near.err
	for i := 0; i < len(dropped) && err == nil; i++ {
		err = cmp.Or(checkNeighbours(keys, dropped[i].First), checkLookalikes(keys, dropped[i].First))
	}
	return err
}

// checkNeighbours checks the two entries between which a key would be. One of them may be a dropped key in disguise.
func checkNeighbours(keys *bolt.Bucket, key []byte) error {
	c := keys.Cursor()
	k, sealed := c.Seek(key)
	before := c.Prev
	if k == nil {
		before = c.Last
	}
	for range 2 {
		if _, err := unseal(k, sealed); k != nil && err != nil {
			return fmt.Errorf("%w: %w", errLeftAlone, err)
		}
		k, sealed = before()
	}
	return nil
}

// checkLookalikes checks the keys that differ in one bit from those of a stream, which begin with the prefix and a zero
// byte. A dropped key in disguise may be in order there, far from its neighbours.
func checkLookalikes(keys *bolt.Bucket, prefix []byte) error {
	c, other := keys.Cursor(), append(bytes.Clone(prefix), 0)
	for bit := range 8 * len(other) {
		other[bit/8] ^= 1 << (bit % 8)
		for k, sealed := c.Seek(other); bytes.HasPrefix(k, other); k, sealed = c.Next() {
			if _, err := unseal(k, sealed); err != nil {
				return fmt.Errorf("%w: %w", errLeftAlone, err)
			}
		}
		other[bit/8] ^= 1 << (bit % 8)
	}
	return nil
}

package boltfile

import (
	"bytes"
	"fmt"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// maxDepth ends a cycle of pointers. No sound tree is this deep.
const maxDepth = 32

// CheckNear returns ErrPages unless the pages that bbolt may rewrite when the keys change are well formed: those on
// the way to each key, and their neighbours, with which they may merge. Given a wrong length or offset, bbolt would
// copy the bytes of one value into another, and deleting the first would leave them there.
//
// b is a top-level bucket of the commit, and the keys are sorted. Like Check, it must be called in Guard.
func (p *Pages) CheckNear(b *bolt.Bucket, keys [][]byte) error {
	if b.Root() == 0 { // its only leaf is inside a page of the root bucket
		return p.near(p.root, nil, nil, nil, 0)
	}
	return p.near(uint64(b.Root()), keys, nil, nil, 0)
}

// near checks a page, and those of its children that hold one of the keys or lie beside one that does. Without keys
// it checks all. low is the first key of the page's left neighbour, and high the first after its right one.
func (p *Pages) near(id uint64, keys [][]byte, low, high []byte, depth int) error {
	all, ok := elementsOf(p.page(id))
	for _, e := range all {
		if ok && e.child == 0 && e.inline != nil {
			_, ok = elementsOf(e.inline)
		}
	}
	if !ok || depth > maxDepth {
		return fmt.Errorf("%w: page %d is neither a branch nor a leaf", ErrPages, id)
	}
	for i, e := range all {
		from, to := low, high
		if i > 0 {
			from = all[i-1].key
		}
		if i+2 < len(all) {
			to = all[i+2].key
		}
		if e.branch && (keys == nil || hasBetween(keys, from, to)) {
			if err := p.near(e.child, keys, from, to, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// hasBetween reports whether a key is at least low and, unless it is nil, below high.
func hasBetween(keys [][]byte, low, high []byte) bool {
	i, _ := slices.BinarySearchFunc(keys, low, bytes.Compare)
	return i < len(keys) && (high == nil || bytes.Compare(keys[i], high) < 0)
}

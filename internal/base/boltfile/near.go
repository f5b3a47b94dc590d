package boltfile

import (
	"bytes"
	"fmt"
	"slices"
	"sort"

	bolt "go.etcd.io/bbolt"
)

// maxDepth ends a cycle of pointers. No sound tree is this deep.
const maxDepth = 32

// Keys are those from First to Last, with both.
type Keys struct{ First, Last []byte }

// CheckNear returns ErrPages unless the pages that bbolt may rewrite when the keys change are well formed: those on
// the way to each key, and their neighbours, with which they may merge. Given a wrong length or offset, bbolt would
// copy the bytes of one value into another, and deleting the first would leave them there. Among keys that are out of
// order, Delete can miss one without an error.
//
// b is a top-level bucket of the commit. No range may lie inside another. Like Check, it must be called in Guard.
func (p *Pages) CheckNear(b *bolt.Bucket, ranges []Keys) error {
	if len(ranges) == 0 {
		return nil
	}
	if b.Root() == 0 { // its only leaf is inside a page of the root bucket
		return p.near(p.root, nil, nil, nil, 0)
	}
	slices.SortFunc(ranges, func(a, b Keys) int { return bytes.Compare(a.First, b.First) })
	return p.near(uint64(b.Root()), ranges, nil, nil, 0)
}

// near checks a page, and those of its children that hold one of the keys or lie beside one that does. Without ranges
// it checks all. low is the first key of the page's left neighbour, and high the first after its right one.
func (p *Pages) near(id uint64, ranges []Keys, low, high []byte, depth int) error {
	all, ok := inOrder(p.page(id))
	for _, e := range all {
		if ok && e.child == 0 && e.inline != nil {
			_, ok = inOrder(e.inline)
		}
	}
	if !ok || depth > maxDepth {
		return fmt.Errorf("%w: page %d is malformed, or its keys are out of order", ErrPages, id)
	}
	for i, e := range all {
		from, to := low, high
		if i > 0 {
			from = all[i-1].key
		}
		if i+2 < len(all) {
			to = all[i+2].key
		}
		if e.branch && (ranges == nil || hasBetween(ranges, from, to)) {
			if err := p.near(e.child, ranges, from, to, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// inOrder is elementsOf, and also requires that the keys ascend.
func inOrder(page []byte) (all []element, ok bool) {
	all, ok = elementsOf(page)
	for i := 1; ok && i < len(all); i++ {
		ok = bytes.Compare(all[i-1].key, all[i].key) < 0
	}
	return all, ok
}

// hasBetween reports whether a key of the ranges is at least low and, unless it is nil, below high.
func hasBetween(ranges []Keys, low, high []byte) bool {
	i := sort.Search(len(ranges), func(i int) bool { return bytes.Compare(ranges[i].Last, low) >= 0 })
	return i < len(ranges) && (high == nil || bytes.Compare(ranges[i].First, high) < 0)
}

package boltfile

import (
	"bytes"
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
// order, Delete can miss one without an error. With a wrong number of overflow pages, it frees pages that are in use.
// size is the bytes of all those pages.
//
// b is a top-level bucket of the commit, and has no buckets. No range may lie inside another. Like Check, it must be
// called in Guard.
func (p *Pages) CheckNear(b *bolt.Bucket, ranges []Keys) (size int, _ error) {
	if len(ranges) == 0 {
		return 0, nil
	}
	n, root := nearby{Pages: p}, p.root
	if b.Root() != 0 { // otherwise its only leaf is inside a page of the root bucket
		slices.SortFunc(ranges, func(a, b Keys) int { return bytes.Compare(a.First, b.First) })
		n.ranges, root = ranges, uint64(b.Root())
	}
	err := n.check(root, place{}, 0)
	return n.checked, err
}

// nearby is one run of CheckNear. Without ranges, it checks all pages of the root bucket.
type nearby struct {
	*Pages
	ranges  []Keys
	checked int // bytes
}

// bounds are the keys from low on and, unless it is nil, below high.
type bounds struct{ low, high []byte }

// place has the bounds of a page's own keys, and those that include its two neighbours.
type place struct{ own, wide bounds }

// check checks a page, and those of its children that hold one of the keys or lie beside one that does.
func (n *nearby) check(id uint64, at place, depth int) error {
	page := n.page(id)
	n.checked += len(page)
	all, ok := at.own.elements(page)
	size := headerSize
	for _, e := range all {
		size += elementSize + e.size
		if ok && e.inline != nil {
			ok = n.ranges == nil && (e.child != 0 || isPlainLeaf(e.inline))
		}
	}
	if !ok || depth > maxDepth || len(page)-size >= int(n.meta.pageSize) {
		return errMalformed(id)
	}
	for i, e := range all {
		child := place{at.own.around(all, i, 0), at.wide.around(all, i, 1)}
		if e.branch && (n.ranges == nil || child.wide.meet(n.ranges)) {
			if err := n.check(e.child, child, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// isPlainLeaf reports whether the page is a well-formed leaf without buckets.
func isPlainLeaf(page []byte) bool {
	all, ok := bounds{}.elements(page)
	return ok && !slices.ContainsFunc(all, func(e element) bool { return e.branch || e.inline != nil })
}

// elements is elementsOf, and also requires that the keys ascend within the bounds.
func (b bounds) elements(page []byte) (all []element, ok bool) {
	all, ok = elementsOf(page)
	return all, ok && b.hold(all)
}

// hold reports whether the keys ascend within the bounds.
func (b bounds) hold(all []element) bool {
	ok := true
	for i := 0; ok && i < len(all); i++ {
		next := b.high
		if i+1 < len(all) {
			next = all[i+1].key
		}
		ok = bytes.Compare(all[i].key, b.low) >= 0 && (next == nil || bytes.Compare(all[i].key, next) < 0)
	}
	return ok
}

// around returns the bounds of a branch's child i together with n neighbours on each side. b are those of the branch.
func (b bounds) around(all []element, i, n int) bounds {
	if i >= n {
		b.low = all[i-n].key
	}
	if i+n+1 < len(all) {
		b.high = all[i+n+1].key
	}
	return b
}

// meet reports whether a key of the ranges is within the bounds.
func (b bounds) meet(ranges []Keys) bool {
	i := sort.Search(len(ranges), func(i int) bool { return bytes.Compare(ranges[i].Last, b.low) >= 0 })
	return i < len(ranges) && (b.high == nil || bytes.Compare(ranges[i].First, b.high) < 0)
}

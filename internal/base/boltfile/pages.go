package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"unsafe"

	bolt "go.etcd.io/bbolt"
)

// ErrPages means that the pages of a file do not form the trees and the free list of a commit.
var ErrPages = errors.New("the pages do not fit together")

// Pages are the pages of one commit. They are valid until its transaction ends.
type Pages struct {
	data []byte // bbolt's memory map of the file
	meta meta
	root uint64
}

// PagesOf returns the pages of a read transaction that no commit has followed yet. Like Check, it
// must be called in Guard.
func PagesOf(tx *bolt.Tx) (*Pages, error) {
	info := tx.DB().Info()
	p := &Pages{
		data: unsafe.Slice(*(**byte)(unsafe.Pointer(&info.Data)), tx.Size()), root: uint64(tx.Cursor().Bucket().Root()),
	}
	p.meta = lastMeta(bytes.NewReader(p.data))
	if p.meta.txid != uint64(tx.ID()) {
		return nil, fmt.Errorf("%w: wanted commit %d, found %d", ErrPages, tx.ID(), p.meta.txid)
	}
	return p, nil
}

// A page: id (8) · flags (2) · count (2) · overflow (4) · elements (16 each) · keys and values.
//
//	element of a branch   offset (4) · key's length (4) · child (8)
//	element of a leaf     flags (4) · offset (4) · key's length (4) · value's length (4)
//	value of a bucket     root (8) · sequence (8) · a leaf, if the root is 0
const (
	flagBranch  = 0x01
	flagLeaf    = 0x02
	flagBucket  = 0x01
	headerSize  = 16
	elementSize = 16
)

// Check returns ErrPages unless each page is either free or in one place of one tree, with its keys in order.
// bbolt has no checksums there: a wrong bit in the free list makes it overwrite a page that is in use. Its
// own Tx.Check cannot run concurrently with writers, and ends the process at a stray pointer.
//
// stop is called for each page, and its error ends the check.
func (p *Pages) Check(stop func() error) error {
	return (&walk{Pages: p, stop: stop, orders: true}).run(allLevels)
}

// CheckFreeList returns ErrPages unless the free list has exactly the pages that no tree uses. Unlike Check, it reads
// few leaves of the innermost buckets: about one in a hundred, and those that are longer than a page. levels is how
// deep buckets are nested: 1 if no bucket has buckets.
func (p *Pages) CheckFreeList(levels int, stop func() error) error {
	return (&walk{Pages: p, stop: stop}).run(levels)
}

// allLevels never counts down to 0.
const allLevels = -1

// walk is one run of Check or CheckFreeList.
type walk struct {
	*Pages
	stop   func() error
	orders bool // keys must be in order
	seen   []bool
	left   int64    // pages that were not seen yet
	unread []uint64 // leaves that were seen without their overflow pages
}

func (w *walk) run(levels int) error {
	w.seen, w.left = make([]bool, w.meta.pages), w.meta.pages-2
	if _, err := w.claim(uint64(w.meta.freeList)); err != nil {
		return err
	}
	free, err := freePages(bytes.NewReader(w.data), w.meta)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrPages, err)
	}
	for _, id := range free {
		if err := w.see(uint64(id)); err != nil {
			return err
		}
	}
	if _, err := w.tree(w.root, bounds{}, levels); err != nil {
		return err
	}
	for _, id := range w.unread {
		if id+1 < uint64(len(w.seen)) && !w.seen[id+1] {
			if _, err := w.overflow(id); err != nil {
				return err
			}
		}
	}
	if w.left != 0 {
		return fmt.Errorf("%w: %d pages are neither free nor in use", ErrPages, w.left)
	}
	return nil
}

func (w *walk) see(id uint64) error {
	if id < 2 || id >= uint64(len(w.seen)) || w.seen[id] {
		return fmt.Errorf("%w: page %d is outside the file, or is used twice", ErrPages, id)
	}
	w.seen[id] = true
	w.left--
	return nil
}

// claim marks a page and its overflow pages as seen, and returns them.
func (w *walk) claim(id uint64) ([]byte, error) {
	if err := w.see(id); err != nil {
		return nil, err
	}
	return w.overflow(id)
}

// overflow is claim for a page that is marked already.
func (w *walk) overflow(id uint64) ([]byte, error) {
	if err := w.stop(); err != nil {
		return nil, err
	}
	page := w.page(id)
	if page == nil {
		return nil, fmt.Errorf("%w: page %d has another number, or ends outside the file", ErrPages, id)
	}
	for i := range uint64(len(page))/uint64(w.meta.pageSize) - 1 {
		if err := w.see(id + 1 + i); err != nil {
			return nil, err
		}
	}
	return page, nil
}

// page returns a page with its overflow pages, or nil if its header does not fit its place.
func (p *Pages) page(id uint64) []byte {
	size, pages := uint64(p.meta.pageSize), uint64(p.meta.pages)
	if id >= pages {
		return nil
	}
	page := p.data[id*size:]
	length := 1 + uint64(binary.NativeEndian.Uint32(page[12:]))
	if binary.NativeEndian.Uint64(page) != id || length > pages-id {
		return nil
	}
	return page[:length*size]
}

// tree checks the tree below a page, and reports whether the page is a leaf. levels is how many levels of buckets
// the tree has; with none, the contents of its leaves are not read.
func (w *walk) tree(id uint64, keys bounds, levels int) (isLeaf bool, err error) {
	page, err := w.claim(id)
	if err != nil {
		return false, err
	}
	if isLeaf = binary.NativeEndian.Uint16(page[8:]) == flagLeaf; isLeaf && levels == 0 {
		return true, nil
	}
	return isLeaf, w.node(id, page, keys, levels)
}

func (w *walk) node(id uint64, page []byte, keys bounds, levels int) error {
	all, ok := elementsOf(page)
	if !ok || w.orders && !keys.hold(all) {
		return errMalformed(id)
	}
	leaves := false // all children of a branch are leaves, or none is
	for i, e := range all {
		var err error
		switch {
		case leaves && levels == 0:
			err, w.unread = w.see(e.child), append(w.unread, e.child)
		case e.branch:
			leaves, err = w.tree(e.child, keys.around(all, i, 0), levels)
		case e.child != 0:
			_, err = w.tree(e.child, bounds{}, levels-1)
		case e.inline != nil && w.orders: // an inline bucket has no pages
			err = w.node(id, e.inline, bounds{}, levels-1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func errMalformed(id uint64) error {
	return fmt.Errorf("%w: page %d is malformed, or its keys are out of order", ErrPages, id)
}

// element is an entry of a branch or leaf page: a key, and the child page or bucket that it leads to.
type element struct {
	key    []byte
	size   int // of its key and value
	branch bool
	child  uint64 // the child page of a branch element, or the root page of a bucket
	inline []byte // the leaf of a bucket that has no page of its own
}

// elementsOf returns the elements of a page. ok is false unless their keys and values lie one after the other
// within the page.
func elementsOf(page []byte) (all []element, ok bool) {
	if len(page) < headerSize {
		return nil, false
	}
	order := binary.NativeEndian
	flags, count := order.Uint16(page[8:]), uint64(order.Uint16(page[10:]))
	end := headerSize + count*elementSize
	if end > uint64(len(page)) || flags != flagLeaf && (flags != flagBranch || count == 0) {
		return nil, false
	}
	all = make([]element, count)
	for i := range all {
		at, e := headerSize+uint64(i)*elementSize, &all[i]
		word := func(n uint64) uint64 { return uint64(order.Uint32(page[at+4*n:])) }
		kind, offset, key, value := word(0), word(1), word(2), word(3)
		e.branch = flags == flagBranch
		if e.branch {
			kind, offset, key, value, e.child = 0, word(0), word(1), 0, order.Uint64(page[at+8:])
		}
		if at+offset != end || end+key+value > uint64(len(page)) || kind > flagBucket ||
			kind == flagBucket && value < 16 {
			return nil, false
		}
		e.key, e.size = page[end:end+key], int(key+value)
		if kind == flagBucket {
			e.child, e.inline = order.Uint64(page[end+key:]), page[end+key+16:end+key+value]
		}
		end += key + value
	}
	return all, true
}

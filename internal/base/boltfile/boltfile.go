package boltfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"runtime/debug"
	"unsafe"

	bolt "go.etcd.io/bbolt"
)

// PanicError is a panic that Guard has recovered.
type PanicError struct{ Value any }

func (e *PanicError) Error() string {
	if e.Fault() {
		return "a page of the file cannot be read: the file was cut short, or the disk has failed"
	}
	return fmt.Sprint(e.Value)
}

// Fault reports whether the panic was a memory fault, which points to the file and not to a bug in the program.
func (e *PanicError) Fault() bool {
	_, ok := e.Value.(interface{ Addr() uintptr }) // see debug.SetPanicOnFault
	return ok
}

// Guard returns fn's error, or a *PanicError if fn panics or causes a memory fault. It costs next to nothing.
func Guard(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = &PanicError{p}
		}
	}()
	return fn()
}

// ErrShort says that a file ends before its last commit does.
var ErrShort = errors.New("the file was cut short")

// Open is os.OpenFile, for bbolt's option OpenFile. It returns ErrShort for a file that ends before its last
// commit does: bbolt reads a page only when it needs it, and never reads most pages. A file without a
// readable commit is left for bbolt to refuse, and an empty file counts as new.
func Open(name string, flag int, perm os.FileMode) (*os.File, error) {
	f, err := os.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	if err := check(f); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func check(f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	last := lastMeta(f)
	if need := last.pages * last.pageSize; info.Size() < need {
		return fmt.Errorf("%w: it has %d bytes, and its last commit %d", ErrShort, info.Size(), need)
	}
	return nil
}

// Whole reports whether the file has a commit, and is long enough for that commit. It reads two pages.
func Whole(name string) bool {
	f, err := Open(name, os.O_RDONLY, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	return lastMeta(f).pages > 0
}

// lastMeta returns the last intact commit, or the zero value.
func lastMeta(f io.ReaderAt) meta {
	first, ok := readMeta(f, 0)
	at := int64(os.Getpagesize())
	if ok {
		at = first.pageSize
	}
	last, second := readMeta(f, at)
	if !second || ok && first.txid > last.txid {
		return first
	}
	return last
}

// meta holds the fields that we need of a meta page, one of the two pages that describe the latest commits.
type meta struct {
	pageSize, pages int64
	freeList        int64
	txid            uint64
}

// A meta page, in native byte order: header (16) · magic, version, page size, flags (4 each) · root (16) ·
// free list, pages, transaction (8 each) · FNV-64a of everything after the header (8).
const (
	metaBegin = 16
	metaSum   = 72
	metaEnd   = 80
	metaMagic = 0xED0CDAED
)

// readMeta reads the meta page at the offset. ok is false if the page is damaged.
func readMeta(f io.ReaderAt, at int64) (m meta, ok bool) {
	b := make([]byte, metaEnd)
	if _, err := f.ReadAt(b, at); err != nil {
		return meta{}, false
	}
	if !isMeta(b) {
		return meta{}, false
	}
	order := binary.NativeEndian
	return meta{
		pageSize: int64(order.Uint32(b[24:])),
		freeList: int64(order.Uint64(b[48:])),
		pages:    int64(order.Uint64(b[56:])),
		txid:     order.Uint64(b[64:]),
	}, true
}

func isMeta(page []byte) bool {
	sum := fnv.New64a()
	sum.Write(page[metaBegin:metaSum])
	return binary.NativeEndian.Uint32(page[metaBegin:]) == metaMagic &&
		binary.NativeEndian.Uint64(page[metaSum:]) == sum.Sum64()
}

// ErrHeader means that both meta pages are damaged.
var ErrHeader = errors.New("the header of the file is destroyed")

// Begin is db.Begin, to be called in Guard. bbolt reads the header while it holds its locks, and holds them
// forever if that faults or panics: no transaction could end, and the file could not be closed. So the header
// is read first. The memory map must not be replaced meanwhile.
func Begin(db *bolt.DB, writable bool) (*bolt.Tx, error) {
	info := db.Info()
	pages := unsafe.Slice(*(**byte)(unsafe.Pointer(&info.Data)), 2*info.PageSize)
	for range 3 { // a commit may be writing the page being checked
		// Read both pages, since either may cause a memory fault.
		if first, second := isMeta(pages), isMeta(pages[info.PageSize:]); first || second {
			return db.Begin(writable)
		}
	}
	return nil, ErrHeader
}

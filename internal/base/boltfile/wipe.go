package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/internal/base/disk"
)

// Wipe zeroes everything that the last commit does not use: its free pages, and anything that an interrupted
// commit has left beyond its end. The result is durable on return. Pages in use are not read.
//
// tx must be a write transaction that has changed nothing, and no read transaction may be older than the last
// commit. Then the next commit might write anything to these pages, so a crash at any point is safe.
func Wipe(tx *bolt.Tx) error {
	file, err := os.OpenFile(tx.DB().Path(), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	return wipe(tx, file, disk.PunchHole)
}

func wipe(tx *bolt.Tx, file *os.File, punch func(f *os.File, offset, length int64) error) error {
	// A killed process may have left its last commit unsynced, and the previous commit needs these pages.
	if err := file.Sync(); err != nil {
		return err
	}
	unused, err := unusedSpans(tx, file)
	if err != nil {
		return err
	}
	for _, s := range unused {
		err := punch(file, s.begin, s.end-s.begin)
		if errors.Is(err, disk.ErrNoHoles) {
			err = overwrite(file, s)
		}
		if err != nil {
			return err
		}
	}
	return file.Sync()
}

// span is a part of a file, in bytes.
type span struct{ begin, end int64 }

// unusedSpans returns what is to be wiped. It leaves out pages that are holes already.
func unusedSpans(tx *bolt.Tx, file *os.File) (unused []span, err error) {
	m := lastMeta(file)
	if m.txid+1 != uint64(tx.ID()) || m.pages*m.pageSize != tx.Size() {
		return nil, fmt.Errorf("%s: wanted commit %d, found %d", file.Name(), tx.ID()-1, m.txid)
	}
	free, err := freePages(file, m)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file.Name(), err)
	}
	var data span // the next span that has blocks
	for _, id := range free {
		page := span{id * m.pageSize, (id + 1) * m.pageSize}
		if page.begin >= data.end {
			// If the file system cannot report holes, treat the whole file as data.
			if data.begin, data.end, err = disk.NextData(file, page.begin); err != nil {
				data = span{0, tx.Size()}
			} else if data.begin < 0 {
				break
			}
		}
		if page.end <= data.begin {
			continue
		}
		if info, err := tx.Page(int(id)); err != nil || info == nil || info.Type != "free" {
			return nil, fmt.Errorf("%s: page %d is listed as free, and is not", file.Name(), id)
		}
		if n := len(unused); n > 0 && unused[n-1].end == page.begin {
			unused[n-1].end = page.end
		} else {
			unused = append(unused, page)
		}
	}
	info, err := file.Stat()
	if err == nil && info.Size() > tx.Size() {
		unused = append(unused, span{tx.Size(), info.Size()})
	}
	return unused, err
}

// The free list: page id (8) · flags (2) · count (2) · overflow (4) · ids (8 each). A count of manyFree means
// that the real count precedes the ids.
const (
	flagFreeList = 0x10
	manyFree     = 0xFFFF
)

// freePages reads the commit's free list, in order. bbolt's API reports on only one page at a time, and reads
// the page to do so.
func freePages(file io.ReaderAt, m meta) ([]int64, error) {
	order, head, at := binary.NativeEndian, make([]byte, metaBegin+8), m.freeList*m.pageSize
	if _, err := file.ReadAt(head, at); err != nil {
		return nil, err
	}
	count := uint64(order.Uint16(head[10:]))
	at += metaBegin
	if count == manyFree {
		count, at = order.Uint64(head[metaBegin:]), at+8
	}
	if order.Uint16(head[8:]) != flagFreeList || count > uint64(m.pages) {
		return nil, fmt.Errorf("page %d is no free list", m.freeList)
	}
	raw, ids := make([]byte, 8*count), make([]int64, count)
	if _, err := file.ReadAt(raw, at); err != nil {
		return nil, err
	}
	for i := range ids {
		ids[i] = int64(order.Uint64(raw[8*i:]))
	}
	slices.Sort(ids)
	return ids, nil
}

// overwrite writes zeroes where the span has anything else.
func overwrite(file *os.File, s span) error {
	size := min(s.end-s.begin, 1<<20)
	there, zeroes := make([]byte, size), make([]byte, size)
	for at := s.begin; at < s.end; at += size {
		n := min(size, s.end-at)
		_, err := file.ReadAt(there[:n], at)
		if err == nil && !bytes.Equal(there[:n], zeroes[:n]) {
			_, err = file.WriteAt(zeroes[:n], at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

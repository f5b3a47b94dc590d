package fsm

import (
	"errors"
	"fmt"
	"os"

	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	fsys "github.com/quorate/quorate/internal/base/disk"
)

// bbolt reuses freed pages, but never shrinks its file. Space that scavenging frees is returned to the file
// system by punching holes at the free pages: the file keeps its length, but occupies fewer blocks.
//
// In a write transaction with no pending pages, a page that bbolt lists as free belongs to no readable
// state. It is not part of the last commit, and pages that an open read transaction can see would be
// pending. The next commit may write anything there, so zeros are harmless whenever the process crashes.
// The write transaction prevents the pages from being allocated while holes are punched.
const (
	holesAt    = 1 << 20 // bytes that must be free before holes are punched; up to 16 times as many in a large file
	holesPages = 16_384  // pages examined per step; a flush waits for the step
)

// GiveBack performs one step of returning free pages to the file system. The caller should repeat it while
// more is true.
func (f *FSM) GiveBack() (bytes int64, more bool, err error) {
	f.sweep.mu.Lock()
	defer f.sweep.mu.Unlock()
	return f.giveBack()
}

// giveBack is GiveBack. sweep.mu is held.
func (f *FSM) giveBack() (bytes int64, more bool, err error) {
	if f.sweep.settled && !f.sweep.renewed.Load() || f.nothingGone() || f.streaming() {
		return 0, false, nil
	}
	release, err := f.acquire()
	if errors.Is(err, berrors.ErrDatabaseNotOpen) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	defer release()
	err = guard(func() error {
		bytes, more, err = f.punchStep()
		return err
	})
	return bytes, more, err
}

func (f *FSM) punchStep() (bytes int64, more bool, err error) {
	f.flushing.Lock()
	defer f.flushing.Unlock()
	if f.failure() != nil {
		return 0, false, nil
	}
	if f.sweep.renewed.Swap(false) {
		f.sweep.holes, f.sweep.settled = 0, false
	}
	f.applying.Lock()
	f.dropReader()
	f.applying.Unlock()
	file, err := os.OpenFile(f.cfg.Path, os.O_RDWR, 0)
	if err != nil {
		return 0, false, err
	}
	defer file.Close()
	worth, pending, err := f.worthHoles(file)
	if !worth || err != nil {
		f.sweep.holes, f.sweep.settled = 0, err == nil && !pending
		return 0, false, err
	}
	tx, err := begin(f.db, true)
	if err != nil {
		return 0, false, err
	}
	defer tx.Rollback()
	p := puncher{f: f, tx: tx, file: file, page: int64(f.db.Info().PageSize)}
	f.sweep.holes, err = p.run(f.sweep.holes)
	f.sweep.settled = err == nil && f.sweep.holes == 0 || errors.Is(err, fsys.ErrNoHoles)
	return p.bytes, err == nil && f.sweep.holes > 0, err
}

// worthHoles reports whether enough of the file is free but still allocated. No holes may be punched while
// pages are pending, that is, while a reader can still see their old content. flushing is held.
func (f *FSM) worthHoles(file *os.File) (worth, pending bool, err error) {
	tx, err := begin(f.db, true) // makes bbolt release the pages that no reader needs, and update its statistics
	if err != nil {
		return false, false, err
	}
	size := tx.Size()
	if err := tx.Rollback(); err != nil {
		return false, false, err
	}
	stats := f.db.Stats()
	if stats.PendingPageN > 0 {
		return false, true, nil
	}
	fi, err := file.Stat()
	if err != nil {
		return false, false, err
	}
	used := size - int64(stats.FreePageN)*int64(f.db.Info().PageSize)
	least := max(f.sweep.least, min(used/16, 16*f.sweep.least))
	if f.sweep.isTight() { // the free pages of many small files add up
		least = f.sweep.least / 16
	}
	return fsys.Allocated(fi)-used > least, false, nil
}

// puncher finds free pages that still occupy disk blocks.
type puncher struct {
	f     *FSM
	tx    *bolt.Tx
	file  *os.File
	page  int64
	bytes int64 // bytes returned to the file system
}

// run examines up to holesPages allocated pages, starting at the offset from. next is the offset to resume
// at, or 0 at the end of the file.
func (p *puncher) run(from int64) (next int64, err error) {
	left := holesPages
	for left > 0 {
		begin, end, err := fsys.NextData(p.file, from)
		if err != nil || begin < 0 {
			return 0, err
		}
		at := begin / p.page * p.page
		free := int64(-1) // start of the current range of free pages
		for ; at < end && left > 0; at, left = at+p.page, left-1 {
			info, err := p.tx.Page(int(at / p.page))
			if err != nil {
				return 0, err
			}
			if info == nil { // past the end of the last commit
				if err := p.punch(free, at); err != nil {
					return 0, err
				}
				return 0, nil
			}
			switch isFree := info.Type == "free"; {
			case isFree && free < 0:
				free = at
			case !isFree && free >= 0:
				if err := p.punch(free, at); err != nil {
					return 0, err
				}
				free = -1
			}
		}
		if err := p.punch(free, at); err != nil {
			return 0, err
		}
		from = at
	}
	return from, nil
}

// punch returns the bytes from begin to end to the file system. A negative begin means that there is no such
// range.
func (p *puncher) punch(begin, end int64) error {
	if begin < 0 {
		return nil
	}
	if err := p.f.hook("punch"); err != nil {
		return err
	}
	if err := fsys.PunchHole(p.file, begin, end-begin); err != nil {
		return fmt.Errorf("give %d bytes of %s to the file system: %w", end-begin, p.f.cfg.Path, err)
	}
	p.bytes += end - begin
	return p.f.hook("punched")
}

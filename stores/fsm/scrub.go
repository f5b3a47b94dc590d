package fsm

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/internal/base/boltfile"
)

// Scrubbing removes every byte of deleted data from the file. Two keys in the bucket meta record whether a
// scrub is due. They are not part of the logical state, and 0.2.0 ignores them:
//
//	gone      applied · erasures · cut at · erased at · named at (uvarint each) · CRC32C
//	scrubbed  disk (text) · entry · erasures (uvarint each) · time (varint, Unix µs) · CRC32C
var (
	keyGone     = []byte("gone")
	keyScrubbed = []byte("scrubbed")
)

// Gone holds the indexes of the last entries that deleted data. An index is 0 if there was no such entry.
type Gone struct {
	Erasures uint64 // number of erasures
	CutAt    uint64 // the last entry that deleted, truncated or expired events
	ErasedAt uint64 // the last entry that erased a stream
	NamedAt  uint64 // the last entry with data of a stream that was already erased
}

// Last returns the index of the last entry that deleted data of any kind.
func (g Gone) Last() uint64 { return max(g.CutAt, g.Urgent()) }

// Urgent returns the index of the last entry that concerns an erasure.
func (g Gone) Urgent() uint64 { return max(g.ErasedAt, g.NamedAt) }

// Scrubbed records that data deleted up to Entry is in neither the file nor the node's log.
type Scrubbed struct {
	Entry, Erasures uint64
	Time            time.Time
}

// Gone returns the state's Gone. It does not need the file.
func (f *FSM) Gone() Gone {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.gone
}

// Scrubbed returns what the last Scrub.Finish on this disk recorded for the current file. It does not need
// the file.
func (f *FSM) Scrubbed() Scrubbed {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.scrubbed
}

func (s *state) writeGone(meta *bolt.Bucket) error {
	if s.trimmed == 0 && s.gone == (Gone{}) {
		return nil
	}
	var b []byte
	for _, n := range []uint64{s.applied, s.gone.Erasures, s.gone.CutAt, s.gone.ErasedAt, s.gone.NamedAt} {
		b = binary.AppendUvarint(b, n)
	}
	return meta.Put(keyGone, seal(keyGone, b))
}

func (s *state) readGone(meta *bolt.Bucket) error {
	applied := uint64(0)
	if sealed := meta.Get(keyGone); sealed != nil {
		value, err := unseal(keyGone, sealed)
		if err != nil {
			return err
		}
		r := newReader(value)
		applied, s.gone = r.Uvarint(), Gone{r.Uvarint(), r.Uvarint(), r.Uvarint(), r.Uvarint()}
	}
	switch {
	case s.trimmed == 0 || applied == s.applied:
	case meta.Tx().Bucket(bucketKeys).Get(append([]byte{keyErasure}, u64(1)...)) != nil:
		return fmt.Errorf("%w: meta: what is gone is noted for entry %d, wanted %d", ErrDamaged, applied, s.applied)
	default: // Data of 0.2.0: that release does not record its deletions. A log always keeps its last entry.
		s.gone.CutAt = s.applied - 1
	}
	return nil
}

// readScrubbed returns the zero value for a file that was scrubbed on another disk, because this node's log
// was not scrubbed with it.
func readScrubbed(meta *bolt.Bucket, disk string) Scrubbed {
	value, err := unseal(keyScrubbed, meta.Get(keyScrubbed))
	if r := newReader(value); err == nil && r.text() == disk {
		return Scrubbed{r.Uvarint(), r.Uvarint(), time.UnixMicro(r.Varint()).UTC()}
	}
	return Scrubbed{}
}

// Reasons why a Scrub cannot make progress.
var (
	ErrBeingSent = errors.New("the state is being sent to another node") // the Scrub can continue afterwards
	ErrReplaced  = errors.New("the state file was replaced")             // another Scrub is needed
)

// unnameStep is how many names of erased streams are replaced by aliases in one transaction.
const unnameStep = 1000

// Scrub removes from the file the data that had been deleted when the Scrub began. It belongs to one
// goroutine. The process may crash at any point: each step is one transaction or touches only free pages,
// and the next Scrub repeats it.
type Scrub struct {
	Gone
	f       *FSM
	file    uint64 // FSM.files at the beginning
	round   uint64 // a round of scavenging that began at this value of sweep.cuts or later finds everything
	unnamed uint64 // number of erasures whose stream names have been removed
	wiped   bool
}

// Scrub starts a scrub.
func (f *FSM) Scrub() *Scrub {
	f.mu.Lock()
	defer f.mu.Unlock()
	return &Scrub{Gone: f.state.gone, f: f, file: f.files, round: f.sweep.beThorough(), unnamed: f.scrubbed.Erasures}
}

// Step does a bounded part of the work. The caller should repeat it while More is true.
func (s *Scrub) Step() (did Scavenged, err error) {
	f := s.f
	f.sweep.mu.Lock()
	swept := f.sweep.done > s.round
	f.sweep.mu.Unlock()
	switch err = s.hindered(); {
	case err != nil || s.wiped:
	case f.streaming():
		err = ErrBeingSent
	case !swept && !f.nothingGone():
		did, err = f.Scavenge()
	case s.unnamed < s.Erasures:
		err = s.unname()
	default:
		if err = f.checkPages(context.Background(), checkFreeList); err == nil {
			err = s.wipe()
		}
	}
	did.More = !s.wiped
	return did, err
}

func (s *Scrub) hindered() error {
	s.f.mu.RLock()
	defer s.f.mu.RUnlock()
	switch {
	case s.f.closed:
		return ErrClosed
	case s.f.files != s.file:
		return ErrReplaced
	}
	return s.f.failed
}

// Finish durably records that the file is scrubbed. The caller has scrubbed the log up to s.Last().
func (s *Scrub) Finish(now time.Time) error {
	if !s.wiped {
		return errors.New("the state file is not scrubbed yet")
	}
	f, done := s.f, Scrubbed{s.Last(), s.Erasures, now.UTC().Truncate(time.Microsecond)}
	b := binary.AppendUvarint(appendBytes(nil, f.cfg.Disk), done.Entry)
	b = binary.AppendVarint(binary.AppendUvarint(b, done.Erasures), now.UnixMicro())
	err := s.update("scrubbed", func(_ *disk, tx *bolt.Tx) error {
		return tx.Bucket(bucketMeta).Put(keyScrubbed, seal(keyScrubbed, b))
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil && f.files == s.file {
		f.scrubbed = done
	}
	return err
}

// update commits what fn writes to tx. fn reads the flushed state from d. A failure other than errLeftAlone stops
// the replica.
func (s *Scrub) update(step string, fn func(d *disk, tx *bolt.Tx) error) error {
	f := s.f
	f.sweep.mu.Lock()
	defer f.sweep.mu.Unlock()
	release, err := f.acquireRoomy()
	if err != nil {
		return err
	}
	defer release()
	f.flushing.Lock()
	defer f.flushing.Unlock()
	if err := s.hindered(); err != nil {
		return err
	}
	err = within(f.db, false, func(old *bolt.Tx) error {
		d, err := openDisk(old)
		if err = errors.Join(err, checkLength(f.cfg.Path, old)); err != nil {
			return err
		}
		return within(f.db, true, func(tx *bolt.Tx) error { return errors.Join(fn(d, tx), f.hook(step)) })
	})
	f.cfg.OnApplied()
	if err != nil && !errors.Is(err, errLeftAlone) {
		f.fail(err)
	}
	return err
}

// unname replaces the names of the next erased streams by their aliases.
func (s *Scrub) unname() error {
	q := ErasureQuery{After: s.unnamed, Limit: int(min(unnameStep, s.Erasures-s.unnamed))}
	err := s.update("unnamed", func(d *disk, tx *bolt.Tx) error {
		erasures, err := (&readTx{st: d.st, disk: d}).erasures(q)
		if err != nil {
			return err
		}
		names := map[uint64]string{}
		for _, e := range erasures {
			if err := d.unname(tx, aliasFor(e.Hash), names); err != nil {
				return err
			}
		}
		if err := checkKeysOf(d.tx, names); err != nil {
			return err
		}
		if err := d.runs.Unlist(tx, slices.Sorted(maps.Values(names))); errors.Is(err, ErrDamaged) {
			return fmt.Errorf("%w: %w", errLeftAlone, err)
		} else if err != nil {
			return err
		}
		return writeManifest(tx, &d.runs.Manifest)
	})
	if err == nil {
		s.unnamed += uint64(q.Limit)
	}
	return err
}

// unname replaces an erased stream's name by its alias. If it still had its name, that is added to names.
func (d *disk) unname(tx *bolt.Tx, alias string, names map[uint64]string) error {
	h, err := d.head(alias)
	if h.count == 0 || err != nil {
		return err
	}
	name, err := d.name(h.number)
	if name == alias || err != nil {
		return err
	}
	key := u64(h.number)
	names[h.number] = name
	return errors.Join(tx.Bucket(bucketNames).Put(key, seal(key, []byte(alias))),
		tx.Bucket(bucketSwept).Delete([]byte(name)))
}

// wipe zeroes all free pages. Flushes wait for it.
func (s *Scrub) wipe() error {
	f := s.f
	f.sweep.mu.Lock()
	defer f.sweep.mu.Unlock()
	f.turn.Lock()
	defer f.turn.Unlock()
	if err := s.wipeUnread(); s.wiped || err != nil {
		return err
	}
	if f.streaming() { // lockFile would abort the snapshot stream
		return ErrBeingSent
	}
	// Lock readers out briefly. In a busy store reads overlap, so bbolt would never find a moment to release
	// old pages.
	unlock := f.lockFile()
	var err error
	if f.db != nil {
		_, err = f.pagesPending()
	}
	unlock()
	if err != nil {
		return err
	}
	return s.wipeUnread()
}

// wipeUnread zeroes the free pages, unless an open read transaction may still see one of them.
func (s *Scrub) wipeUnread() error {
	f := s.f
	release, err := f.acquire()
	if err != nil {
		return err
	}
	defer release()
	f.flushing.Lock()
	defer f.flushing.Unlock()
	if err := s.hindered(); err != nil {
		return err
	}
	if pending, err := f.pagesPending(); pending || err != nil {
		return err
	}
	tx, err := begin(f.db, true)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	err = guard(func() error { return errors.Join(boltfile.Wipe(tx), f.hook("wiped")) })
	s.wiped = err == nil
	return err
}

// pagesPending makes bbolt release the pages that no reader needs, and reports whether pending pages
// remain. The caller must prevent concurrent commits.
func (f *FSM) pagesPending() (bool, error) {
	f.applying.Lock()
	f.dropReader()
	f.applying.Unlock()
	tx, err := begin(f.db, true)
	if err == nil {
		err = tx.Rollback()
	}
	return f.db.Stats().PendingPageN > 0, err
}

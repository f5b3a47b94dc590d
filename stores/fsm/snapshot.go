package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"math"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	fsys "github.com/quorate/quorate/internal/base/disk"
)

// A snapshot sent to another replica is the bbolt file as one read transaction sees it, followed by a trailer:
//
//	file (size known before) · magic (8) · length of file (8) · CRC32C of file (4)
const (
	trailerMagic = "QUORSNP1"
	trailerSize  = 8 + 8 + 4
)

// ErrSnapshotAborted ends a snapshot stream, or another long read, when the file is about to be scrubbed, replaced or
// closed. A new one can begin at once.
var ErrSnapshotAborted = errors.New("the read gave way to an erasure, a repair or a shutdown; try again")

// OpenSnapshot streams one consistent state: everything applied when it is called. size is exact. Closing
// the stream ends the transaction, even if only a part was read. While it is open, pages that flushes free
// are not reused, so the file grows, but flushes do not wait.
func (f *FSM) OpenSnapshot() (index, term uint64, size int64, rc io.ReadCloser, err error) {
	if err := f.Flush(); err != nil {
		return 0, 0, 0, nil, err
	}
	release, err := f.acquire()
	if err != nil {
		return 0, 0, 0, nil, err
	}
	tx, err := begin(f.db, false)
	if err != nil {
		release()
		return 0, 0, 0, nil, err
	}
	var st state
	length := tx.Size()
	pr, pw := io.Pipe()
	s := &snapshotStream{PipeReader: pr, writer: pw}
	if err = guard(func() error { return st.read(tx) }); err == nil {
		err = f.addStream(s)
	}
	if err != nil {
		err = errors.Join(err, tx.Rollback())
		release()
		return 0, 0, 0, nil, err
	}
	s.done.Go(func() { // ends when everything is read, the reader is closed, or the stream is aborted
		defer release()
		defer tx.Rollback()
		crc := crc32.New(castagnoli)
		n, err := tx.WriteTo(io.MultiWriter(pw, crc))
		if err == nil && n != length {
			err = fmt.Errorf("snapshot: wrote %d bytes, wanted %d", n, length)
		}
		if err == nil {
			_, err = pw.Write(trailer(n, crc))
		}
		// errors from the file, which WriteTo reads directly and not through the map
		if errors.Is(err, io.EOF) || errors.Is(err, syscall.EIO) {
			err = fmt.Errorf("%w: the state file cannot be read: %w", ErrDamaged, err)
			f.fail(err)
		}
		f.mu.Lock()
		delete(f.streams, s)
		f.mu.Unlock()
		pw.CloseWithError(err)
	})
	return st.applied, st.term, length + trailerSize, s, nil
}

type snapshotStream struct {
	*io.PipeReader
	writer *io.PipeWriter
	done   sync.WaitGroup
}

func (s *snapshotStream) Close() error {
	err := s.PipeReader.Close()
	s.done.Wait()
	return err
}

func (f *FSM) addStream(s *snapshotStream) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.replacing > 0 || f.closed {
		return ErrSnapshotAborted
	}
	f.streams[s] = struct{}{}
	return nil
}

// lockFile locks file exclusively. Reads end soon, but snapshot streams are as slow as a peer, so it aborts them.
func (f *FSM) lockFile() (unlock func()) {
	f.mu.Lock()
	f.replacing++
	for s := range f.streams {
		s.writer.CloseWithError(ErrSnapshotAborted)
	}
	f.mu.Unlock()
	f.file.Lock()
	return func() {
		f.mu.Lock()
		f.replacing--
		f.mu.Unlock()
		f.file.Unlock()
	}
}

// bbolt cannot map more of the file while a read transaction is open, and while a flush waits for that,
// readers wait too. So the FSM reserves much more address space than the file needs. This costs no memory,
// and thirty thousand stores take half of the available 128 TiB. When the file nears the end of the
// reservation, it is reopened with a larger one, between two flushes.
const (
	minReserve   = 2 << 30
	leastReserve = 256 << 20 // lower limit if the system refuses minReserve
	reserveTimes = 4
	// reserveSlack is more than a flush's merges write, and more than is applied between the size check and
	// the flush.
	reserveSlack = 1 << 30
)

// reserve returns how much address space to reserve for the file at the path.
func reserve(path string) int64 {
	size := int64(minReserve)
	if fi, err := os.Stat(path); err == nil {
		size = max(size, reserveTimes*fi.Size())
	}
	return min((size+1<<30-1)>>30<<30, math.MaxInt)
}

// mapShort reports whether the next flush could outgrow the memory map. That would deadlock: to remap, bbolt
// waits for all read transactions to end, and the flush and the applier each hold one. file is held.
func (f *FSM) mapShort() (short bool) {
	tx, err := begin(f.db, false)
	if err != nil {
		return false
	}
	defer tx.Rollback()
	return tx.Size()+2*int64(f.unsynced())+min(reserveSlack, f.reserved/4) > f.reserved
}

// acquireRoomy is like acquire, but first enlarges the memory map if a write could outgrow it.
func (f *FSM) acquireRoomy() (release func(), err error) {
	if release, err = f.acquire(); err != nil || !f.mapShort() {
		return release, err
	}
	release()
	if err := f.grow(); err != nil {
		return nil, err
	}
	return f.acquire()
}

// grow reopens the file with more address space.
func (f *FSM) grow() error {
	defer f.lockFile()()
	if f.db == nil || !f.mapShort() { // closed, or another flush has already grown it
		return nil
	}
	return f.reopen(f.cfg.Path)
}

// reopen replaces db by the file at path, which it first renames to the state file's path if necessary. The
// file is locked.
func (f *FSM) reopen(path string) error {
	f.applying.Lock()
	defer f.applying.Unlock()
	f.dropReader()
	if f.db == nil {
		return ErrClosed
	}
	if err := f.db.Close(); err != nil {
		return fmt.Errorf("close the state file: %w", err)
	}
	var rerr error
	if path != f.cfg.Path {
		if rerr = f.folder.Rename(filepath.Base(path), filepath.Base(f.cfg.Path)); rerr == nil {
			rerr = f.folder.Sync()
		}
	}
	file, err := openFile(f.cfg.Path, f.cfg)
	if err != nil {
		f.fail(fmt.Errorf("reopen %s: %w", f.cfg.Path, err))
		return err
	}
	f.db, f.reserved = file.db, file.reserved
	if path != f.cfg.Path {
		f.mu.Lock()
		f.active, f.frozen, f.dirty = nil, nil, false
		f.account(0, 0)
		f.restoring.Store(restoringUnknown) // before any reader sees the state
		f.files, f.scrubbed = f.files+1, file.scrubbed
		f.announce(file.st)
		f.cfg.OnErasure()
		f.sweep.cuts.Add(1)
		f.sweep.renewed.Store(true)
		f.mu.Unlock()
	}
	return rerr
}

func trailer(length int64, crc hash.Hash32) []byte {
	b := []byte(trailerMagic)
	b = binary.BigEndian.AppendUint64(b, uint64(length))
	return binary.BigEndian.AppendUint32(b, crc.Sum32())
}

// Restore replaces the state with one that OpenSnapshot streamed. A stream that is truncated, damaged or
// from another store changes nothing. A state older than the current one is ignored, because the current
// state includes it.
//
// The process may crash at any point: before the rename the old file is in place, and after it the new
// file, which was synced first.
func (f *FSM) Restore(rc io.ReadCloser) error {
	return f.restore(func(tmp string) error { return receive(f.folder, tmp, rc) })
}

// RestoreFile is Restore for a stream that was written to a file and synced. The file becomes the state
// file, and also stays linked under path until the caller removes it.
func (f *FSM) RestoreFile(path string) error {
	if sameFile(path, f.cfg.Path) { // an earlier call succeeded, and the process crashed before the caller's next step
		return nil
	}
	return f.restore(func(tmp string) error { return adopt(f.folder, tmp, path) })
}

func (f *FSM) restore(take func(tmp string) error) error {
	if err := f.Flush(); err != nil { // the current state is kept if it is newer, and must then be on disk
		return fmt.Errorf("restore: %w", err)
	}
	tmp := f.cfg.Path + restoreSuffix
	defer f.folder.Remove(filepath.Base(tmp))
	if err := take(tmp); err != nil {
		return fmt.Errorf("restore %s: %w", f.cfg.Path, err)
	}
	received, err := openFile(tmp, f.cfg)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	if err := received.db.Close(); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	if own, _ := f.Applied(); received.st.applied < own {
		f.cfg.Logger.Info("a received state is older than the present one and is ignored",
			"received", received.st.applied, "present", own)
		return nil
	}
	if err := f.hook("received"); err != nil {
		return err
	}
	defer f.lockFile()()
	if err := f.reopen(tmp); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	return f.hook("restored")
}

// receive writes the stream to path, synced, and checks it against its trailer.
func receive(in fsys.Folder, path string, r io.Reader) (err error) {
	file, err := in.Create(filepath.Base(path))
	if err != nil {
		return err
	}
	defer func() {
		if cerr := file.Close(); err == nil {
			err = cerr
		}
	}()
	n, err := io.Copy(file, r)
	if err != nil {
		return err
	}
	if err := checkTrailer(file, n); err != nil {
		return err
	}
	if err := file.Truncate(n - trailerSize); err != nil {
		return err
	}
	return file.Sync()
}

// checkTrailer verifies a streamed state of size bytes against its trailer.
func checkTrailer(file io.ReaderAt, size int64) error {
	length := size - trailerSize
	if length < 0 {
		return fmt.Errorf("%w: snapshot has %d bytes, wanted %d at least", ErrDamaged, size, trailerSize)
	}
	got := make([]byte, trailerSize)
	if _, err := file.ReadAt(got, length); err != nil {
		return err
	}
	crc := crc32.New(castagnoli)
	if _, err := io.CopyBuffer(crc, onlyReader{io.NewSectionReader(file, 0, length)}, make([]byte, 1<<20)); err != nil {
		return err
	}
	if want := trailer(length, crc); string(want) != string(got) {
		return fmt.Errorf("%w: snapshot trailer wanted %x, found %x", ErrDamaged, want, got)
	}
	return nil
}

// onlyReader hides what else a reader can do, so that io.CopyBuffer uses the buffer.
type onlyReader struct{ io.Reader }

// adopt hard-links the streamed state at path to tmp, or copies it if linking fails. The trailer stays at
// the end of a linked file, where bbolt overwrites it when the file grows.
func adopt(in fsys.Folder, tmp, path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := checkTrailer(file, info.Size()); err != nil {
		return err
	}
	if err := os.Remove(tmp); err != nil && !errors.Is(err, os.ErrNotExist) { // it may be the same file
		return err
	}
	if os.Link(path, tmp) == nil {
		return nil
	}
	return receive(in, tmp, file)
}

func sameFile(a, b string) bool {
	x, err := os.Stat(a)
	if err != nil {
		return false
	}
	y, err := os.Stat(b)
	return err == nil && os.SameFile(x, y)
}

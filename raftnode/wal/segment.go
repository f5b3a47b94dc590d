package wal

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/quorate/quorate/internal/base/disk"
)

// A segment file, all numbers big-endian:
//
//	0     head (4096)     magic "QSEG", or "QNEW" if the segment is not begun · format (4) · number (8) ·
//	                      number of its first batch (8) · salt (8) · length of node id (2) · node id · CRC32C of
//	                      the preceding bytes (4) · zeroes
//	4096  batch, batch, …
//	      zeroes, or old contents of a reused file, or the torn remains of a batch that was never acknowledged
//
// and a batch:
//
//	0   4  magic "BTCH"
//	4   4  length of the payload
//	8   8  number: one more than the batch before, in this segment or the one before
//	16  4  CRC32C of salt, number and payload
//	20  4  CRC32C of salt and bytes 0 to 20
//	24  .  payload: records (see item), padded with zeroes to a multiple of 8
//
// The salt is random, so that neither the file's old contents nor a client's data can look like a batch. The
// head fits in the disk's smallest block, so it is written atomically.
const (
	segmentMagic  = "QSEG"
	preparedMagic = "QNEW"
	segmentFormat = 1
	segmentHead   = 4096
	batchMagic    = "BTCH"
	batchHead     = 24
	batchAlign    = 8

	segmentPrefix, segmentSuffix = "raft-", ".wal"
	spareSuffix                  = ".spare" // appended to the name of a segment whose file is kept for reuse
)

func segmentName(number uint64) string {
	return fmt.Sprintf("%s%016x%s", segmentPrefix, number, segmentSuffix)
}

// parseSegmentName returns the number in a segment's file name.
func parseSegmentName(name string) (uint64, bool) {
	hex, begins := strings.CutPrefix(name, segmentPrefix)
	hex, ends := strings.CutSuffix(hex, segmentSuffix)
	if !begins || !ends || len(hex) != 16 {
		return 0, false
	}
	n, err := strconv.ParseUint(hex, 16, 64)
	return n, err == nil
}

// File is what a segment needs of an open file.
type File interface {
	io.ReaderAt
	io.WriterAt
	// Sync makes earlier writes durable. After an error, it is unknown which of them reached the disk.
	Sync() error
	Size() (int64, error)
	Close() error
}

// Folder is the directory of the segments. Unlike a disk.Folder it syncs each change of a name, and its files
// are written in place. Tests substitute one that fails and loses writes.
type Folder interface {
	// Create creates a file filled with zeroes. File, name and size are durable on return.
	Create(name string, size int64) (File, error)
	Open(name string) (File, error)
	// Remove is durable on return.
	Remove(name string) error
	// Rename renames a file to a name that is not in use. It is durable on return.
	Rename(from, to string) error
	List() ([]string, error)
}

// osFolder is a directory of the operating system.
type osFolder string

type osFile struct{ *os.File }

func (f osFile) Sync() error { return syncData(f.File) }

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (d osFolder) Create(name string, size int64) (File, error) {
	f, err := os.OpenFile(filepath.Join(string(d), name), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	// Write the zeroes instead of only reserving the space: a later fdatasync over written blocks need not
	// touch the file's metadata. On one machine it took 0.10 ms instead of 0.19 ms.
	//
	// Keep these writes small. Linux caches a file in pieces as large as the writes that created it, and
	// visits all blocks of a piece on each later write to it, and on each sync.
	zeroes := make([]byte, min(size, 32<<10))
	for at := int64(0); at < size && err == nil; at += int64(len(zeroes)) {
		_, err = f.WriteAt(zeroes[:min(size-at, int64(len(zeroes)))], at)
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = disk.SyncDir(string(d))
	}
	if err != nil {
		f.Close()
		os.Remove(f.Name())
		return nil, err
	}
	return osFile{f}, nil
}

func (d osFolder) Open(name string) (File, error) {
	f, err := os.OpenFile(filepath.Join(string(d), name), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

func (d osFolder) Remove(name string) error {
	if err := os.Remove(filepath.Join(string(d), name)); err != nil {
		return err
	}
	return disk.SyncDir(string(d))
}

func (d osFolder) Rename(from, to string) error {
	if err := os.Rename(filepath.Join(string(d), from), filepath.Join(string(d), to)); err != nil {
		return err
	}
	return disk.SyncDir(string(d))
}

func (d osFolder) List() ([]string, error) { return disk.Dir(d).List() }

// spare is the file of a checkpointed segment, kept for reuse by the next one. Its name contains the old
// segment's number, so names never repeat.
type spare struct {
	name string
	file File
}

// segment is one file of the log. Only the writer writes to it; any goroutine may read acknowledged records.
type segment struct {
	number uint64
	name   string
	file   File
	salt   uint64
	first  uint64          // number of its first batch
	size   int64           // of the file
	end    int64           // where the next batch goes
	reused bool            // the file held another segment, whose bytes remain after end
	groups map[*group]bool // groups with records here; owned by the writer, then by the checkpointer
}

// mark writes a header that identifies a reused file as a segment that is not in use yet. It also chooses the
// salt, which begin keeps. The header is durable on return.
func (s *segment) mark(node string) error {
	if err := s.newSalt(); err != nil {
		return err
	}
	return s.writeHead(preparedMagic, node)
}

// begin writes the header that puts a segment into use. The file is either zero-filled or prepared by mark.
// The header is durable on return, because a batch in a segment without a header would be lost.
func (s *segment) begin(node string, first uint64) error {
	if s.salt == 0 {
		if err := s.newSalt(); err != nil {
			return err
		}
	}
	s.first, s.end, s.groups = first, segmentHead, make(map[*group]bool)
	return s.writeHead(segmentMagic, node)
}

// newSalt picks a random, non-zero salt.
func (s *segment) newSalt() error {
	var salt [8]byte
	if _, err := rand.Read(salt[:]); err != nil {
		return err
	}
	s.salt = binary.BigEndian.Uint64(salt[:]) | 1
	return nil
}

func (s *segment) writeHead(magic, node string) error {
	b := append(make([]byte, 0, segmentHead), magic...)
	b = binary.BigEndian.AppendUint32(b, segmentFormat)
	b = binary.BigEndian.AppendUint64(b, s.number)
	b = binary.BigEndian.AppendUint64(b, s.first)
	b = binary.BigEndian.AppendUint64(b, s.salt)
	b = binary.BigEndian.AppendUint16(b, uint16(len(node)))
	b = append(b, node...)
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	if len(b) > segmentHead {
		return fmt.Errorf("node id of %d bytes is too long", len(node))
	}
	if _, err := s.file.WriteAt(b, 0); err != nil {
		return err
	}
	return s.file.Sync()
}

func (s *segment) corrupt(at int64, format string, args ...any) error {
	return &CorruptError{Item: fmt.Sprintf("%s at byte %d", s.name, at), Detail: fmt.Sprintf(format, args...)}
}

// readHead reads the head. unused means that the file is all zeroes or marked as not begun, because the
// process ended before the segment was begun.
func (s *segment) readHead(node string) (unused bool, err error) {
	if s.size, err = s.file.Size(); err != nil {
		return false, err
	}
	b := make([]byte, segmentHead)
	n, err := s.file.ReadAt(b, 0)
	if err != nil && err != io.EOF {
		return false, err
	}
	b = b[:n]
	fixed := 4 + 4 + 8 + 8 + 8 + 2
	marked := len(b) == segmentHead && string(b[:4]) == preparedMagic
	if len(b) < segmentHead || string(b[:4]) != segmentMagic && !marked {
		zero, err := s.allZero(0)
		if err != nil || zero {
			return zero, err
		}
		return false, s.corrupt(0, "wanted a head that begins with %q, found %x", segmentMagic, b[:min(len(b), 4)])
	}
	idLen := int(binary.BigEndian.Uint16(b[fixed-2:]))
	if fixed+idLen+4 > len(b) {
		return false, s.corrupt(int64(fixed-2), "wanted a node id that fits, found one of %d bytes", idLen)
	}
	if want, got := binary.BigEndian.Uint32(b[fixed+idLen:]), crc32.Checksum(b[:fixed+idLen], castagnoli); want != got {
		return false, s.corrupt(0, "head: wanted CRC %08x, found %08x", want, got)
	}
	if format := binary.BigEndian.Uint32(b[4:]); format != segmentFormat {
		return false, fmt.Errorf("%s: wanted format %d, found %d: written by another version",
			s.name, segmentFormat, format)
	}
	if id := string(b[fixed : fixed+idLen]); id != node {
		return false, fmt.Errorf("%s: %w: wanted %q, found %q", s.name, ErrWrongNode, node, id)
	}
	if number := binary.BigEndian.Uint64(b[8:]); number != s.number {
		return false, s.corrupt(8, "wanted segment %d, found %d", s.number, number)
	}
	s.first, s.salt = binary.BigEndian.Uint64(b[16:]), binary.BigEndian.Uint64(b[24:])
	s.end, s.groups = segmentHead, make(map[*group]bool)
	if !marked {
		return false, nil
	}
	data, err := s.content()
	if err != nil {
		return false, err
	}
	if number, at, found := s.nextWhole(data, s.end); found {
		return false, s.corrupt(0, "wanted a head, found the mark of a segment that is not begun, "+
			"but its batch %d at byte %d: the head is lost", number, at)
	}
	return true, nil
}

func (s *segment) allZero(from int64) (bool, error) {
	buf := make([]byte, 1<<16)
	zero := make([]byte, 1<<16)
	for at := from; ; {
		n, err := s.file.ReadAt(buf, at)
		if !bytes.Equal(buf[:n], zero[:n]) {
			return false, nil
		}
		at += int64(n)
		if err == io.EOF || err == nil && n == 0 {
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}
}

// sealBatch completes a batch whose payload begins at b[batchHead].
func (s *segment) sealBatch(b []byte, number uint64) []byte {
	for len(b)%batchAlign != 0 {
		b = append(b, 0)
	}
	copy(b, batchMagic)
	binary.BigEndian.PutUint32(b[4:], uint32(len(b)-batchHead))
	binary.BigEndian.PutUint64(b[8:], number)
	binary.BigEndian.PutUint32(b[16:], s.payloadSum(b[8:16], b[batchHead:]))
	binary.BigEndian.PutUint32(b[20:], s.headSum(b[:20]))
	return b
}

func (s *segment) salted() uint32 {
	var salt [8]byte
	binary.BigEndian.PutUint64(salt[:], s.salt)
	return crc32.Checksum(salt[:], castagnoli)
}

func (s *segment) headSum(head []byte) uint32 { return crc32.Update(s.salted(), castagnoli, head) }

func (s *segment) payloadSum(number, payload []byte) uint32 {
	return crc32.Update(crc32.Update(s.salted(), castagnoli, number), castagnoli, payload)
}

// batchAt returns the number and the payload of the batch at offset at in data, the segment's content. whole
// is false if there is no complete batch there.
func (s *segment) batchAt(data []byte, at int64) (number uint64, payload []byte, whole bool) {
	if at+batchHead > int64(len(data)) || string(data[at:at+4]) != batchMagic {
		return 0, nil, false
	}
	head := data[at : at+batchHead]
	if s.headSum(head[:20]) != binary.BigEndian.Uint32(head[20:]) {
		return 0, nil, false
	}
	n := int64(binary.BigEndian.Uint32(head[4:]))
	if at+batchHead+n > int64(len(data)) {
		return 0, nil, false
	}
	payload = data[at+batchHead : at+batchHead+n]
	if s.payloadSum(head[8:16], payload) != binary.BigEndian.Uint32(head[16:]) {
		return 0, nil, false
	}
	return binary.BigEndian.Uint64(head[8:]), payload, true
}

// scan passes every batch to apply, in order, and returns the number that the next batch would have. It stops
// where the expected batch is missing, which is either the end or the torn remains of a batch that was never
// acknowledged. A valid batch after that point means damage, because a batch is only begun once the previous
// one is on disk.
func (s *segment) scan(apply func(at int64, payload []byte) error) (next uint64, err error) {
	data, err := s.content()
	if err != nil {
		return 0, err
	}
	next = s.first
	for {
		number, payload, whole := s.batchAt(data, s.end)
		if !whole || number != next {
			break
		}
		if err := apply(s.end+batchHead, payload); err != nil {
			return 0, err
		}
		next++
		s.end += batchHead + int64(len(payload))
	}
	if number, at, found := s.nextWhole(data, s.end); found {
		return 0, s.corrupt(s.end,
			"wanted batch %d, found none, but batch %d at byte %d: a part in the middle is damaged", next, number, at)
	}
	return next, nil
}

// content reads the whole file, which may be shorter than expected.
func (s *segment) content() ([]byte, error) {
	data := make([]byte, s.size)
	n, err := s.file.ReadAt(data, 0)
	if err != nil && err != io.EOF {
		return nil, err
	}
	return data[:n], nil
}

// nextWhole finds the first complete batch at or after offset from.
func (s *segment) nextWhole(data []byte, from int64) (number uint64, at int64, found bool) {
	for at = from; at+batchHead <= int64(len(data)); at += batchAlign {
		if number, _, whole := s.batchAt(data, at); whole {
			return number, at, true
		}
	}
	return 0, 0, false
}

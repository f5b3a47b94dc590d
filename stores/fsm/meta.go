package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/stores/fsm/runs"
)

var (
	bucketMeta   = []byte("meta")
	bucketEvents = []byte("events")
	bucketNames  = []byte("names")

	buckets = [][]byte{
		bucketMeta, bucketEvents, bucketNames, runs.BucketBlocks, runs.BucketFilters, bucketKeys, bucketSwept,
	}
)

// diskFormat is raised when a file that this program writes could be read wrongly by one that knows only
// the previous format. There is no migration yet: a replica whose file has another format is set aside and
// recopied from its peers.
const diskFormat = 5

// extendedFormat has the same layout as diskFormat, and is set once a command of KindExtended is applied. It
// keeps release 0.2.0 from opening the file, since that release would skip such commands and lose postponed
// events.
const extendedFormat = 6

// packedFormat is that of a file with packed records; see bodies.go.
const packedFormat = 7

// ErrFormat is the ErrDamaged for a file that is intact but has a format that this program does not know.
var ErrFormat = fmt.Errorf("%w: unknown disk format", ErrDamaged)

var (
	keyFormat      = []byte("format")
	keyStore       = []byte("store")
	keyIncarnation = []byte("incarnation")
	keyState       = []byte("state")
	keyManifest    = []byte("catalog")
)

// state is the summary of the content that the meta bucket stores:
//
//	applied (8) · term (8) · position (8) · streams (8) · kinds (8) · keys (8) · trimmed (8) · CRC32C of these (4)
type state struct {
	applied, term uint64
	position      uint64 // of the last event
	streams       uint64 // number of streams; also the last stream number
	kinds         uint64 // the highest kind of command that was in an entry
	keys          uint64 // number of keys; see keys.go
	trimmed       uint64 // number of streams that have a streamState; if 0, no event is hidden
	gone          Gone   // stored under its own key; see scrub.go
	keySum        uint64 // stored under its own key, and read only when the file is opened; see history.go

	keyLog *keyChange // not stored; nil if no key has changed since the file was opened
}

const stateSize = 7*8 + 4

func (s *state) read(tx *bolt.Tx) error {
	b := tx.Bucket(bucketMeta).Get(keyState)
	body, err := unseal(keyState, b)
	if err != nil || len(b) != stateSize {
		return fmt.Errorf("%w: meta: the state has %d bytes: %w", ErrDamaged, len(b), err)
	}
	s.applied, s.term = binary.BigEndian.Uint64(body), binary.BigEndian.Uint64(body[8:])
	s.position, s.streams = binary.BigEndian.Uint64(body[16:]), binary.BigEndian.Uint64(body[24:])
	s.kinds, s.keys = binary.BigEndian.Uint64(body[32:]), binary.BigEndian.Uint64(body[40:])
	s.trimmed = binary.BigEndian.Uint64(body[48:])
	return s.readGone(tx.Bucket(bucketMeta))
}

func (s *state) write(tx *bolt.Tx) error {
	format := uint64(diskFormat)
	if tx.Bucket(bucketBodies) != nil {
		format = packedFormat
	} else if s.kinds >= KindExtended {
		format = extendedFormat
	}
	if format > diskFormat {
		if err := tx.Bucket(bucketMeta).Put(keyFormat, u64(format)); err != nil {
			return err
		}
	}
	if err := errors.Join(s.writeGone(tx.Bucket(bucketMeta)), s.writeKeySum(tx.Bucket(bucketMeta))); err != nil {
		return err
	}
	b := make([]byte, 0, stateSize)
	for _, v := range []uint64{s.applied, s.term, s.position, s.streams, s.kinds, s.keys, s.trimmed} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return tx.Bucket(bucketMeta).Put(keyState, seal(keyState, b))
}

// seal appends a checksum over key and value.
func seal(key, value []byte) []byte {
	return binary.BigEndian.AppendUint32(value, crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value))
}

// unseal returns the value that was sealed under the key; it shares b's memory.
func unseal(key, b []byte) ([]byte, error) {
	if len(b) < 4 {
		return nil, fmt.Errorf("%w: %q has %d bytes", ErrDamaged, key, len(b))
	}
	body, want := b[:len(b)-4], binary.BigEndian.Uint32(b[len(b)-4:])
	if got := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, body); got != want {
		return nil, fmt.Errorf("%w: %q: checksum wanted %08x, found %08x", ErrDamaged, key, want, got)
	}
	return body, nil
}

// create lays out a new file.
func create(tx *bolt.Tx, store, incarnation uint64) error {
	for _, name := range buckets {
		if _, err := tx.CreateBucketIfNotExists(name); err != nil {
			return err
		}
	}
	meta := tx.Bucket(bucketMeta)
	for _, kv := range []struct {
		key   []byte
		value uint64
	}{{keyFormat, diskFormat}, {keyStore, store}, {keyIncarnation, incarnation}} {
		if err := meta.Put(kv.key, u64(kv.value)); err != nil {
			return err
		}
	}
	if err := writeManifest(tx, &runs.Manifest{}); err != nil {
		return err
	}
	return (&state{}).write(tx)
}

// check refuses a file that is not this store's, or of another format.
func check(tx *bolt.Tx, store, incarnation uint64) error {
	meta := tx.Bucket(bucketMeta)
	if got := parseU64(meta.Get(keyFormat)); got < diskFormat || got > packedFormat {
		return fmt.Errorf("%w: the file has format %d, this program reads and writes formats %d to %d only; "+
			"move the file away, and the replica is recopied", ErrFormat, got, diskFormat, packedFormat)
	} else if (got == packedFormat) != (tx.Bucket(bucketBodies) != nil) {
		return fmt.Errorf("%w: format %d does not agree with the bucket %s", ErrDamaged, got, bucketBodies)
	} else if _, err := endOfBodies(tx); err != nil {
		return err
	}
	for _, name := range buckets {
		if tx.Bucket(name) == nil {
			return fmt.Errorf("%w: bucket %s is missing", ErrDamaged, name)
		}
	}
	for _, c := range []struct {
		key  []byte
		want uint64
	}{{keyStore, store}, {keyIncarnation, incarnation}} {
		if got := meta.Get(c.key); len(got) != 8 || parseU64(got) != c.want {
			return fmt.Errorf("%w: %s wanted %d, found %d", ErrDamaged, c.key, c.want, parseU64(got))
		}
	}
	return nil
}

// Extent is the last entry and the last event of a state.
type Extent struct {
	Applied, Term uint64 // index and term of the last applied entry
	Position      uint64 // of its last event
	// Readable is the position of the last event that can be read, and Written is when that was accepted, in
	// Unix microseconds. Both are 0 if none of the last extentTries events can be read.
	Readable uint64
	Written  int64
}

const extentTries = 1000

// ExtentOnDisk returns the extent of a state file that is not open, or the zero value if there is no file.
// It changes nothing. The errors are those of Open.
func ExtentOnDisk(path string, store, incarnation uint64) (e Extent, err error) {
	info, err := os.Stat(path)
	// an empty file is left by a crash during creation
	if errors.Is(err, os.ErrNotExist) || err == nil && info.Size() == 0 {
		return e, nil
	}
	if err != nil {
		return e, err
	}
	db, err := openBolt(path, &bolt.Options{ReadOnly: true})
	if err != nil {
		return e, err
	}
	defer db.Close()
	err = within(db, false, func(tx *bolt.Tx) error {
		if tx.Bucket(bucketMeta) == nil {
			return nil
		}
		if err := check(tx, store, incarnation); err != nil {
			return err
		}
		d, err := openDisk(tx)
		if err != nil {
			return err
		}
		e = Extent{Applied: d.st.applied, Term: d.st.term, Position: d.st.position}
		v := readTx{st: d.st, disk: d}
		for back := range min(e.Position, extentTries) {
			if at := v.accepted(e.Position - back); at > 0 {
				e.Readable, e.Written = e.Position-back, at
				break
			}
		}
		return nil
	})
	if err != nil {
		return Extent{}, fmt.Errorf("%s: %w", path, err)
	}
	return e, nil
}

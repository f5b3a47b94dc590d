package runs

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/bits"

	bolt "go.etcd.io/bbolt"
)

// A run of hashes has a Bloom filter, which rules out nearly every absent hash at the cost of reading one
// cache line. Without it, every new id would be looked up in a block of every run.
//
//	key    run (8) · chunk (8)
//	value  line (64)…, filterLines of them at most
//	line   480 bits · CRC32C (4) of these, mixed with run and line
//
// Hashes map to lines in ascending order, so writing a run in order also writes its filter in order. Each
// line has its own checksum, because a flipped bit would hide an id. Filters are read in place from the
// file's pages, and use no heap.
const (
	lineSize    = 64
	lineBits    = (lineSize - 4) * 8
	lineEntries = 32 // fifteen bits per hash, for two false positives in a thousand
	lineProbes  = 6
	filterLines = 512 // lines per chunk
)

// linesFor returns the number of lines in the Bloom filter of a run with that many entries.
func linesFor(entries uint64) uint64 { return (entries + lineEntries - 1) / lineEntries }

func lineOf(hash, lines uint64) uint64 {
	hi, _ := bits.Mul64(hash, lines)
	return hi
}

// probe returns the i-th bit that the hash sets in its line of the Bloom filter.
func probe(hash uint64, i uint32) uint32 {
	x := hash * 0x9E3779B97F4A7C15
	hi, _ := bits.Mul32(uint32(x>>32)+i*(uint32(x)|1), lineBits)
	return hi
}

func lineChecksum(run, line uint64, bits []byte) uint32 {
	return crc32.Checksum(bits, castagnoli) ^ uint32((run*0x9E3779B97F4A7C15+line*0xC2B2AE3D27D4EB4F)>>32)
}

// MayHold reports whether the hash may be in the run. If it returns false, the hash is certainly absent.
func (s *Set) MayHold(r *Run, hash uint64) (bool, error) {
	line := lineOf(hash, r.lines)
	chunk := line / filterLines
	if r.chunks == nil {
		r.chunks = make([][]byte, (r.lines+filterLines-1)/filterLines)
	}
	c := r.chunks[chunk]
	if c == nil {
		c = s.filters.Get(filterKey(r.ID, chunk))
		if c == nil {
			return false, fmt.Errorf("%w: filter of run %d: chunk %d is missing", ErrDamaged, r.ID, chunk)
		}
		r.chunks[chunk] = c
	}
	at := line % filterLines * lineSize
	if uint64(len(c)) < at+lineSize {
		return false, fmt.Errorf("%w: filter of run %d: chunk %d has %d bytes", ErrDamaged, r.ID, chunk, len(c))
	}
	l := c[at : at+lineSize]
	if err := checkLine(r.ID, line, l); err != nil {
		return false, err
	}
	for i := range uint32(lineProbes) {
		if bit := probe(hash, i); l[bit/8]&(1<<(bit%8)) == 0 {
			return false, nil
		}
	}
	return true, nil
}

func checkLine(run, line uint64, l []byte) error {
	if want, got := binary.BigEndian.Uint32(l[lineSize-4:]), lineChecksum(run, line, l[:lineSize-4]); want != got {
		return fmt.Errorf("%w: filter of run %d: line %d: checksum wanted %08x, found %08x",
			ErrDamaged, run, line, want, got)
	}
	return nil
}

// checkChunk checks every line of a chunk, including those into which no hash of the run falls.
func checkChunk(key, chunk []byte) error {
	if len(key) != 16 || len(chunk)%lineSize != 0 {
		return fmt.Errorf("%w: filter %x has %d bytes", ErrDamaged, key, len(chunk))
	}
	run := binary.BigEndian.Uint64(key)
	overflow, line := bits.Mul64(binary.BigEndian.Uint64(key[8:]), filterLines)
	if overflow != 0 {
		return fmt.Errorf("%w: filter %x is no chunk of its run", ErrDamaged, key)
	}
	for ; len(chunk) > 0; chunk, line = chunk[lineSize:], line+1 {
		if err := checkLine(run, line, chunk[:lineSize]); err != nil {
			return err
		}
	}
	return nil
}

func filterKey(run, chunk uint64) []byte { return binary.BigEndian.AppendUint64(u64(run), chunk) }

// filterWriter writes a run's filter, whose hashes come in ascending order. A chunk that a merge
// leaves half done is taken up again by the next step.
type filterWriter struct {
	bucket *bolt.Bucket
	run    *Run
	chunk  uint64
	data   []byte // contents of the chunk being written; nil if there is none
}

func (w *filterWriter) add(hash uint64) error {
	line := lineOf(hash, w.run.lines)
	if err := w.open(line / filterLines); err != nil {
		return err
	}
	l := w.data[line%filterLines*lineSize:]
	for i := range uint32(lineProbes) {
		bit := probe(hash, i)
		l[bit/8] |= 1 << (bit % 8)
	}
	return nil
}

// open starts writing the given chunk. It first writes all earlier chunks, even those that hold no hash.
func (w *filterWriter) open(chunk uint64) error {
	if w.data != nil && w.chunk == chunk {
		return nil
	}
	from := w.run.chunksDone
	if w.data != nil {
		if err := w.close(); err != nil {
			return err
		}
		from = w.chunk + 1
	}
	for ; from < chunk; from++ {
		w.load(from)
		if err := w.close(); err != nil {
			return err
		}
	}
	w.load(chunk)
	return nil
}

func (w *filterWriter) load(chunk uint64) {
	size := min(filterLines, w.run.lines-chunk*filterLines) * lineSize
	w.chunk, w.data = chunk, make([]byte, size)
	copy(w.data, w.bucket.Get(filterKey(w.run.ID, chunk)))
}

// close writes the open chunk.
func (w *filterWriter) close() error {
	if w.data == nil {
		return nil
	}
	for i := 0; i < len(w.data); i += lineSize {
		l := w.data[i : i+lineSize]
		binary.BigEndian.PutUint32(l[lineSize-4:],
			lineChecksum(w.run.ID, w.chunk*filterLines+uint64(i/lineSize), l[:lineSize-4]))
	}
	err := w.bucket.Put(filterKey(w.run.ID, w.chunk), w.data)
	w.data, w.run.chunksDone = nil, w.chunk
	return err
}

// finish writes the open chunk and all remaining ones.
func (w *filterWriter) finish() error {
	if w.run.lines == 0 {
		return nil
	}
	if err := w.open((w.run.lines - 1) / filterLines); err != nil {
		return err
	}
	return w.close()
}

package fsm

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
)

// The index of types and tags. In this file a type is a tag of its own kind. The positions of the
// events that have a tag are its postings. They are kept in chunks, in two trees of the state file:
//
//	runs.Tags    hash of the tag (8) · length (1) · last position of the chunk, big-endian without
//	            leading zeros → how far each earlier position lies before the next one (uvarint
//	            each), from the last to the first
//	runs.Types   a type → nothing: which types there are, for prefixes of types
//
// The chunks of a run cover one range of positions. The ranges of a tree's runs never overlap, since a
// later flush has higher positions. So the postings of a tag are those of the runs, oldest run first,
// followed by those of the memtables, and reading them needs no merge. The key holds a chunk's last
// position, so a reader seeks the first chunk at or after a position.
//
// A hash only yields candidates. The event's record decides whether the event has the tag.
const (
	chunkPostings = 256 // maximum number of postings in a chunk
	kindType      = 't'
	kindTag       = 'g'
)

// hashTag returns the hash under which the postings of a tag or type are kept. A type and a tag of
// the same text have different hashes.
func hashTag(kind byte, text string) uint64 {
	var room [1 + 256]byte // types and tags have 256 bytes at most
	room[0] = kind
	n := copy(room[1:], text)
	if n < len(text) { // a longer text, proposed by a node that did not check the length
		return hash64(string(kind) + text)
	}
	sum := sha256.Sum256(room[:1+n])
	return binary.BigEndian.Uint64(sum[:])
}

// tagIndex holds the postings of a memtable. The applying goroutine adds postings before they are
// published, so a reader must ignore positions above those of its readTx, which may be undone. Slices only
// grow, so a slice that a reader has taken does not change.
type tagIndex struct {
	mu     sync.RWMutex // guards what follows
	byHash map[uint64]*posted
	byType map[string]*posted // the same postings by type, since most events have a type that was seen before
	types  []string           // all types of the memtable's events
}

func newTagIndex() tagIndex {
	return tagIndex{byHash: make(map[uint64]*posted), byType: make(map[string]*posted)}
}

// posted holds a memtable's postings for one hash of a type or tag.
type posted struct {
	positions []uint64 // ascending
	types     []string // types that have the hash; almost never more than one
}

// Approximate memory costs of tags, which count towards a memtable's size.
const (
	postingCost = 16
	tagCost     = 120
)

// add indexes an event under its type and tags. It returns the approximate cost in bytes. mu is held.
func (t *tagIndex) add(position uint64, e *EventRecord) (cost uint64) {
	p := t.byType[e.Type]
	if p == nil {
		name := strings.Clone(e.Type) // e.Type shares the Raft entry's memory
		p, cost = t.posted(hashTag(kindType, name))
		t.byType[name], p.types, t.types = p, append(p.types, name), append(t.types, name)
		cost += uint64(3*len(name)) + tagCost
	}
	cost += p.post(position)
	for _, tag := range e.Tags {
		p, c := t.posted(hashTag(kindTag, tag))
		cost += c + p.post(position)
	}
	return cost
}

func (t *tagIndex) posted(hash uint64) (p *posted, cost uint64) {
	p = t.byHash[hash]
	if p != nil {
		return p, 0
	}
	p = &posted{}
	t.byHash[hash] = p
	return p, tagCost
}

func (p *posted) post(position uint64) (cost uint64) {
	if n := len(p.positions); n > 0 && p.positions[n-1] == position { // an event may have a tag twice
		return 0
	}
	p.positions = append(p.positions, position)
	return postingCost
}

// of returns the positions of the hash from low to high, both included.
func (t *tagIndex) of(hash, low, high uint64) []uint64 {
	if t == nil {
		return nil
	}
	t.mu.RLock()
	p := t.byHash[hash]
	var all []uint64
	if p != nil {
		all = p.positions
	}
	t.mu.RUnlock()
	from := sort.Search(len(all), func(i int) bool { return all[i] >= low })
	to := sort.Search(len(all), func(i int) bool { return all[i] > high })
	return all[from:max(from, to)]
}

// typesWith calls fn with the memtable's types that begin with the prefix, including those that are not
// published yet.
func (t *tagIndex) typesWith(prefix string, fn func(typ string)) {
	if t == nil {
		return
	}
	t.mu.RLock()
	all := t.types
	t.mu.RUnlock()
	for _, typ := range all {
		if strings.HasPrefix(typ, prefix) {
			fn(typ)
		}
	}
}

// undo removes the postings above the position last.
func (t *tagIndex) undo(last uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for hash, p := range t.byHash {
		n := len(p.positions)
		for n > 0 && p.positions[n-1] > last {
			n--
		}
		p.positions = p.positions[:n:n]
		if n == 0 {
			delete(t.byHash, hash)
			for _, typ := range p.types {
				delete(t.byType, typ)
			}
		}
	}
	t.types = slices.DeleteFunc(slices.Clone(t.types), func(typ string) bool { return t.byType[typ] == nil })
}

// chunk holds postings of one hash that are written together.
type chunk struct {
	hash      uint64
	positions []uint64
}

func (c *chunk) key() []byte { return postingKey(c.hash, c.positions[len(c.positions)-1]) }

// postingKey returns a key that sorts by hash, and then by position.
func postingKey(hash, position uint64) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 17), hash)
	n := 8
	for n > 1 && position>>(8*(n-1)) == 0 {
		n--
	}
	b = append(b, byte(n))
	for ; n > 0; n-- {
		b = append(b, byte(position>>(8*(n-1))))
	}
	return b
}

func (c *chunk) encode() []byte {
	b := make([]byte, 0, 2*len(c.positions))
	for i := len(c.positions) - 1; i > 0; i-- {
		b = binary.AppendUvarint(b, c.positions[i]-c.positions[i-1])
	}
	return b
}

// decodeChunk returns the hash and positions of an entry of the tree. It reuses the memory of positions.
func decodeChunk(key, value []byte, positions []uint64) (uint64, []uint64, error) {
	if len(key) < 10 || len(key) != 9+int(key[8]) {
		return 0, nil, fmt.Errorf("%w: terms: key %x", ErrDamaged, key)
	}
	hash, at := binary.BigEndian.Uint64(key), parsePosition(key[9:])
	positions = append(positions[:0], at)
	for r := newReader(value); len(r.Rest()) > 0; {
		d := r.Uvarint()
		if d == 0 || d >= at || r.Err() != nil {
			return 0, nil, fmt.Errorf("%w: terms: chunk %x", ErrDamaged, key)
		}
		at -= d
		positions = append(positions, at)
	}
	slices.Reverse(positions)
	return hash, positions, nil
}

func (m *memtable) writeTags(add func(key, value []byte) error) (int, error) {
	n := 0
	for _, p := range m.tags.byHash {
		n += (len(p.positions) + chunkPostings - 1) / chunkPostings
	}
	if add == nil {
		return n, nil
	}
	all := make([]chunk, 0, n)
	for hash, p := range m.tags.byHash {
		for part := range slices.Chunk(p.positions, chunkPostings) {
			all = append(all, chunk{hash, part})
		}
	}
	return n, addSorted(all, add, func(a, b chunk) int {
		return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.positions[0], b.positions[0]))
	}, func(c chunk) (key, value []byte) { return c.key(), c.encode() })
}

func (m *memtable) writeTypes(add func(key, value []byte) error) (int, error) {
	if add == nil {
		return len(m.tags.types), nil
	}
	return len(m.tags.types), addSorted(slices.Clone(m.tags.types), add, strings.Compare,
		func(typ string) (key, value []byte) { return []byte(typ), nil })
}

package fsm

import "strings"

// memtable holds what was applied on top of some state and is not on disk yet. The active memtable belongs
// to the applying goroutine. Readers see only its published part: shown and heads under the FSM's mu, and
// tags under the tagIndex's lock, which also guards ids and twins. A frozen memtable never changes.
type memtable struct {
	layer          // includes the batch that is being applied
	shown    layer // includes only published batches
	ids      map[uint64]uint64
	twins    []idEntry // entries whose hash is already in ids
	heads    map[string]*head
	tags     tagIndex
	keys     *keyMap // keys that were put or deleted; nil if there are none
	touched  bool    // keys has unpublished changes
	arena    []byte  // records are allocated from it
	unsynced uint64  // approximate size in bytes

	shownKeys *keyMap // keys as published; never changes
}

// layer holds the events and new streams that were added after the state base, in order. Both slices only
// grow, so a copy of the struct is a consistent view.
type layer struct {
	base   state
	events [][]byte // event records, starting at position base.position+1
	names  []string // stream names, starting at stream number base.streams+1

	unpacked int      // so many of the first events stay unpacked
	savings  *savings // shared by the copies
}

func (l *layer) record(position uint64) []byte {
	if position <= l.base.position || position-l.base.position > uint64(len(l.events)) {
		return nil
	}
	return l.events[position-l.base.position-1]
}

func (l *layer) name(number uint64) (string, bool) {
	if number <= l.base.streams || number-l.base.streams > uint64(len(l.names)) {
		return "", false
	}
	return l.names[number-l.base.streams-1], true
}

func newMemtable(base state) *memtable {
	empty := layer{base: base, savings: new(savings)}
	return &memtable{
		layer: empty, shown: empty, ids: make(map[uint64]uint64), heads: make(map[string]*head), tags: newTagIndex(),
	}
}

// Sizes of the chunks that a memtable allocates for records. The first is small, for stores that receive
// only an occasional event.
const (
	firstArena = 4 << 10
	lastArena  = 1 << 20
)

// room returns an empty slice that can take size bytes.
func (m *memtable) room(size int) []byte {
	m.arena = withRoom(m.arena, size, firstArena, lastArena)
	return m.arena[len(m.arena):len(m.arena):cap(m.arena)]
}

// eventCost and streamCost are the overhead of an event and a stream in bytes: slice headers and map entries.
const (
	eventCost  = 80
	streamCost = 200
)

// addEvent adds a record that was built in the slice that room returned.
func (m *memtable) addEvent(rec []byte, hash, position uint64, packs bool) {
	m.arena = m.arena[:len(m.arena)+len(rec)]
	m.events = append(m.events, rec[:len(rec):len(rec)])
	if !packs && isLarge(rec) {
		m.unpacked = len(m.events)
	}
	if _, taken := m.ids[hash]; taken {
		m.twins = append(m.twins, idEntry{hash, position})
	} else {
		m.ids[hash] = position
	}
	m.unsynced += uint64(len(rec)) + eventCost
}

func (m *memtable) addName(name string) string {
	name = strings.Clone(name) // it shares the entry's memory
	m.names = append(m.names, name)
	m.unsynced += 2*uint64(len(name)) + streamCost
	return name
}

// candidates calls fn with the positions of events whose ids have the hash, until it returns false.
// It reports whether fn wants more.
func (m *memtable) candidates(hash uint64, fn func(position uint64) (more bool, err error)) (bool, error) {
	p, ok := m.ids[hash]
	if !ok {
		return true, nil
	}
	more, err := fn(p)
	for i := 0; more && err == nil && i < len(m.twins); i++ {
		if m.twins[i].hash == hash {
			more, err = fn(m.twins[i].position)
		}
	}
	return more, err
}

// sharedCandidates is candidates for goroutines other than the applying one. m may be nil.
func (m *memtable) sharedCandidates(hash uint64, fn func(position uint64) (more bool, err error)) (bool, error) {
	if m == nil {
		return true, nil
	}
	m.tags.mu.RLock()
	defer m.tags.mu.RUnlock()
	return m.candidates(hash, fn)
}

// undo reverts all unpublished changes.
func (m *memtable) undo() {
	last := m.shown.base.position + uint64(len(m.shown.events))
	m.tags.mu.Lock()
	for hash, p := range m.ids {
		if p > last {
			delete(m.ids, hash)
		}
	}
	for n := len(m.twins); n > 0 && m.twins[n-1].position > last; n-- {
		m.twins = m.twins[:n-1]
	}
	m.tags.mu.Unlock()
	m.tags.undo(last)
	m.undoKeys()
	m.layer = m.shown
}

// setHead publishes a stream's head. The FSM's mu is held.
func (m *memtable) setHead(name string, h *head) {
	at := m.heads[name]
	if at == nil {
		at = new(head)
		m.heads[strings.Clone(name)] = at
		m.unsynced += streamCost
	}
	at.number, at.count, at.path = h.number, h.count, append(at.path[:0], h.path...)
}

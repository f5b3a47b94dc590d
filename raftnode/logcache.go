package raftnode

import (
	"bytes"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Bounds of what a group keeps of its log in memory. The newest entry is always kept, whatever its
// size.
const (
	cachedEntries = 64
	cachedBytes   = 1 << 20
	restingBytes  = 512 // largest entry kept in a group without writes
)

// logCache keeps a group's newest entries in memory, in front of its log. Soon after an entry is written, the
// leader reads it to send it, and every replica reads it to apply it. raft.LogCache does the same job, but it
// limits only the number of entries, and ours can exceed a megabyte: sixty-four of them in each of a thousand
// groups would be too much. It also keeps them forever, whereas a group without writes needs none (see
// forget).
//
// An entry's data points into the message it arrived in (see transport/DESIGN.md). If only some of a
// message's entries are cached, they are copied, because otherwise a hundred bytes could pin up to 8 MiB.
type logCache struct {
	raft.LogStore
	leads func() bool // whether stored entries were created here, not received; nil means never
	// reading is set until the first write after the group is opened. raft reads the log during that time,
	// some entries repeatedly, so entries that it reads are cached too.
	reading atomic.Bool

	mu      sync.RWMutex             // guards what follows
	entries [cachedEntries]*raft.Log // ring buffer of the entries from low to high
	low     uint64
	high    uint64 // less than low if the cache is empty
	bytes   int
	written bool // an entry was written since forget was last called
}

func newLogCache(store raft.LogStore) *logCache { return &logCache{LogStore: store, low: 1} }

func entryBytes(e *raft.Log) int { return len(e.Data) + len(e.Extensions) }

// GetLog implements raft.LogStore.
func (c *logCache) GetLog(index uint64, into *raft.Log) error {
	c.mu.RLock()
	if index >= c.low && index <= c.high {
		*into = *c.entries[index%cachedEntries]
		c.mu.RUnlock()
		return nil
	}
	c.mu.RUnlock()
	if !c.reading.Load() {
		return c.LogStore.GetLog(index, into)
	}
	c.mu.Lock() // writers wait for this lock, so the cached entry matches the log
	defer c.mu.Unlock()
	err := c.LogStore.GetLog(index, into)
	if err == nil && c.reading.Load() {
		e := *into
		c.add(&e)
	}
	return err
}

// writes clears reading. It is called before each write.
func (c *logCache) writes() {
	if c.reading.Load() {
		c.mu.Lock()
		c.reading.Store(false)
		c.mu.Unlock()
	}
}

// StoreLog implements raft.LogStore.
func (c *logCache) StoreLog(e *raft.Log) error { return c.StoreLogs([]*raft.Log{e}) }

// StoreLogs implements raft.LogStore.
func (c *logCache) StoreLogs(logs []*raft.Log) error {
	c.writes()
	if err := c.LogStore.StoreLogs(logs); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.written = true
	for _, e := range logs {
		c.add(e)
	}
	if len(logs) > 0 && c.low > logs[0].Index && (c.leads == nil || !c.leads()) {
		for i := max(c.low, logs[0].Index); i <= c.high; i++ {
			e := *c.entries[i%cachedEntries]
			e.Data, e.Extensions = bytes.Clone(e.Data), bytes.Clone(e.Extensions)
			c.entries[i%cachedEntries] = &e
		}
	}
	return nil
}

// add appends an entry to the cache. mu must be held.
func (c *logCache) add(e *raft.Log) {
	if e.Index != c.high+1 { // the first entry, the first after a snapshot, or one that overwrites others
		c.drop(c.low, c.high)
		c.low = e.Index
	}
	c.high = e.Index
	if c.high-c.low >= cachedEntries {
		c.drop(c.low, c.low)
	}
	c.entries[e.Index%cachedEntries] = e
	c.bytes += entryBytes(e)
	for c.bytes > cachedBytes && c.low < c.high {
		c.drop(c.low, c.low)
	}
}

// DeleteRange implements raft.LogStore.
func (c *logCache) DeleteRange(first, last uint64) error {
	c.writes()
	c.mu.Lock()
	switch {
	case last < c.low || first > c.high:
	case first <= c.low:
		c.drop(c.low, min(last, c.high))
	default:
		c.drop(first, c.high)
	}
	c.mu.Unlock()
	return c.LogStore.DeleteRange(first, last)
}

// drop evicts the entries from first to last, which must be the oldest or the newest ones. mu must be held.
func (c *logCache) drop(first, last uint64) {
	for i := first; i <= last; i++ {
		at := &c.entries[i%cachedEntries]
		c.bytes -= entryBytes(*at)
		*at = nil
	}
	if first == c.low {
		c.low = last + 1
	} else {
		c.high = first - 1
	}
}

// forget empties the cache if nothing was written since the last call. It keeps the newest entry if that is
// small, because a change of leader needs it, in thousands of groups at once.
func (c *logCache) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.written && c.low <= c.high {
		e := *c.entries[c.high%cachedEntries]
		c.drop(c.low, c.high)
		e.Data, e.Extensions = bytes.Clone(e.Data), bytes.Clone(e.Extensions)
		if entryBytes(&e) <= restingBytes {
			c.add(&e)
		}
	}
	c.written = false
}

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
	restingBytes  = 512 // in a group that nobody writes to
)

// logCache keeps a group's newest entries in memory, in front of its log: a leader reads each to
// send it, and every replica to apply it, soon after it was written. raft.LogCache does so too, but
// counts entries only, and one of ours may be a megabyte and more: sixty-four of them in each of a
// thousand groups. And it keeps them forever, where a group that nobody writes to needs none
// (forget).
//
// An entry's data are a part of the message that it came in (see transport/DESIGN.md). Where only
// some of a message's entries are kept they are copied: a hundred bytes would keep up to 8 MiB.
type logCache struct {
	raft.LogStore
	leads func() bool // whether what is stored is this replica's own; nil: it never is
	// Nothing has been written since the group was opened. raft reads the log then, some entries many
	// times, and what it reads is kept too.
	reading atomic.Bool

	mu      sync.RWMutex             // guards what follows
	entries [cachedEntries]*raft.Log // by index, modulo; those from low to high
	low     uint64
	high    uint64 // below low: there are none
	bytes   int
	written bool // since forget was last called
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
	c.mu.Lock() // who writes waits for this, so what is kept is what is there
	defer c.mu.Unlock()
	err := c.LogStore.GetLog(index, into)
	if err == nil && c.reading.Load() {
		e := *into
		c.add(&e)
	}
	return err
}

// writes ends the reading.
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

// add adds an entry behind the others. mu is held.
func (c *logCache) add(e *raft.Log) {
	if e.Index != c.high+1 { // the first one, or what follows a snapshot, or takes the place of others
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

// drop lets go of the entries from first to last, which are the oldest ones, or the newest. mu is
// held.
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

// forget lets go of all but a small newest entry, unless something was written since it was last
// called. That one is needed when the leader changes, in thousands of groups at once.
func (c *logCache) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.written && c.low <= c.high {
		e := *c.entries[c.high%cachedEntries]
		c.drop(c.low, c.high)
		if e.Data, e.Extensions = bytes.Clone(e.Data), bytes.Clone(e.Extensions); entryBytes(&e) <= restingBytes {
			c.add(&e)
		}
	}
	c.written = false
}

package wal

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// GroupID names one Raft group forever. Store is the number of the event
// store, never used again for another one; Incarnation counts how often the
// group of that store was started afresh.
type GroupID struct{ Store, Incarnation uint64 }

// String returns the id as "7-1": store, then incarnation.
func (id GroupID) String() string { return fmt.Sprintf("%d-%d", id.Store, id.Incarnation) }

// MarshalText returns String.
func (id GroupID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText reads what String returns, and nothing else.
func (id *GroupID) UnmarshalText(text []byte) error {
	var read GroupID
	if n, _ := fmt.Sscanf(string(text), "%d-%d", &read.Store, &read.Incarnation); n != 2 ||
		read.String() != string(text) {
		return fmt.Errorf("%q is no group: wanted a store and an incarnation, as in 7-1", text)
	}
	*id = read
	return nil
}

func (id GroupID) compare(o GroupID) int {
	return cmp.Or(cmp.Compare(id.Store, o.Store), cmp.Compare(id.Incarnation, o.Incarnation))
}

// groupIDSize is the length of bytes().
const groupIDSize = 16

// bytes returns the id as 16 bytes, big-endian, so that ids sort by store.
func (id GroupID) bytes() []byte {
	b := make([]byte, 0, groupIDSize)
	b = binary.BigEndian.AppendUint64(b, id.Store)
	return binary.BigEndian.AppendUint64(b, id.Incarnation)
}

// groupIDFrom is the reverse of bytes; b must be groupIDSize long.
func groupIDFrom(b []byte) GroupID {
	return GroupID{Store: binary.BigEndian.Uint64(b), Incarnation: binary.BigEndian.Uint64(b[8:])}
}

// Log holds the log records and votes of all Raft groups of one node. All
// methods may be called concurrently.
type Log interface {
	// Open returns the store of one group, which is empty if the group was never written. It returns
	// [ErrOpen] if the group is already open, and [ErrCorrupt] if data that the group must have is missing.
	Open(id GroupID) (Store, error)

	// Value reads a stable value of a group, open or closed, without loading the group into memory. It
	// returns [ErrKeyNotFound], unwrapped, if there is no such value.
	Value(id GroupID, key []byte) ([]byte, error)

	// Remove forgets all log records and votes of a group; it is durable on
	// return. The group must be closed, else [ErrOpen]. Removing a group that
	// has nothing is not an error.
	Remove(id GroupID) error

	// Groups lists the groups that have any record, ordered by store and then
	// incarnation.
	Groups() ([]GroupID, error)

	// Scrub returns once no file contains a byte of the entries and groups that were deleted before the call.
	// Writes continue in the meantime.
	Scrub() error

	// Trim returns the space of deleted entries and groups to the file system, as far as it can without
	// moving live entries. It therefore needs almost no free disk space.
	Trim() error

	// ScrubCost estimates how many more bytes of the disk the log takes during
	// a Scrub.
	ScrubCost() uint64

	// Traces reports whether any file may contain data of the group. For a removed group it is false after
	// the next Scrub.
	Traces(id GroupID) bool

	// Stats returns counters since the log was opened.
	Stats() Stats

	// WasClosed reports whether the log's previous use ended with Close.
	WasClosed() bool

	// Writing returns how long the current write has been running, or 0 if there is none. It does not wait
	// for that write.
	Writing() time.Duration

	// Close finishes the writes already accepted, closes every store and ends
	// the writer. Calls after it fail with [ErrClosed]; a second Close does
	// nothing.
	Close() error
}

// Store is the log and the stable store of one group.
//
// StoreLogs, StoreLog, Set, SetUint64 and DeleteRange are durable on return.
// StoreLogs stores all of its entries or none; an entry whose index exists is
// replaced, and gaps are allowed. DeleteRange deletes all of its range or nothing.
//
// GetLog fills in copies that the caller owns. Empty Data and Extensions come
// back as nil, times as UTC to the nanosecond. An index that is not stored is
// raft.ErrLogNotFound. Get of a missing key is [ErrKeyNotFound], GetUint64 of
// one is 0.
type Store interface {
	raft.LogStore
	raft.StableStore

	// Begin appends entries, which must be consecutive and follow the last one, without waiting for the disk.
	// On return they can be read but are not durable yet. They become durable all together, in the order of
	// the calls, and before anything that is written later. Begin first waits for the entries of the previous
	// call, so at most one call's entries are pending. Their data must not change.
	Begin(logs []*raft.Log) error

	// Pending returns the index of the first entry that is not durable, or 0 if there is none. Entries below
	// it are durable.
	Pending() uint64

	// AwaitDurable returns nil once all entries up to index are durable. Otherwise it returns ctx's error or
	// the error with which the log failed.
	AwaitDurable(ctx context.Context, index uint64) error

	// Close waits for running calls and pending entries. The group can then be opened again.
	Close() error
}

// Stats counts what a [Log] did since it was opened.
type Stats struct {
	Syncs    uint64 // commits made durable; each served one batch
	Batches  uint64 // batches written
	Requests uint64 // writes served: StoreLogs, Set, Remove, DeleteRange
	Entries  uint64 // log entries written
	Deleted  uint64 // log entries deleted
	Bytes    uint64 // bytes of records and stable values written, before the store's own overhead
	MaxBatch uint64 // most requests that shared one batch

	// The log's position. Both values are stored on disk and only grow, also across restarts. Each start
	// begins a new segment.
	Segment uint64 // the number of the current segment
	Next    uint64 // the number of the next batch
}

var (
	// ErrClosed is returned by calls on a log or a store that was closed.
	ErrClosed = errors.New("raft log is closed")
	// ErrOpen is returned by Open and Remove of a group that is open.
	ErrOpen = errors.New("group is open")
	// ErrLocked is returned when another process has the log open.
	ErrLocked = errors.New("another process has the raft log open")
	// ErrWrongNode is returned when the log belongs to another disk id.
	ErrWrongNode = errors.New("raft log belongs to another node")
	// ErrReadOnly is returned for writes to a log that was opened with [Config].ReadOnly.
	ErrReadOnly = errors.New("raft log is open for reading only")
	// ErrTooLarge is returned for an entry or a stable value that exceeds the size limits. Nothing was
	// written.
	ErrTooLarge = errors.New("too large for the raft log")
	// ErrCorrupt matches every [CorruptError] under errors.Is.
	ErrCorrupt = errors.New("raft log is damaged")
	// ErrKeyNotFound is returned by Get for a missing key. hashicorp/raft
	// compares its text, which must stay exactly this.
	ErrKeyNotFound = errors.New("not found")
)

// CorruptError says what is damaged. It is never returned for something that
// was merely not written.
type CorruptError struct {
	Group  GroupID // zero if the damage is outside of any group
	Index  uint64  // index of the damaged log entry; 0 if the damage is not in an entry
	Item   string  // what is damaged: "log entry 17", "stable value CurrentTerm"
	Want   uint32  // the stored checksum
	Got    uint32  // the checksum of the bytes that were read
	Detail string  // instead of the checksums, when the damage is of another kind

	unreadable bool // a part of the file that all groups share cannot be read
}

// Error names the group, the item, and what was wanted and found.
func (e *CorruptError) Error() string {
	what := e.Detail
	if what == "" {
		what = fmt.Sprintf("wanted CRC %08x, found %08x", e.Want, e.Got)
	}
	if e.Group == (GroupID{}) {
		return fmt.Sprintf("%v: %s: %s", ErrCorrupt, e.Item, what)
	}
	return fmt.Sprintf("%v: group %s %s: %s", ErrCorrupt, e.Group, e.Item, what)
}

// Unwrap makes errors.Is(err, ErrCorrupt) true.
func (e *CorruptError) Unwrap() error { return ErrCorrupt }

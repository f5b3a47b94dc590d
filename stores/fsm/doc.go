// Package fsm is the replicated state machine of one event store: its events in one total order,
// the streams over them, and the ids of all events ever.
//
// An [FSM] applies commands. What a command does and returns depends on the state and the command
// alone: there is no clock, no network and no randomness, and the leader puts time and ids into the
// command. So every replica has the same state.
//
// Entries are applied to a memtable. A flush writes it to one bbolt file, in one synced
// transaction together with the index of the last entry. An append is acknowledged before that,
// because a majority has it in the log. After a crash the file is the state after some entry, and
// raft applies the rest again. Reads merge memtables and file, and never wait for a flush.
//
//	bucket   key                   value
//	meta     format, store, …      numbers, 8 bytes big-endian; state and manifest (meta.go)
//	events   position (8)          an event, with pointers to earlier ones of its stream (record.go)
//	names    number (8)            a stream's name
//	runs     run (8) · fence       sorted entries: ids, streams, types and tags (runs/block.go)
//	keys     key                   states of streams, snapshots, subscriptions (families.go)
//	swept    stream                how far its events were scavenged (scavenge.go)
//	times    stretch (8)           the latest time of any event in the stretch (timeindex.go)
//	filters  run (8) · chunk (8)   lines of a Bloom filter (runs/bloom.go)
//
// bbolt does not checksum its data pages, so every value whose corruption could produce a wrong
// answer has a CRC32C. A mismatch is [ErrDamaged]. A file of another format is refused with
// [ErrFormat]. DESIGN.md has the reasons.
//
// The invariant: positions are consecutive from 1, versions are consecutive from 0 in each stream,
// and an event id identifies one event forever. In this package's comments, "deleted events"
// include events that were truncated, have expired, or exceed their stream's maximum count.
package fsm

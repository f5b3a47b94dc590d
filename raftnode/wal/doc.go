// Package wal keeps the Raft logs and votes of all groups of a node in one place, so that they
// share fsyncs.
//
// A node opens one [Log] and takes a [Store] from it for each [GroupID]. A Store is
// hashicorp/raft's LogStore and StableStore. One writer at a time takes all waiting writes, makes
// them durable in one commit, and answers their callers. The next batch accumulates in the
// meantime, and a lone caller never waits for others.
//
// [OpenSegments] opens the log. It consists of append-only segments, and a bbolt file for the
// records that outlive their segment. DESIGN.md has the reasons.
//
// The invariant: what was acknowledged is read back as it was written, or as an error. There is
// one exception: after a crash, damage at the very end of the log looks like what the crash left
// (DESIGN.md, Damage).
//
// # Damage
//
// Everything has a CRC32C that covers its group and key, and a header for each group counts what
// must be there. A damaged value, a lost vote and a missing entry each cause an [ErrCorrupt].
// Nothing is repaired or truncated: the caller sets the replica aside and copies it again from its
// peers.
//
// A failed write or fsync makes the whole log fail (see [Config.OnFatal]), because the disk's
// contents are then unknown. So does an unreadable bbolt file, which holds the votes of all groups.
//
// # Gaps
//
// A Store accepts gaps between indexes, and is deliberately not a raft.MonotonicLogStore. With a
// monotonic store, hashicorp/raft v1.8.0 deletes the whole log when a snapshot arrives, including
// acknowledged entries after the snapshot, so an old snapshot that arrives late would lose them.
// With other stores it deletes at most up to the snapshot. Package raftnode then discards entries
// that conflict with the snapshot.
package wal

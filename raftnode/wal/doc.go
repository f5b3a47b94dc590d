// Package wal keeps the Raft logs and votes of all groups of a node in one place, so that they
// share fsyncs.
//
// A node opens one [Log] and takes a [Store] from it for each [GroupID]. A Store is
// hashicorp/raft's LogStore and StableStore. One writer at a time takes all that waits, makes it
// durable in one commit, and answers all callers. The next commit gathers meanwhile, and a lone
// caller waits for no other.
//
// [OpenSegments] opens it: append-only segments, and a bbolt file for the records that outlive
// their segment. DESIGN.md has the reasons.
//
// The invariant: what was acknowledged is read back as it was written, or as an error. There is
// one exception: after a crash, damage at the very end of the log looks like what the crash left
// (DESIGN.md, Damage).
//
// # Damage
//
// Everything has a CRC32C that covers its group and key, and a header for each group counts what
// must be there. A damaged value, a lost vote and a missing entry are each an [ErrCorrupt].
// Nothing is repaired or cut off: the caller sets the replica aside and copies it anew from its
// peers.
//
// A write or fsync that fails ends the log (see [Config.OnFatal]), because nothing can tell what
// the disk holds. So does a bbolt file that cannot be read: it has the votes of all groups.
//
// # Gaps
//
// A Store accepts gaps between indexes, and is no raft.MonotonicLogStore. For those,
// hashicorp/raft v1.8.0 deletes the whole log when a snapshot arrives, also acknowledged entries
// after the snapshot. An old snapshot that arrives late would lose them. For other stores it
// deletes up to the snapshot at most. Package raftnode then discards what contradicts the
// snapshot.
package wal

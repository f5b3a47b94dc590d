// Package heads knows how far each store of the cluster is, without opening one. A [Table] has a
// [Row] for each store, and a [Gatherer] fills it with the rows of the other nodes.
//
// A reader of many stores keeps a checkpoint for each, and reads those whose head is beyond it.
// States are compared, and no log of changes is kept. So nothing here is durable, no append waits
// for it, and a reader may be away for any time.
//
// A node reports only its own replicas, and its last report replaces the earlier ones. A table
// shows the furthest report, so no node leads. There is no gap, because an acknowledged event is on
// a majority of replicas. One that has applied it reports it. One that starts has a note of its
// sleep, or is opened and applies its log.
//
// So a row can go back, as a store does whose machines were restored from snapshots, and it follows
// what changes without an entry, such as the size. A report ends with its node's process.
//
// While no client asks, an open replica only marks its row as outdated, and nodes exchange nothing.
//
// Rejected: passing rows on, and keeping the maximum. A row of a lost history would stay for as
// long as any node remembered it.
//
// Rejected: a durable store of changes. Written before an append, it ties all stores to one Raft
// group. Written after it, it has a gap at each crash.
package heads

// Package heads tracks the head of every store in the cluster without opening any store. A [Table]
// has a [Row] for each store, and a [Gatherer] fills it with the rows of the other nodes.
//
// A reader of many stores keeps a checkpoint for each, and reads those whose head is beyond it.
// States are compared, and no log of changes is kept. So nothing here is durable, no append waits
// for it, and a reader may be away for any time.
//
// A node reports only its own replicas, and its last report replaces the earlier ones. A table
// shows the most advanced report, so no leader is needed. No event is missed, because an
// acknowledged event is on a majority of replicas. A replica that has applied the event reports it.
// A replica on a node that starts either has a sleep record, or is opened and applies its log.
//
// So a row can move backward, as a store does when its machines are restored from snapshots. A row
// also follows values that change without an entry, such as the size. A report is valid only as
// long as the process that sent it.
//
// While no client asks, an open replica only marks its row as outdated, and nodes exchange nothing.
//
// Rejected: passing rows on, and keeping the maximum. A row of a lost history would stay for as
// long as any node remembered it.
//
// Rejected: a durable store of changes. Written before an append, it ties all stores to one Raft
// group. Written after it, it has a gap at each crash.
package heads

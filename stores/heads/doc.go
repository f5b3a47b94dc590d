// Package heads knows how far each store of the cluster is, without opening one. A [Table] has a
// [Row] for each store, and a [Gatherer] raises it with the tables of the other nodes.
//
// A reader of many stores keeps a checkpoint for each, and reads those whose head is beyond it.
// States are compared, and no log of changes is kept. So nothing here is durable, no append waits
// for it, and a reader may be away for any time.
//
// Tables merge by maximum: order and duplicates do not matter, and no node leads. There is no gap,
// because an acknowledged event is on a majority of replicas. One that has applied it has raised
// its table. One that starts has a note of its sleep, or is opened and applies its log.
//
// While no client asks, an open replica only marks its row as outdated, and nodes exchange nothing.
//
// Rejected: a durable store of changes. Written before an append, it ties all stores to one Raft
// group. Written after it, it has a gap at each crash.
package heads

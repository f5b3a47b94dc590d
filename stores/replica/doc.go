// Package replica is one open replica of an event store: a Raft group (raftnode) over a state
// machine (stores/fsm).
//
// A [Replica] appends (append.go, batcher.go), reads (read.go), publishes committed events
// (feed.go), frees space (maintenance.go) and checks itself for damage (verify.go, compare.go). It
// knows nothing of the node's other stores, except what they share in a [Host], and nothing of the
// code that opens and closes it. DESIGN.md has the reasons.
//
// The invariant: a replica accepts appends only while it leads and knows all acknowledged ones. A
// linearizable read sees every append that was acknowledged before it began, at any node.
package replica

// Package cluster knows which nodes there are, and which of them leads what.
//
// Formation (formation.go) happens once in a cluster's life. Nodes with empty disks that were
// configured to expect one another agree on the list of first members. The node with the lowest
// name coordinates. From then on a node knows its cluster from its own disk.
//
// A [Directory] keeps what nodes report about themselves in periodic messages called hellos: the
// current address of each node, and whether it is up.
//
// The package reaches other nodes through interfaces that natsbus implements.
//
// The invariant: the same empty disks never form two clusters. Formation decides who is a member,
// but not who may write: Raft decides that for each store.
package cluster

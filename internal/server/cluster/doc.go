// Package cluster knows which nodes there are, and which of them leads what.
//
// Formation (formation.go) happens once in a cluster's life. Nodes with empty disks that were told
// to expect one another agree on the list of first members. The node with the lowest name
// coordinates. From then on a node knows its cluster from its own disk.
//
// A [Directory] keeps what nodes say of themselves in their greetings: where each one is now, and
// whether it is up.
//
// The package reaches other nodes through interfaces that natsbus implements.
//
// The invariant: the same empty disks never form two clusters. Formation decides who is a member,
// and nothing about who may write: that is Raft's, for each store.
package cluster

// Package raftnode is a multi-Raft engine: thousands of hashicorp/raft groups on one machine that
// share a log and a listener.
//
// A [Node] owns what groups share: the identity of this disk, the log (raftnode/wal) and the
// transport (raftnode/transport). A [Group] is one Raft group, and replicates one [Machine]. Its
// [Leadership] changes in a strict order: follower, elected, serving, follower. The group's owner,
// which is the code that opened it, is notified of every change.
//
// Nothing here knows of events, stores or NATS, so the package can be used in other projects.
// DESIGN.md has the reasons.
//
// The invariant: a group serves only after an entry of its own term has been applied here. Before
// that, the state may lack what earlier leaders acknowledged (Raft, Ongaro 2014, §6.4).
package raftnode

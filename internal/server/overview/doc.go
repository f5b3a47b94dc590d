// Package overview keeps the leadership table, which lists the leader of each store and is the same
// on every node. From the table it derives what is wrong, and how to spread leaderships and
// replicas over the nodes.
//
//	every node          reports what it leads, and its state (Report)
//	config's leader     merges that into the table, numbers each change, raises alerts and moves
//	                    leaderships (watch.go, merge.go)
//	every other node    has a copy of the table, some milliseconds old (service.go)
//
// The node that leads the config store is the watcher. It starts from its copy of the table and
// from the newest alerts that any node has, so nothing is lost or published twice when another node
// takes over.
//
// The table has the stores that are awake, and the last few that have fallen asleep. Any other
// store sleeps, and is listed from its record (list.go). A store enters the table when it is
// created, has a leader, or a node is waiting for its leader. It leaves when one of its replicas
// reports that it sleeps.
//
// A sleeping store has a home, which replies name as its leader. Every node works it out by one
// rule (home.go) from the record, the nodes' states and a short list of assignments (homes.go).
//
// Whether a store could wake is counted in one place (roll.go), from the replicas that exist. Every
// node asks the others which of their replicas differ from the records (holdings.go), and keeps the
// list of stores that lack replicas (census.go). That needs no leader, and opens no store.
//
// The watcher also moves replicas (mover.go). configsvc plans where to; this package knows when,
// from the nodes' reports and holdings.
//
// While the config store has no leader, there is no watcher. Each node then reports what it knows
// itself (alone.go).
//
// Problems are detected in one place, the pure function [Situation.Problems]. Replies, the command
// line, the dashboard, the log, metrics and alerts all use its result: a problem that persists is
// an alert (alerts.go), and summary.go groups problems for display.
//
// The invariant: the table lists a node as a store's leader when the node claims that itself, is
// up, and no other node claims a later term.
package overview

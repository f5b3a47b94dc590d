// Package overview has the cluster's one view of who leads what, the same at every node, and what
// follows from it: what is wrong, and leaderships and replicas that are spread over the nodes.
//
//	every node          says what it leads, and how it is (Report)
//	config's leader     merges that into the view, numbers each change, raises alerts and moves
//	                    leaderships (watch.go, merge.go)
//	every other node    has a copy of the view, some milliseconds old (service.go)
//
// The node that leads the store config is the one that watches. It begins with its copy of the view
// and with the newest alerts that any node has, so nothing is lost or published twice when another
// node takes over.
//
// The view has the stores that are awake, and the last few that have fallen asleep. Any other store
// sleeps, and is listed from its record (list.go). A store comes into the view when it is made, is
// led, or a node waits for its leader. It leaves when one of its replicas says that it sleeps.
//
// A sleeping store has a home, which answers name as its leader. Every node works it out by one
// rule (home.go) from the record, the nodes' states and a short list of assignments (homes.go).
//
// Whether a store could wake is counted in one place (roll.go), from the replicas that exist. Every
// node asks the others which of their replicas differ from the records (holdings.go), and keeps the
// list of stores that lack replicas (census.go). That needs no leader, and opens no store.
//
// The node that watches also moves replicas (mover.go). configsvc plans where to; this package
// knows when, from the nodes' reports and holdings.
//
// While config has no leader, no node watches. Then each one says what it knows itself (alone.go).
//
// What is wrong is found out in one place, the pure function [Situation.Problems]. Answers, command
// line, page, log, metrics and alerts speak from it: a problem that lasts is an alert (alerts.go),
// and tell.go puts problems together for people.
//
// The invariant: a node leads a store when it says so itself, is up, and no other one says so of a
// later term.
package overview

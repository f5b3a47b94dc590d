// Package route carries a store's writes to its leader. It does not interpret verbs.
//
// A [Router] has a [Route] for each store that is awake here, or that this node has to help with.
//
//	any client         ─► write subscription ─► lane ─┐
//	this node's client ─► copy, or diverted  ─► lane ─┼─► queue ─► the local leader
//	another node       ─► forwarded          ─► lane ─┘      └───► forwarded to the leader
//
//	router.go         creates, finds and forgets routes
//	state.go          the states of a route, and the pure function that chooses its next step
//	route.go          carries those steps out
//	subscription.go   only a leader subscribes, and the former leader until it is relieved
//	gate.go           where the writes of this node's clients to one store go
//	divert.go         receives copies and diverted writes; diverts those of all stores at once
//	links.go          detects when a copy cannot be taken, since a node has come or gone
//	sleep.go          the first subscription comes, the last one goes; wakes a store
//	lane.go           holds requests that must not overtake others
//	queue.go          a write waits here while no leader is known
//	write.go          what a write is, and how it is forwarded
//	handover.go       moves the subscription to a new leader, and opens gates
//	late.go           keeps the order of a write that was diverted just before its gate opened
//	owner.go          finds the node that has the subscription
//	stop.go           what a node needs to stop without a loss
//	reach.go          notices lost routes, nodes that hang, and a lost majority
//
// Every write is replied to once, and the writes of one connection reach the leader in the order in
// which they were sent. DESIGN.md has the argument, and its limits.
package route

// Package hub serves the clients of another NATS system, the hub, of which the node is a leaf.
//
//	hub's client ── hub ══ account QUORATE_HUB_1_n1 ── leaf ── account LEAF_shop ─► as any user
//
// Only a leaf is in the account that the hub reaches. It forwards requests (leaf.go), and publishes
// what the hub's clients may receive (events.go).
//
// A hub's clients have the rights of one user. What they publish is a request or nothing, so no
// client of the cluster or of another hub mistakes it for an event.
package hub

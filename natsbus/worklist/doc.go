// Package worklist finds the stores of a pattern in which a subscription has work, and fetches from
// them in turn.
//
// A [List] is a cache over the node's table of heads. It is built once and then follows the table's
// changes, so a fetch costs what has work, not what exists. It holds nothing that a client relies
// on: each store's leader knows which events are in flight, so the next fetch may go to any node.
//
// A fetch starts visits to stores, and ends once it has events and its visits are back. It stops
// waiting for a visit that is slow, or that retries a store. Events that arrive after the fetch has
// ended are released. Only a store that is being visited has a goroutine.
//
// Rejected: keeping late events for the next fetch. Behind a round-robin proxy, later events of the
// same store would overtake them.
package worklist

// Package peer lets one node ask another, in a NATS account that clients cannot enter.
//
// Every question goes through [Peers.Send]. [Peers.Ask] waits for the answer, [Peers.Confirm] for a
// yes, and [Peers.ConfirmBatched] shares a message with other callers. [Each] asks several nodes.
//
// Questions to a node are sent in the order of the calls, and each ends exactly once: with its
// answer, when it times out, or as soon as the node is gone.
package peer

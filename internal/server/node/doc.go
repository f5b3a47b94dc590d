// Package node puts a Quorate node together. It starts the parts in the order in which they need
// one another, and stops them in reverse:
//
//	data directory → Raft listener and log → NATS server and routes → formation → store config
//	→ configuration service → all other stores → requests
//
// The invariant: requests are answered last, by a node that knows which stores there are.
package node

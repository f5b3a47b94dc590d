// Package configsvc knows which stores exist.
//
// It has no state machine of its own. The record of a store is a stream in the ordinary event
// store named config, and a change is an append with an expected version. A [Service] on every
// node follows that store:
//
//	put orders ──► Service.Write, at config's leader ──append──► store config, stream "orders"
//	                                                              │ committed, on every node
//	               Service: all records as they are now  ◄────────┘
//	                  └─► stores.Manager.Reconcile: open, close, set aside
//
// Where replicas go is decided in two places. placement.go gives a store the nodes that it must
// have: at its creation, and when its options or the roster demand others. The driver writes that
// at once. spread.go plans the moves that are only an improvement, and the [Placer]'s caller
// paces them.
//
// Rejected: moves by load or by bytes, which need measurements, damping and a memory; leaderships
// follow load at less cost. Also copying a dead node's replicas unasked: a reboot would set off
// 100,000 copies.
//
// What a node accepts to write later waits in its [Outbox].
//
// A store is opened only from its record, with the id, incarnation and members recorded there.
package configsvc

// Package natsbus is the NATS side of a node. This package knows what requests mean and which node
// carries them out. Its subpackages do not depend on it:
//
//	server     the embedded NATS server, and who may connect
//	peer       one node asks another
//	route      routes a store's writes to its leader
//	form       the formats of an append
//	hub        clients of another NATS system
//	farewell   ends clients' connections without a loss, as when the node stops
//
// [Bus] starts and stops them. A request goes through them like this:
//
//	es.orders.write.…    server ─► route ─► write.go ─► form ─► route's queue ─► stores.Store
//	es.orders.read.…     server ─► service.go ─► read.go, at the client's own node
//	es.config.write.…    as a write, to configwrite.go or userwrite.go
//	es.cluster.write.…   server ─► service.go ─► clusterwrite.go, at any node
//	es.nosuch.write.…    server ─► service.go ─► unclaimed.go, at any node
//
// verbs.go has a row for each verb: its handler, and how it is counted, audited and forwarded.
//
// Every request is admitted and replied to once (request.go), and replies are only sent to an
// inbox.
package natsbus

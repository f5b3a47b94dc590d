// Package quorate is the front page of an event-store cluster that speaks NATS. It has no code.
//
// README.md says how to run it, subjects.md what it answers, and ARCHITECTURE.md which files an
// append, a read, a fetch and a failover go through. The packages:
//
//	api          what server and clients share: requests, replies, errors, subjects
//	natsbus      the NATS side of a node: server, requests, answers, live events
//	stores       the event stores of a node
//	stores/fsm   the replicated state machine of a store
//	raftnode     the multi-Raft engine, with its log (wal) and transport
//	configsvc    which stores exist
//	cluster      which nodes exist
//	client       the Go client
//	dashboard    web page, health checks, metrics
//	console      web pages that look into stores
//	cmd/quorate  the program: server and command line
//
// Tests here hold the whole together: imports_test.go says which package may import which,
// subjects_test.go compares subjects.md with the code, documents_test.go finds names and links
// that lead nowhere, and promises_test.go wants a test in CI for every promise.
package quorate

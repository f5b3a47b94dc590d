// Package quorate is the front page of an event-store cluster that speaks NATS. It has no code.
//
// README.md says how to run it, subjects.md what it answers, and ARCHITECTURE.md which files an
// append, a read, a fetch and a failover go through. The packages:
//
//	api              what server and clients share: requests, replies, errors, subjects
//	client           the Go client
//	quoratetest      nodes in the process of a user's test
//	cmd/quorate      the program's main function
//	natsbus          the NATS side of a node: server, requests, answers, live events
//	configsvc        which stores exist
//	stores           the event stores of a node
//	raftnode         the multi-Raft engine, with its log (wal) and transport
//	internal/cli     the commands
//	internal/sink    SQL views and feeds
//	internal/backups backup files and folders
//	internal/server  the top of a node: start order, members, overview, web pages, recovery
//	internal/base    what the server's packages rest on: files, waits, budgets, TLS
//	internal/test    test tools, end-to-end tests, and tests of the repository
//
// Only the first three are for other programs to import.
package quorate

// Package server is the NATS server inside a node, and decides who may connect. It knows no store.
//
//	server.go, secure.go, leafconfig.go   options, listeners, TLS, the hub's address
//	login.go, signedjwt.go                who may connect, and as which user
//	asker.go                              which user has sent a request, and may that user ask it
//	accounts.go, rights.go, inbox.go      where a connection may listen, and where replies may go
//	conn.go, pending.go                   the node's own connections
//	mapping.go                            diverts requests of this server's clients to this node
//	clients.go                            lists the connections of clients
//	disconnect.go, sockets_unix.go        ends them
//
// A connection receives only what its user may receive, and cannot publish as the cluster.
package server

// Package httpapi translates HTTP requests into the equivalent NATS requests. The path is the
// subject and the body is the payload, so subjects.md is the only contract.
//
// Each user has one NATS connection inside the process (links.go), and is a client like any other
// there. Roles, limits and the audit therefore need no code here. All tokens of a signer share its
// user's connection, so a tenant costs nothing. What narrows such a token to its store (caller.go)
// or to some streams (streamtoken.go) is the one check of rights that this package makes itself.
//
// Whatever a request holds counts against a budget, of which each user and store has a share
// (budgets.go). A request that waits at a node keeps its share until the node has answered, and the
// node is told when the client leaves (wait.go). The leader holds the events of a fetch until the
// API has sent them, even with ack: none. A connection without a request counts against no share,
// so it is closed when another needs room (connections.go).
//
// No request is ever repeated: only the client knows whether that is safe.
//
// A stream (stream.go) reads page after page. Every page names the incarnation and the position
// that it continues, so a client resumes at any node. An idle stream is one small goroutine: its
// connection is taken over from net/http, and the node's table of heads signals when to read again
// (news.go).
//
// Rejected: a read with wait_ms for each stream, as in package client. That takes 53 KB for a
// stream, and each append to its store would wake it.
//
// Rejected: a limit on each share's reads at a time, to keep the shared connection free. It makes
// thousands of followers wait in turn for the leader.
//
// Rejected: REST resources, gRPC and the Durable Streams protocol, since each is a second contract.
// Rejected: an auth callout, which is a service that must be up for each login.
package httpapi

// Package httpapi translates HTTP requests into the NATS requests that they are. The path is the
// subject and the body is the payload, so subjects.md is the only contract.
//
// Each user has one NATS connection inside the process (links.go), and is a client like any other
// there. Roles, limits and the audit therefore need no code here. All tokens of a signer share its
// user's connection, so a tenant costs nothing. What narrows such a token to its store is the one
// check of rights that this package makes itself (caller.go).
//
// No request is ever repeated: only the client knows whether that is safe.
//
// A follower (stream.go) reads page after page. Every page names the incarnation and the position
// that it continues, so a stream resumes at any node. Its connection is taken over from net/http,
// whose buffers would be most of what an idle follower costs. The followers of package client are
// not used, since they read three pages ahead, which no budget of the node would bound.
//
// Rejected: REST resources, gRPC and the Durable Streams protocol, since each is a second contract.
// Rejected: an auth callout, which is a service that must be up for each login.
package httpapi

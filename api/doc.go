// Package api defines the types that the server, the Go client and the command line share: events
// ([Event], [NewEvent]), requests and replies, errors ([Error]) and subjects ([Subjects]).
//
// It imports only the standard library, so a program that uses it links none of the server's code.
//
// The invariant: everything here is a promise to users. A JSON name, an error code or a subject
// never changes its meaning.
package api

// ServiceName is the name of the NATS micro service, of which every node runs one instance.
const ServiceName = "quorate"

// Version is the semantic version of the release that this source belongs to.
const Version = "0.5.0"

// Package api is what the server, the Go client and the command line share: events ([Event],
// [NewEvent]), requests and replies, errors ([Error]) and subjects ([Subjects]).
//
// It imports the standard library only, so a program that uses it takes in nothing of the server.
//
// The invariant: what stands here is a promise to users. A JSON name, an error code or a subject
// never gets another meaning.
package api

// ServiceName is the NATS micro service every node runs one instance of.
const ServiceName = "quorate"

// Version is the release this source belongs to, as semantic versioning writes it.
const Version = "0.5.0-dev"

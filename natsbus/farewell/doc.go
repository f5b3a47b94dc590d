// Package farewell ends clients' connections without losing a request or a reply: all connections
// when the node stops (farewell.go), and those of a user whose rights have grown (renew.go).
//
// NATS loses what is on the wire when a server closes a connection. Lame duck mode warns clients,
// but client libraries keep sending until the end. So a node that stops makes the wire quiet first:
//
//  1. It accepts no more clients.
//  2. It diverts its clients' writes to itself. It holds them until the other nodes have replied to
//     the writes that went to them directly.
//  3. It carries requests out, and holds the replies. Clients that wait for replies fall silent.
//  4. It closes the connections. Clients connect to other nodes, and subscribe to their inboxes.
//  5. It releases each reply when its inbox has a subscriber again (paths.go for those of users).
//
// Only what a client's library has not yet sent when the connection ends can be lost.
package farewell

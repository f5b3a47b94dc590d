// Package form decodes the formats of an append: our JSON, several appends in one request,
// CloudEvents, JetStream's headers and trace headers. It also encodes errors and live events.
//
// Every format yields the same [replica.Append], which survives forwarding unchanged. The package
// sends nothing, and has no state.
package form

// Package form reads the forms of an append: our JSON, several appends in one request, CloudEvents,
// JetStream's headers, trace headers. It also writes the forms of an error and of a live event.
//
// The promise: every form yields the same [replica.Append], which survives forwarding unchanged.
// The package sends nothing, and has no state.
package form

// Package sqlview keeps tables of PostgreSQL in step with a store, as a [File] of SQL says. It is
// quorate view. A [Job] runs or rebuilds one view.
//
// The invariant: the transaction that runs an event's statements also moves the view's row in
// quorate.views over that event, and only from where the process believes it to be. So each event
// counts once, whichever process dies. The locks of lock.go only decide who works.
//
// The row "event" is a view over a setting of the transaction (schema.sql). Statements are thus
// sent as they were written, functions and triggers see the event too, and events are never part of
// a statement's text. A WITH clause before each statement would not reach into functions, and a
// table would be written for each event.
//
// Whatever a file creates is first made in a schema of its own, and then moved. So PostgreSQL's
// catalog tells what belongs to a view, and no SQL has to be understood here.
package sqlview

// Package sqlview keeps tables of PostgreSQL in step with a store, or with the stores of a pattern,
// as a [File] of SQL says. It is quorate view. A [Job] runs or rebuilds one view.
//
// The invariant: the transaction that runs an event's statements also moves the view's row in
// quorate.views over that event, and only from where the process believes it to be. So each event
// counts once, whichever process dies. The lease of lease.go only decides who works.
//
// A reader brings the events: oneStore with a client.View, or manyStores with a client.Views. A
// pattern has one row in quorate.views, for its lease and its file, and one in quorate.positions
// for each store. Each commit checks the first and moves the second, and touches no other store's
// row. What the database refuses of an event holds up only its store (stuck.go). Any other error
// ends the session, and the next one loads all checkpoints again. A rebuild compares its
// checkpoints with those in use before it replaces the tables (manyrebuild.go).
//
// The row also names the cluster whose events the tables have, so that the deletion of a store in
// another one drops nothing (cluster.go).
//
// Nothing lives in the database's session (database.go). Settings, locks and prepared statements
// end with their transaction, so a restart and a pool change no row. A watchdog looks into every
// transaction that takes long.
//
// The row "event" is a view over a setting of the transaction (schema.sql). Statements are thus
// sent as they were written, functions and triggers see the event too, and events are never part of
// a statement's text. A WITH clause before each statement would not reach into functions, and a
// table would be written for each event.
//
// Whatever a file creates is first made in a schema of its own, the workshop, and then moved. So
// PostgreSQL's catalog tells what belongs to a view and what a statement has done (audit.go), and
// no SQL has to be understood here.
//
// What others have attached to a view's tables is what the catalog lists for them, less what their
// own file makes (attachments.go). To learn that, a rebuild runs the old file in a transaction that
// it undoes: a list that was kept at the build would not exist for a view of 0.3.0. If the file's
// tables are unchanged, they stay and get the new rows (refill.go). Otherwise the attachments are
// made again for the new tables. Refilling always would pause the view for as long as all rows take
// to copy, and leave each table twice its size until it is vacuumed.
package sqlview

// Package sqlview implements quorate view. It keeps PostgreSQL tables in step with a store, or with
// the stores of a pattern, as defined by a [File] of SQL. A [Job] runs or rebuilds one view.
//
// The invariant: the transaction that runs an event's statements also advances the view's row in
// quorate.views past that event, and only if the row is where the process expects it. So each event
// counts exactly once, whichever process dies. The lease (lease.go) only decides which process does
// the work.
//
// A reader supplies the events: oneStore with a client.View, or manyStores with a client.Views. A
// pattern has one row in quorate.views, for its lease and its file, and one row in
// quorate.positions for each store. Each commit checks the former and advances the latter, and
// touches no other store's row. An event that the database refuses holds up only its own store
// (stuck.go). Any other error ends the session, and the next session reloads all checkpoints. A
// rebuild compares its checkpoints with those in use before it replaces the tables
// (manyrebuild.go).
//
// The row in quorate.views also names the cluster that the events came from, so that deleting a
// store in another cluster drops nothing (cluster.go).
//
// No state is kept in the database session (database.go). Settings, locks and prepared statements
// end with their transaction, so neither a restart nor a connection pool affects any row. A
// watchdog investigates every slow transaction.
//
// The row "event" is a view over a setting of the transaction (schema.sql). Statements are thus
// sent as they were written, functions and triggers see the event too, and events are never part of
// a statement's text. A WITH clause before each statement would not reach into functions, and a
// table would be written for each event.
//
// Everything that a file creates is first created in a separate staging schema, and then moved.
// PostgreSQL's catalog thus shows what belongs to a view and what a statement has done (audit.go),
// and this package does not have to understand SQL. Only the warnings about statements that reach
// other stores go by the file's words (tenants.go).
//
// The objects that others have attached to a view's tables are those that the catalog lists for the
// tables, minus those that the view's own file creates (attachments.go). To find the latter, a
// rebuild runs the old file in a transaction that it rolls back. A list saved at build time would
// not exist for a view built by 0.3.0. If the file's tables are unchanged, they are kept and get
// the new rows (refill.go). Otherwise the attachments are recreated for the new tables. Always
// refilling would pause the view while all rows are copied, and would leave each table at twice its
// size until it is vacuumed.
package sqlview

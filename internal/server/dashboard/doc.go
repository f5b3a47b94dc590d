// Package dashboard is the HTTP side of a node: a web page for people, /healthz and /readyz for
// supervisors, /metrics for Prometheus.
//
// [Source] is what it reads of the node. leaderships.go follows the leadership table, package
// overview finds the problems, columns.go assigns stores to their nodes, and screen.go renders the
// result once for all open pages. events.go sends the pages the parts that have changed, and
// page.js puts these in place. So only the server renders, and text is escaped in one place.
//
// The invariant: it only reads. No request to it changes a store, the cluster or the node.
package dashboard

// Package dashboard is the HTTP side of a node: a web page for people, /healthz and /readyz for
// supervisors, /metrics for Prometheus.
//
// [Source] is what it reads of the node. leaderships.go follows who leads what, package overview
// says what is wrong, columns.go puts stores to their nodes, and screen.go renders that, once for
// all pages that are open. events.go sends them the parts that have changed, and page.js puts these
// in place: there is one renderer, that of the server, and so one place where text is escaped.
//
// The invariant: it only reads. No request to it changes a store, the cluster or the node.
package dashboard

// Package activity remembers how busy a node and its busiest stores were in the last hour.
//
// A [Ring] counts requests in steps of 15 seconds. [Merge] combines the reports of several nodes.
//
// The invariant: an unused store costs nothing, and a finished step has at most 100 stores.
package activity

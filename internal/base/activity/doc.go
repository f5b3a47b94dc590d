// Package activity remembers how busy a node and its busiest stores were in the last hour.
//
// A [Ring] counts requests in steps of 15 seconds. [Merge] puts the reports of several nodes
// together.
//
// The invariant: a store that is not used costs nothing, and a step that is over has 100 stores at
// most.
package activity

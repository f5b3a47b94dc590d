// Package stores decides which replicas a node has, and opens and closes them.
//
// The [Manager] follows the configuration. A [Store] is an open replica (stores/replica) with its
// subscriptions (stores/delivery). DESIGN.md has the reasons.
//
// The invariant: a store is closed on this node before another one of its name opens, and its files
// are moved aside, never deleted.
package stores

// Package feed brings a store's events to other systems: into a stream of [JetStream], exactly once
// and in order, or to a [Webhook], at least once.
//
// In JetStream, the event at position p has the sequence p, and is published on the condition that
// the stream ends at p-1. A stream knows its last sequence also when it has no messages left, so
// that is the checkpoint. All processes have the same event for a sequence, so they need no lock,
// and one that wakes late does no harm. Two things would disturb the count:
//
//   - An event is deleted before it is fed. A filler takes its sequence, and is purged. To leave it
//     out, processes would have to agree on what was deleted when.
//   - Another program publishes to the stream. Its messages are counted in the stream's metadata,
//     and later sequences are ahead of positions by so many.
//
// The stream's metadata also notes up to which erasure its messages are purged, so that neither a
// restart nor a process that stands by repeats that work.
//
// Nats-Msg-Id is of no use here, since JetStream forgets ids after some minutes.
//
// # A pattern of stores
//
// A sequence cannot be the position of several stores, so [JetStream.RunPattern] publishes at least
// once, with Nats-Msg-Id. It reads with a client.Views, and each store keeps its checkpoint as the
// entry of a view (checkpoints.go). A subscription would not do: after a crash it delivers new
// events before those that were in flight. Erased stores are followed apart from the checkpoints,
// since the stream still has the messages of a store that was deleted long ago (patternerase.go).
//
// Webhooks have two loops over the same subscription, request and retry rules. That of one store
// (webhookstore.go) pauses as a whole. That of a pattern
// (webhookpattern.go) consumes a client.Subscriptions. It continues to take messages while a store
// is slow, which max_in_flight makes safe, and lanes.go shares the requests among the stores.
package feed

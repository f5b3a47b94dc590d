// Package feed delivers a store's events to other systems: to a [JetStream] stream, exactly once
// and in order, or to a [Webhook], at least once.
//
// In JetStream, the event at position p has the sequence p, and is published on the condition that
// the stream ends at p-1. A stream knows its last sequence even if it has no messages left, so that
// sequence is the checkpoint. All processes publish the same event for a given sequence, so they
// need no lock, and a process that wakes up late does no harm. Two things could break the
// numbering:
//
//   - An event is deleted before it is fed. An empty message, the placeholder, takes its sequence
//     and is then purged. To skip the sequence, processes would have to agree on what was deleted
//     when.
//   - Another program publishes to the stream. Its messages are counted in the stream's metadata,
//     and later sequences are ahead of positions by that count.
//
// The stream's metadata also records up to which erasure its messages have been purged, so that
// neither a restarted process nor a standby repeats that work.
//
// Nats-Msg-Id is of no use here, since JetStream forgets ids after some minutes.
//
// # A pattern of stores
//
// One sequence cannot match the positions of several stores, so [JetStream.RunPattern] publishes at
// least once, with Nats-Msg-Id. It is the client.Remote of a client.Views. A subscription would not
// work, because after a crash it delivers new events before those that were in flight.
//
// Webhooks have two delivery loops, which share the rules for subscriptions, requests and retries.
// The loop for one store (webhookstore.go) pauses as a whole. The loop for a pattern
// (webhookpattern.go) consumes a client.Subscriptions. It keeps taking messages while a store is
// slow, which max_in_flight makes safe, and lanes.go divides the requests among the stores.
package feed

// Package client is the Go client of a Quorate cluster, a thin layer over a NATS connection.
// Everything that it does can also be done with plain NATS requests; see subjects.md.
//
//	nc, _ := nats.Connect("nats://127.0.0.1:4222", nats.MaxReconnects(-1))
//	orders := client.New(nc).Store("orders")
//	event := client.Event("OrderPlaced", order)
//	res, err := orders.Append(ctx, "order-42", []api.NewEvent{event}, client.NoStream)
//	for event, err := range orders.ReadStream(ctx, "order-42", client.ReadOptions{}) { … }
//
// A [Client] creates and lists stores. A [Store] appends, reads, follows and saves snapshots. A
// [Subscription] shares events among several programs and remembers which are done. Three helpers
// build on them: [Aggregates] for a state that is built from one stream, [Decide] for decisions
// that depend on events of any stream, and [View] for read models. [Across] is a handle on all
// stores of a pattern, for [Subscriptions] and [Views].
//
// A call retries until it has a definite answer or its context is done, through leader changes,
// node failures and lost connections. So always pass a context with a deadline, or one that you
// cancel.
//
// Concurrent appends to one store are batched into shared requests automatically. So one Client per
// program is enough, and is better than several.
//
// Errors from the cluster are *api.Error, and match with errors.Is, as in errors.Is(err,
// api.ErrWrongVersion). [ErrOutcomeUnknown] means that a write may or may not have happened.
//
// The invariant: an append has its event ids from the first attempt on, so another attempt cannot
// write it twice.
package client

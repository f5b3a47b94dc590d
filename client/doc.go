// Package client is the Go client of a Quorate cluster, a thin layer over a NATS connection. All
// that it does can be done with plain NATS requests too, see subjects.md.
//
//	nc, _ := nats.Connect("nats://127.0.0.1:4222", nats.MaxReconnects(-1))
//	orders := client.New(nc).Store("orders")
//	event := client.Event("OrderPlaced", order)
//	res, err := orders.Append(ctx, "order-42", []api.NewEvent{event}, client.NoStream)
//	for event, err := range orders.ReadStream(ctx, "order-42", client.ReadOptions{}) { … }
//
// A [Client] creates and lists stores. A [Store] appends, reads, follows and keeps snapshots. A
// [Subscription] shares events among several programs and remembers which are done. Three helpers
// build on them: [Aggregates] for a state that is made of one stream, [Decide] for decisions
// that depend on events of any stream, and [View] for read models. [Across] is a handle on all
// stores of a pattern, for [Subscriptions] and [Views].
//
// A call tries again until it has a definite answer or its context is done: through changes of
// leader, nodes that die, and lost connections. So give it a context that ends.
//
// Appends of many goroutines to one store share requests when there are several under way, which
// needs no setting. So one Client for a program is enough, and better than several.
//
// Errors of the cluster are *api.Error, and match with errors.Is, as in errors.Is(err,
// api.ErrWrongVersion). [ErrOutcomeUnknown] means that a write may or may not have happened.
//
// The invariant: an append has its event ids from the first attempt on, so another attempt cannot
// write it twice.
package client

package client

import (
	"context"

	"github.com/quorate/quorate/api"
)

// Special values for an expected version.
const (
	NoStream = api.ExpectNoStream // the stream must not exist
	Any      = api.ExpectAny      // no expectation
	Exists   = api.ExpectExists   // the stream must exist
)

// Store is a handle on one event store. It may be used concurrently.
type Store struct {
	client *Client
	name   string
}

// Name returns the store's name.
func (s *Store) Name() string { return s.name }

// Append appends the events to the stream, all or none, if the stream's last version is the expected one and
// all conditions hold. Events without an id are given one in the caller's slice. The append is retried until
// ctx is done, and the ids ensure that it is never written twice. The caller may safely retry with the same
// slice afterwards.
//
// Match errors with errors.Is: api.ErrWrongVersion (the stream is at another version), api.ErrCondition (the
// *api.Error lists all failed conditions), ErrOutcomeUnknown (no reply arrived in time; append the same
// events again to learn the outcome), and the other errors of package api.
func (s *Store) Append(
	ctx context.Context, stream string, events []api.NewEvent, expected int64, conditions ...api.Condition,
) (_ *api.AppendResponse, err error) {
	stamp(events)
	ctx, end := s.client.span(ctx, Operation{Kind: OperationAppend, Store: s.name, Events: len(events)})
	defer func() { end(err) }()
	return call[api.AppendResponse](ctx, s.client, request{
		subject: s.client.subjects.Write(s.name, "append", stream), header: appendHeader(ctx, conditions),
		body: api.AppendRequest{Events: events, ExpectedVersion: &expected, Conditions: conditions},
		with: s.client.gathererOf(s.name, incarnationOf(ctx)), stream: stream,
	})
}

// AppendSeveral appends each event to the stream named in its Stream field, all or none, if all conditions
// hold. Ids, retries and errors are as with Append.
func (s *Store) AppendSeveral(
	ctx context.Context, events []api.NewEvent, conditions ...api.Condition,
) (_ *api.AppendSeveralResponse, err error) {
	stamp(events)
	ctx, end := s.client.span(ctx, Operation{Kind: OperationAppend, Store: s.name, Events: len(events)})
	defer func() { end(err) }()
	return call[api.AppendSeveralResponse](ctx, s.client, request{
		subject: s.client.subjects.Write(s.name, "append", ""), header: appendHeader(ctx, conditions),
		body: api.AppendRequest{Events: events, Conditions: conditions},
		with: s.client.gathererOf(s.name, incarnationOf(ctx)),
	})
}

func stamp(events []api.NewEvent) {
	for i := range events {
		if events[i].ID == "" {
			events[i].ID = api.NewEventID()
		}
	}
}

// StreamAt returns the condition that a stream is at the version: a number, NoStream or Exists. The append
// need not write to that stream. Aggregate.Unchanged also notices that the store has lost events.
func StreamAt(stream string, version int64) api.Condition {
	return api.Condition{Stream: stream, Version: &version}
}

// NothingNew returns the condition that no event after the position matches the query. This is a dynamic
// consistency boundary. Decide uses it.
func NothingNew(query api.Query, after uint64) api.Condition {
	return api.Condition{Query: &query, After: after}
}

// SelectAll returns the query that selects every event.
func SelectAll() api.Query { return api.Query{All: true} }

// Select returns a query for the events that match at least one of the items.
func Select(items ...api.QueryItem) api.Query { return api.Query{Items: items} }

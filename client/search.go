package client

import (
	"context"

	"github.com/quorate/quorate/api"
)

// Event returns the event at a position or with an id. found is false if there is none, or if it was deleted
// from its stream.
func (s *Store) Event(ctx context.Context, r api.EventRequest) (e api.Event, found bool, err error) {
	res, err := s.readPage(ctx,
		request{subject: s.client.subjects.Read(s.name, "event", ""), body: r})
	if err != nil || len(res.Events) == 0 {
		return e, false, err
	}
	return res.Events[0], true, nil
}

// Search returns a page of event summaries. A page may be empty before the end, so continue from its Next.
func (s *Store) Search(ctx context.Context, r api.SearchRequest) (*api.SearchResponse, error) {
	return call[api.SearchResponse](ctx, s.client,
		request{subject: s.client.subjects.Read(s.name, "search", ""), body: r})
}

// Types lists the types of the events that the store has had.
func (s *Store) Types(ctx context.Context, r api.TypesRequest) (*api.TypesResponse, error) {
	return call[api.TypesResponse](ctx, s.client,
		request{subject: s.client.subjects.Read(s.name, "types", ""), body: r})
}

// StreamsPage returns one page of what Streams yields.
func (s *Store) StreamsPage(ctx context.Context, r api.StreamsRequest) (*api.StreamsResponse, error) {
	return call[api.StreamsResponse](ctx, s.client,
		request{subject: s.client.subjects.Read(s.name, "streams", ""), body: r})
}

// StoresPage returns one page of what Stores lists.
func (c *Client) StoresPage(ctx context.Context, r api.ConfigListRequest) (*api.ConfigListResponse, error) {
	return call[api.ConfigListResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "list", ""), body: r})
}

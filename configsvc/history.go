package configsvc

import (
	"context"
	"errors"

	"github.com/quorate/quorate/api"
)

// History reads the changes of one store's record. sees is nil for a user who sees all stores.
func (s *Service) History(
	ctx context.Context, store string, r api.ConfigHistoryRequest, sees func(store string) bool,
) (*api.ConfigHistoryResponse, *api.Error) {
	if err := api.CheckStoreName(store); err != nil {
		return nil, err
	}
	page, err := s.store.Load().ReadStream(ctx, store,
		api.ReadStreamRequest{ReadOptions: r.ReadOptions, From: r.From, Limit: r.Limit, Backward: r.Backward})
	if errors.Is(err, api.ErrStreamNotFound) {
		return nil, api.ErrConfigNotFound.With("there never was a store %q", store)
	}
	if err != nil {
		return nil, err
	}
	changes, err := changesOf(page.Events)
	if err != nil {
		return nil, err
	}
	for i := 0; sees != nil && i < len(changes); i++ {
		if changes[i].More, err = s.countSeen(&changes[i], sees); err != nil {
			return nil, err
		}
	}
	return &api.ConfigHistoryResponse{
		Type: api.TypeConfigHistory, Store: store, Changes: changes,
		Next: page.Next, End: page.End, Applied: page.Applied,
	}, nil
}

// countSeen counts the later changes of c's transaction that concern stores which the user sees.
func (s *Service) countSeen(c *api.ConfigEvent, sees func(store string) bool) (n int, _ *api.Error) {
	for after, last := c.Position, c.Position+uint64(c.More); after < last; {
		page, err := s.store.Load().Page(after, last, c.More, nil)
		if err != nil {
			return 0, api.AsError(err)
		}
		for _, e := range page.Events {
			if sees(e.Stream) {
				n++
			}
		}
		after = max(page.Next, after+1)
	}
	return n, nil
}

// changesOf leaves out changes of the cluster's nodes and users.
func changesOf(events []api.Event) ([]api.ConfigEvent, *api.Error) {
	changes := []api.ConfigEvent{}
	for _, e := range events {
		if !AboutAStore(e.Stream) {
			continue
		}
		c, err := describe(e)
		if err != nil {
			return nil, api.AsError(err)
		}
		changes = append(changes, *c)
	}
	return changes, nil
}

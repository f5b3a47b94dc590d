package configsvc

import (
	"context"
	"errors"

	"github.com/quorate/quorate/api"
)

// History reads the changes of one store's record.
func (s *Service) History(
	ctx context.Context, store string, r api.ConfigHistoryRequest,
) (*api.ConfigHistoryResponse, *api.Error) {
	if err := api.CheckStoreName(store); err != nil {
		return nil, err
	}
	page, err := s.cfg.Store.ReadStream(ctx, store,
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
	return &api.ConfigHistoryResponse{
		Reply: api.Reply{Type: api.TypeConfigHistory}, Store: store, Changes: changes,
		Next: page.Next, End: page.End, Applied: page.Applied,
	}, nil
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

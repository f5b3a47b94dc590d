package configsvc

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/quorate/quorate/api"
)

// Repeated returns the result of the submission or transaction with the id, if this node has applied it. It
// returns an error if the id was used for different changes.
func (s *Service) Repeated(
	ctx context.Context, id string, changes ...api.StoreChange,
) (done Result, ok bool, _ *api.Error) {
	if done, ok = s.Request(id); !ok {
		return done, false, nil
	}
	return done, true, s.checkSame(ctx, id, &done, s.wishes(changes))
}

// checkSame refuses a request whose id was used for something else. The earlier request is reconstructed
// from the events that it wrote.
func (s *Service) checkSame(ctx context.Context, id string, done *Result, wishes []wish) *api.Error {
	same := len(done.Changes) == len(wishes)
	for i := 0; same && i < len(wishes); i++ {
		made, asked := &done.Changes[i], &wishes[i].asked
		same = made.Store == asked.Store && asked.Delete == (made.Kind == Deleted)
		// The first try has met its expected version.
		before, existed := int64(made.Version)-1, made.Kind != Created
		same = same && checkExpected(made.Store, asked.ExpectedVersion, before, existed) == nil
		if !same || asked.Delete {
			continue
		}
		page, err := s.store.Load().ReadStream(ctx, made.Store,
			api.ReadStreamRequest{Consistency: api.Local, From: &made.Version, Limit: 1})
		if err != nil {
			return err
		}
		var c change
		if len(page.Events) == 0 || json.Unmarshal(page.Events[0].Data, &c) != nil {
			return api.ErrInternal.With("version %d of the record of store %s cannot be read", made.Version, made.Store)
		}
		same = c.madeBy(made.Kind, asked.Put)
	}
	if same {
		return nil
	}
	return api.ErrEventIDConflict.With("request_id %q was used before, for another change of store %s; "+
		"nothing was written; give a new request a new one", RequestID(id), done.Changes[0].Store)
}

// madeBy reports whether the put can have produced this change. A put without options leaves an existing
// store's options unchanged.
func (c *change) madeBy(kind string, p *api.StorePut) bool {
	var options api.StoreOptions
	if p.Options != nil {
		options = *p.Options
	}
	return (c.Options == options || kind == Updated && p.Options == nil) &&
		(len(p.SameAs) == 0 || slices.EqualFunc(c.SameAs, p.SameAs, api.SameAs.Matches))
}

package configsvc

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/quorate/quorate/api"
)

// Repeated returns the result of the submission or transaction with the id, if this node's view has
// it. It is refused when the id was used for other changes than these.
func (s *Service) Repeated(ctx context.Context, id string, changes ...api.StoreChange) (done Result, ok bool, _ *api.Error) {
	if done, ok = s.Request(id); !ok {
		return done, false, nil
	}
	return done, true, s.checkSame(ctx, id, &done, s.wishes(changes))
}

// checkSame refuses a request whose id was used for something else. What was asked for then is in
// the events that it made.
func (s *Service) checkSame(ctx context.Context, id string, done *Result, wishes []wish) *api.Error {
	same := len(done.Changes) == len(wishes)
	for i := 0; same && i < len(wishes); i++ {
		made, asked := &done.Changes[i], &wishes[i].asked
		if same = made.Store == asked.Store && asked.Delete == (made.Kind == Deleted); !same || asked.Delete {
			continue
		}
		page, err := s.cfg.Store.ReadStream(ctx, made.Store, api.ReadStreamRequest{ReadOptions: api.ReadOptions{Consistency: api.Local}, From: &made.Version, Limit: 1})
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
	return api.ErrEventIDConflict.With("request_id %q was used before, for another change of store %s; nothing was written; give a new request a new one", RequestID(id), done.Changes[0].Store)
}

// madeBy reports whether the put can have made this change. One that has no options leaves those of
// a store that exists as they are.
func (c *change) madeBy(kind string, p *api.StorePut) bool {
	var options api.StoreOptions
	if p.Options != nil {
		options = *p.Options
	}
	return (c.Options == options || kind == Updated && p.Options == nil) && (len(p.SameAs) == 0 || slices.Equal(c.SameAs, p.SameAs))
}

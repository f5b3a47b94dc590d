package natsbus

import (
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/replica"
)

// warnOfReuse has the leader warn of an id or an idempotency key that was used for a different append, where the store
// does not refuse that. It looks afterwards, since the other append may still be in flight.
func warnOfReuse(w *write, a *replica.Append, key string) {
	twins := form.TwinIDs(a.Events, key)
	if twins != nil {
		w.Key = key
	} else if !slices.ContainsFunc(a.Events, func(e api.NewEvent) bool { return e.Tags != nil }) {
		return
	}
	w.begins(func(s *stores.Store, done replica.Done) *api.Error {
		return s.Begin(a, func(reply any, err *api.Error) {
			switch first := firstOfDuplicate(reply); {
			case err != nil:
			case first > 0 && s.HasOtherTags(first, a.Events):
				w.warning = form.WarnOtherTags
			case slices.ContainsFunc(twins, func(id string) bool { return s.HasID(a, id) }):
				w.warning = form.WarnKeyReused
			}
			done(reply, err)
		})
	})
}

// firstOfDuplicate returns the first position of an append that was written before, or 0.
func firstOfDuplicate(reply any) uint64 {
	if r, is := reply.(*api.AppendResponse); is && r.Duplicate {
		return r.FirstPosition
	} else if r, is := reply.(*api.AppendSeveralResponse); is && r.Duplicate {
		return r.FirstPosition
	}
	return 0
}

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
	} else if !form.HasLabels(a) {
		return
	}
	w.begins(func(s *stores.Store, done replica.Done) *api.Error {
		return s.Begin(a, func(reply any, err *api.Error) {
			if err == nil {
				reused := slices.ContainsFunc(twins, func(id string) bool { return s.HasID(a, id) })
				w.warning = form.Join(form.If(reused, form.WarnKeyReused),
					form.WarningOfDuplicate(s.Replica, a, reply, twins != nil))
			}
			done(reply, err)
		})
	})
}

package farewell

import (
	"context"
	"encoding/json"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

// isFetched reports whether answer is the reply to a fetch.
func isFetched(answer []byte) bool {
	var head api.Reply
	return json.Unmarshal(answer, &head) == nil && head.Type == api.TypeSubscriptionFetch
}

// Fetched must be called with the reply to a fetch that this node has forwarded. The leader could not see
// whether the client is still there, so the events are given back if it is not.
func (f *Farewell) Fetched(request *nats.Msg, reply []byte) {
	if request.Reply != "" && !f.holding.Load() && f.server.Clients.Interest(request.Reply) == 0 {
		f.work.Go(func() { f.giveBack(reply) }) // ends after returnWait at the latest
	}
}

// giveBack returns the events in a fetch's reply to the subscription, when no client can have received the
// reply. Otherwise they would stay in flight until they time out, and then be redelivered as a second
// attempt.
func (f *Farewell) giveBack(answer []byte) {
	subject, nack := form.GiveBack(f.server.Subjects, answer)
	if nack == nil {
		return
	}
	ctx, cancel := context.WithTimeout(f.ctx, returnWait)
	defer cancel()
	raw, err := f.writes.Send(ctx, subject, nack)
	if failed := form.ErrorOf(raw); err == nil && failed != nil {
		err = failed
	}
	if err != nil {
		f.log.Info("events that no client has received are redelivered after their time-out",
			"subject", subject, "error", err)
	}
}

package farewell

import (
	"context"
	"encoding/json"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

// isFetched reports whether an answer is one to a fetch.
func isFetched(answer []byte) bool {
	var head api.Reply
	return json.Unmarshal(answer, &head) == nil && head.Type == api.TypeSubscriptionFetch
}

// Fetched is shown the reply to a fetch that this node has forwarded. The leader could not see
// whether the client is still there, so the events are given back if it is not.
func (f *Farewell) Fetched(request *nats.Msg, reply []byte) {
	if request.Reply != "" && !f.holding.Load() && f.server.Clients.Interest(request.Reply) == 0 {
		f.work.Go(func() { f.giveBack(reply) }) // ends after returnWait at the latest
	}
}

// giveBack gives the events back that the answer to a fetch has, when no client can have received
// it. They would be in flight until their time is over, and come as a second attempt then.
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
		f.log.Info("events that no client has received are redelivered after their time-out", "subject", subject, "error", err)
	}
}

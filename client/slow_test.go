package client_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// TestASlowRefusalIsHeard: nodes without a majority may refuse a write only after the client has retried it.
// If all tries are refused, the caller is told that nothing was written, and why.
func TestASlowRefusalIsHeard(t *testing.T) {
	refused := api.ErrNoLeader.With("n2 and n3 are down")
	for _, r := range []struct {
		name  string
		first []byte // the reply to the first try, sent when the second arrives; nil for none
		want  error
	}{
		{"refused", refusal(t, refused), api.ErrNoLeader},
		{"lost", nil, client.ErrOutcomeUnknown},
		{"written", reply(t, &api.AppendResponse{Type: api.TypeAppend, Position: 7}), nil},
	} {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			var tries atomic.Int32
			again := make(chan struct{})
			cl := answered(t, "slow-"+r.name, func(nc *nats.Conn, m *nats.Msg) []byte {
				if m.Subject == "slow-"+r.name+".s.write.appends" { // the probe for whether appends may be combined
					return refusal(t, api.ErrUnknownVerb)
				}
				switch tries.Add(1) {
				case 1:
					<-again
					return r.first
				case 2:
					close(again)
					if r.first != nil { // the first reply arrives before the second
						if err := nc.Flush(); err != nil {
							t.Error(err)
						}
					}
				case 5: // no try is under way when the time is up
					later := *refused
					later.RetryAfterMS = time.Hour.Milliseconds()
					return refusal(t, &later)
				}
				return refusal(t, refused)
			})
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			defer cancel()
			res, err := cl.Store("s").Append(ctx, "a", numbered(0, 1), client.Any)
			switch {
			case r.want == nil && (err != nil || res.Position != 7):
				t.Errorf("%+v, %v", res, err)
			case !errors.Is(err, r.want),
				!errors.Is(r.want, client.ErrOutcomeUnknown) && errors.Is(err, client.ErrOutcomeUnknown):
				t.Errorf("got %v, want %v", err, r.want)
			}
		})
	}
}

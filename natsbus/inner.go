package natsbus

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/server"
)

// askInner sends a write on behalf of a user, with that user's rights, and returns its reply. The write takes the
// way of any other. It always ends within its own time limit, so events that a fetch gets are never dropped.
func askInner[V any](ws *writes, asker *server.Asker, store, verb, name string, q api.WriteRequest) (*V, *api.Error) {
	return askInnerThen(ws, ws.waiterOf(""), asker, store, verb, name, q, func(*V) {})
}

// askInnerThen is askInner, and passes a reply to arrived while its sender still accounts for its memory. arrived
// must not block. A fetch stops waiting when w's client leaves.
func askInnerThen[V any](
	ws *writes, w *waiter, asker *server.Asker, store, verb, name string, q api.WriteRequest, arrived func(*V),
) (*V, *api.Error) {
	subject := api.Subject{Store: store, Class: api.ClassWrite, Verb: verb, Name: name}
	if err := asker.Authorize(subject); err != nil {
		return nil, err
	}
	payload, err := api.Marshal(q)
	if err != nil {
		return nil, api.AsError(err)
	}
	var result *V
	answered, asked := make(chan *api.Error, 1), ws.subjects.Write(store, verb, name)
	r := &request{
		at: ws.requests, msg: &nats.Msg{Subject: asked, Data: payload}, asked: asked, subject: subject,
		verb: verbOf(subject), asker: asker, began: time.Now(), waiter: w,
		inner: func(value any, data []byte, failed *api.Error) {
			result, _ = value.(*V)
			if failed == nil && result == nil {
				result = new(V)
				failed = api.AsError(api.UnmarshalReply(data, result))
			}
			if failed == nil {
				arrived(result)
			}
			answered <- failed
		},
	}
	if to := ws.routes.Find(store); to != nil && !to.Dropped() {
		ws.write(r, to)
	} else {
		ws.lookUp(r, ws.writeNew)
	}
	failed := <-answered
	return result, failed
}

// askPeer asks a node, which may be this one, a question that it has registered with onQuestion.
func askPeer[A any](ctx context.Context, n *node, serverID, what string, question any) (*A, *api.Error) {
	var reply peerReply[A]
	raw, err := n.peers.Ask(ctx, serverID, what, question)
	if err == nil {
		err = api.UnmarshalReply(raw, &reply)
	}
	if err != nil {
		return nil, api.ErrNotReady.With("node %s does not answer: %v; retry", names([]string{serverID})[0], err)
	}
	return &reply.Answer, reply.Error
}

type peerReply[A any] struct {
	Answer A          `json:"answer"`
	Error  *api.Error `json:"error,omitempty"`
}

// onQuestion registers the handler for a question of askPeer.
func onQuestion[Q, A any](b *Bus, what string, answer func(context.Context, Q) (A, *api.Error)) error {
	return b.OnQuestion(what, func(ctx context.Context, raw []byte) (any, error) {
		var q Q
		if err := api.UnmarshalReply(raw, &q); err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		a, err := answer(ctx, q)
		return peerReply[A]{a, err}, nil
	})
}

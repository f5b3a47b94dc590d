package feed

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
	"github.com/quorate/quorate/natsbus/form"
)

// These headers name a message's store and its incarnation. Unlike ce-source, no event can set them.
const headerStore, headerIncarnation = "Quorate-Store", "Quorate-Incarnation"

// apply publishes the batches. It waits while JetStream is unreachable, and fails if JetStream refuses an event.
func (p *patternFeed) apply(ctx context.Context, batches []client.StoreBatch) error {
	release := func() {}
	defer func() { release() }()
	for pause := sink.FirstPause; ; pause = min(2*pause, sink.LongestPause) {
		err := p.publish(ctx, batches)
		if !sink.IsTemporary(err) {
			return err
		}
		if _, away := p.api.info(context.WithoutCancel(ctx), ""); away == nil {
			return err // JetStream is up, so the error may concern one store
		}
		previous := release
		release = p.holdUps.hold(err.Error())
		previous()
		if err := watch.Pause(ctx, pause); err != nil {
			return err
		}
	}
}

// publish keeps at most one message of each store in flight. With more, JetStream could lose or refuse one
// and store the next, which no condition on a sequence can prevent. When ctx is canceled, publish continues
// until its deadline, so that the next start need not repeat a part of the batches.
func (p *patternFeed) publish(ctx context.Context, batches []client.StoreBatch) (failed error) {
	if err := p.checkConnections(ctx); err != nil {
		return err
	}
	rest := slices.Clone(batches)
	fail := func(b *client.StoreBatch, err error) {
		if failed == nil {
			failed = p.explain(fmt.Sprintf("publish the event at position %d of store %s to",
				b.Events[0].Position, b.Store), err)
		}
	}
	for failed == nil {
		if p.isRewound() {
			return client.ErrCheckpointMoved
		}
		rest = p.unsent(rest)
		if len(rest) == 0 {
			break
		}
		if deadline, _ := ctx.Deadline(); time.Now().After(deadline) {
			return context.DeadlineExceeded
		}
		for i := range rest {
			if err := p.sender.send(p.message(&rest[i], &rest[i].Events[0])); err != nil {
				fail(&rest[i], err)
				break
			}
		}
		for i, err := range p.sender.await(context.WithoutCancel(ctx)) {
			if b := &rest[i]; err != nil {
				fail(b, err)
			} else {
				p.sent[b.Store] = client.Checkpoint{Incarnation: b.To.Incarnation, Position: b.Events[0].Position}
				p.Monitor.Count(1, 0)
			}
		}
		p.noteStored(p.sender.lowest, p.sender.highest)
	}
	if failed == nil {
		for _, b := range batches {
			delete(p.sent, b.Store)
		}
	}
	return failed
}

// checkConnections looks at what may have happened while a connection was down: a recovery of the cluster, or a
// restore of the stream.
func (p *patternFeed) checkConnections(ctx context.Context) error {
	now := [2]uint64{p.Client.Conn().Stats().Reconnects + 1, p.To.Conn().Stats().Reconnects}
	if now == p.reconnects {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	who, err := p.Client.Whoami(ctx)
	if err != nil {
		return err
	}
	if _, err = p.look(ctx); err == nil {
		p.reconnects, p.recovered = now, who.Recoveries > 0
	}
	return err
}

// unsent removes from the batches the events that are already published.
func (p *patternFeed) unsent(batches []client.StoreBatch) []client.StoreBatch {
	rest := batches[:0]
	for _, b := range batches {
		for sent := p.sent[b.Store]; len(b.Events) > 0 && sent.Incarnation == b.To.Incarnation &&
			b.Events[0].Position <= sent.Position; {
			b.Events = b.Events[1:]
		}
		if len(b.Events) > 0 {
			rest = append(rest, b)
		}
	}
	return rest
}

func (p *patternFeed) message(b *client.StoreBatch, e *api.Event) *nats.Msg {
	h := form.EventHeaders(p.Client.Subjects(), b.Store, e)
	h.Set(headerStore, b.Store)
	h.Set(headerIncarnation, decimal(b.To.Incarnation))
	id := fmt.Sprintf("%s/%d/%d", b.Store, b.To.Incarnation, e.Position)
	if p.recovered {
		id += "/" + string(e.History())
	}
	h.Set(jetstream.MsgIDHeader, id)
	return &nats.Msg{Subject: p.prefixOf(b.Store) + e.Stream, Data: e.Body(), Header: h}
}

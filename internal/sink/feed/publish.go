package feed

import (
	"cmp"
	"context"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// publisher adds events to a stream.
type publisher struct {
	*stream
	sender   *sender
	composer composer
}

// apply publishes one message for each position of the batch.
func (p *publisher) apply(ctx context.Context, b client.Batch) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.holdUps.ifSlow("stream " + p.Stream + " is slow to take events")()
	if b.To.Incarnation != p.incarnation { // the store was restored, and has all events that the stream has
		p.incarnation = b.To.Incarnation
		if err := p.mark(ctx); err != nil {
			return err
		}
		p.noteCluster(ctx)
	}
	// Send the first message alone. If another publisher has taken its sequence, JetStream refuses it, but
	// would accept a second message sent along with it.
	for events, n := b.Events, uint64(1); p.position < b.To.Position; n = window {
		var err error
		if events, err = p.publish(ctx, events, min(p.position+n, b.To.Position)); err != nil {
			return err
		}
	}
	return nil
}

// publish publishes the positions up to upTo, and returns the remaining events.
func (p *publisher) publish(ctx context.Context, events []api.Event, upTo uint64) ([]api.Event, error) {
	var unsent error
	rest, filled := events, false
	for position := p.position + 1; position <= upTo && unsent == nil; position++ {
		var m *nats.Msg
		if after := position + p.ahead - 1; len(rest) > 0 && rest[0].Position == position {
			m = p.composer.event(&rest[0], after)
			if p.remote && !p.isReadable(&rest[0]) {
				p.Monitor.Log.Warn("an event is too large to be read back across a leaf node, "+
					"which an erasure of its stream needs; raise max_payload", "position", position)
			}
			rest = rest[1:]
		} else {
			m, filled = p.composer.placeholder(position, after), true
		}
		if err := p.sender.send(m); err != nil {
			unsent = p.unpublished(position, err)
		}
	}
	results := p.sender.await(ctx)
	stored := 0
	for _, e := range events {
		if i := e.Position - p.position - 1; i < uint64(len(results)) && results[i] == nil {
			stored++
		}
	}
	p.Monitor.Count(stored, 0)
	if err := cmp.Or(context.Cause(ctx), p.checkResults(ctx, results), unsent); err != nil {
		return nil, err
	}
	p.position = upTo
	if filled {
		return rest, p.purgePlaceholders(ctx)
	}
	return rest, nil
}

func (s *stream) unpublished(position uint64, err error) error {
	return s.explain(fmt.Sprintf("publish the event at position %d to", position), err)
}

// checkResults returns nil if the stream has all the messages, no matter which feed published them.
func (s *stream) checkResults(ctx context.Context, results []error) error {
	var taken []uint64 // positions whose sequences were not free
	for i, err := range results {
		switch position := s.position + 1 + uint64(i); {
		case err == nil:
			if err := s.checkTaken(ctx, taken); err != nil {
				return err
			}
			taken = nil
		case codeOf(err) == jetstream.JSErrCodeStreamWrongLastSequence:
			taken = append(taken, position)
		default:
			return s.unpublished(position, err)
		}
	}
	if len(taken) > 0 {
		return errOvertaken
	}
	return nil
}

// checkTaken returns an error if the sequence of one of the positions holds a message that no feed published.
// That cannot be fixed, since later events are already in the stream.
func (s *stream) checkTaken(ctx context.Context, positions []uint64) error {
	for _, position := range positions {
		m, err := s.messageAt(ctx, position+s.ahead)
		if err != nil {
			return err
		}
		if m != nil && !m.isFed() {
			return fmt.Errorf("stream %s lacks the event at position %d, and perhaps later ones: "+
				"another program has published in its place; let only feeds publish there, and %s",
				s.Stream, position, startOver)
		}
	}
	return nil
}

// purgePlaceholders removes the placeholders, if the stream allows purges, so that it has the same gaps as the store.
func (s *stream) purgePlaceholders(ctx context.Context) error {
	if s.config.NoPurge {
		return nil
	}
	m, err := s.message(ctx, messageQuery{Sequence: 1, NextOf: s.Stream})
	if m == nil {
		return err
	}
	_, err = s.api.purge(ctx, s.Stream, 0)
	return s.explain("purge the fillers of", err)
}

package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/natsbus/form"
)

// window bounds the messages that are under way. nats.go allows 4,000.
const window = 3000

// apply gives each position of the batch its message.
func (s *stream) apply(ctx context.Context, b client.Batch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b.To.Incarnation != s.incarnation { // restored, with all that the stream has
		s.incarnation = b.To.Incarnation
		if err := s.mark(ctx); err != nil {
			return err
		}
	}
	// The first goes alone. If another message has taken its sequence, the second would fit.
	for events, n := b.Events, uint64(1); s.position < b.To.Position; n = window {
		var err error
		if events, err = s.publish(ctx, events, min(s.position+n, b.To.Position)); err != nil {
			return err
		}
	}
	return nil
}

// publish brings the stream up to the position, and returns the events behind that.
func (s *stream) publish(ctx context.Context, events []api.Event, upTo uint64) ([]api.Event, error) {
	var sent []jetstream.PubAckFuture
	var unsent error
	filled := false
	for position := s.position + 1; position <= upTo; position++ {
		var m *nats.Msg
		if len(events) > 0 && events[0].Position == position {
			m, events = s.eventMessage(&events[0]), events[1:]
		} else {
			m, filled = &nats.Msg{Subject: s.Stream, Header: nats.Header{headerPosition: {decimal(position)}}}, true
		}
		answer, err := s.To.PublishMsgAsync(m, jetstream.WithExpectLastSequence(position+s.ahead-1), jetstream.WithRetryAttempts(0))
		if err != nil {
			unsent = s.unpublished(position, err)
			break
		}
		sent = append(sent, answer)
	}
	if err := cmp.Or(s.awaitAnswers(ctx, sent), unsent); err != nil {
		return nil, err
	}
	if s.position = upTo; filled {
		return events, s.purgeFillers(ctx)
	}
	return events, nil
}

func (s *stream) eventMessage(e *api.Event) *nats.Msg {
	return &nats.Msg{Subject: s.Stream + "." + e.Stream, Data: e.Body(), Header: form.EventHeaders(s.Subjects, s.Store.Name(), e)}
}

func (s *stream) unpublished(position uint64, err error) error {
	return s.explain(fmt.Sprintf("publish the event at position %d to", position), err)
}

// awaitAnswers returns nil when the stream has all the messages, from whichever feed.
func (s *stream) awaitAnswers(ctx context.Context, sent []jetstream.PubAckFuture) error {
	silence := time.NewTimer(answerWait)
	defer silence.Stop()
	var taken []uint64 // positions whose sequences were not free
	for i, answer := range sent {
		position := s.position + 1 + uint64(i)
		silence.Reset(answerWait)
		select {
		case <-answer.Ok():
			if answer.Msg().Subject != s.Stream {
				s.Monitor.Count(1, 0)
			}
			if err := s.checkTaken(ctx, taken); err != nil {
				return err
			}
			taken = nil
		case err := <-answer.Err():
			if codeOf(err) != jetstream.JSErrCodeStreamWrongLastSequence {
				return s.unpublished(position, err)
			}
			taken = append(taken, position)
		case <-silence.C:
			return s.unpublished(position, context.DeadlineExceeded)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	if len(taken) > 0 {
		return errOvertaken
	}
	return nil
}

// checkTaken fails if a message that is no feed's stands for one of the positions. Later events
// are in the stream already, so that cannot be mended.
func (s *stream) checkTaken(ctx context.Context, positions []uint64) error {
	for _, position := range positions {
		m, err := s.message(ctx, position+s.ahead)
		if err != nil {
			return err
		}
		if m != nil && !isFed(m) {
			return fmt.Errorf("stream %s lacks the event at position %d, and perhaps later ones: another program has published in its place; let only feeds publish there, and %s", s.Stream, position, beginAnew)
		}
	}
	return nil
}

// purgeFillers leaves gaps in the stream where the store has them, if the stream allows it.
func (s *stream) purgeFillers(ctx context.Context) error {
	if s.handle.CachedInfo().Config.DenyPurge {
		return nil
	}
	_, err := s.handle.GetLastMsgForSubject(ctx, s.Stream)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return nil
	}
	if err == nil {
		err = s.handle.Purge(ctx, jetstream.WithPurgeSubject(s.Stream))
	}
	return s.explain("purge the fillers of", err)
}

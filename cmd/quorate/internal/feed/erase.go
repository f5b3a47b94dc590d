package feed

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// erase purges the subjects of erased streams.
func (s *stream) erase(ctx context.Context, erased []api.Erasure, to client.ErasureMark) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	numbers := make(map[api.Digest]uint64, len(erased))
	for _, e := range erased {
		numbers[e.Hash] = e.Number
	}
	info, err := s.handle.Info(ctx, jetstream.WithSubjectFilter(s.Stream+".>"))
	if err != nil {
		return s.explain("list the subjects of", err)
	}
	for subject := range info.State.Subjects {
		switch number := numbers[api.StreamHash(strings.TrimPrefix(subject, s.Stream+"."))]; {
		case number == 0:
		case info.Config.DenyPurge:
			s.Monitor.Log.Warn("the messages of an erased stream stay, since the stream of JetStream denies purges", "erasure", number)
		default:
			if err := s.handle.Purge(ctx, jetstream.WithPurgeSubject(subject)); err != nil {
				return s.explain("purge erased events from", err)
			}
			s.Monitor.Log.Info("the messages of an erased stream are purged", "erasure", number)
		}
	}
	s.erased = to
	return nil
}

// missesErasures reports whether the store has erasures that this process has not followed. It cannot
// tell whether another one has.
func (f *JetStream) missesErasures(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	res, err := f.Store.Erased(ctx, api.ErasedRequest{ListOnly: true, Limit: 1})
	return err == nil && res.Last > 0 && f.erased != client.ErasureMark{Incarnation: res.Incarnation, Number: res.Last}
}

// clocksDiffer is more than those of two leaders do.
const clocksDiffer = time.Minute

// tellErasures posts erasures in their order until ctx is done. None is ever given up.
func (w *Webhook) tellErasures(ctx context.Context) {
	for pause, failures := time.Duration(0), 0; sleep(ctx, pause) == nil; {
		more, err := w.tellNextErasures(ctx)
		switch {
		case err != nil && ctx.Err() == nil:
			failures++
			pause = max(lookEvery, w.seen.Load().config.Backoff(failures))
			if f, ok := errors.AsType[*failure](err); ok {
				pause = max(pause, f.retryAfter)
			}
			w.Monitor.Log.Warn("an erasure is not sent yet", "error", err, "again_in", pause)
		case more:
			pause, failures = 0, 0
		default:
			pause, failures = lookEvery, 0
		}
	}
}

// tellNextErasures posts one erasure. It passes over those from before the subscription's time.
func (w *Webhook) tellNextErasures(ctx context.Context) (more bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, w.Timeout+w.To.timeout)
	defer cancel()
	page, err := w.Store.Erased(ctx, api.ErasedRequest{Subscription: w.sub.Name(), ListOnly: true})
	if err != nil || len(page.Erasures) == 0 {
		return false, err
	}
	sub, err := w.sub.Info(ctx)
	if err != nil {
		return false, err
	}
	var e api.Erasure
	for _, e = range page.Erasures {
		if e.Time.Before(sub.Created.Add(-clocksDiffer)) {
			continue
		}
		// An event of the stream that was fetched before must not overtake it.
		if (sub.InFlight == nil || *sub.InFlight > 0) && time.Since(e.Time).Milliseconds() < int64(sub.Config.AckWaitMS) {
			return false, nil
		}
		if f := w.To.post(ctx, w.Store.Name(), new(e.Event())); f != nil {
			return false, f
		}
		break
	}
	_, err = w.Store.AckErased(ctx, sub.Name, api.ErasedAckRequest{UpTo: e.Number, Incarnation: page.Incarnation})
	return true, err
}

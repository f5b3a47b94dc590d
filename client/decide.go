package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"time"

	"github.com/quorate/quorate/api"
)

// Decision describes a decision that must stay consistent with everything it was based on: the events that
// Query selects, in any stream. This is a dynamic consistency boundary (dcb.events). Nothing is locked, and a
// decision conflicts only with events that it would have read.
type Decision[S any] struct {
	// Query selects the events that the decision depends on. An item with stream prefixes also needs types,
	// type prefixes or tags.
	Query api.Query
	// State is the initial state for Evolve. If it holds maps or pointers, create a new one for every decision.
	State S
	// Initial, if set, returns the initial state in place of State. It lets Decide begin again after an erasure.
	Initial func() S
	// Evolve returns the state after an event.
	Evolve func(S, api.Event) (S, error)
	// Decide returns the events to append, or an error that explains why there are none. An event may name
	// its stream, and otherwise goes to Stream. Decide may be called several times, and must have no side
	// effects.
	Decide func(S) ([]api.NewEvent, error)
	// Stream is the stream for events that do not name one.
	Stream string
	// Attempts limits how often the decision is made when matching events keep being written meanwhile.
	// Default: 30.
	Attempts int
}

const defaultAttempts = 30

// Decide reads the events that the decision depends on, decides, and appends the resulting events unless a
// matching event was written meanwhile. In that case it reads the new events and decides again. It returns
// the state that the decision was based on, and the result of the append. If the decision has no events,
// nothing is appended and the response is nil.
//
// The error of d.Decide is returned unchanged. When the attempts are used up, the error matches
// api.ErrCondition. If the store was dropped and recreated since the first read, or has lost events that
// were read, the error matches ErrStoreRecreated.
//
// If a stream is erased between two of its reads, Decide begins again, so that erased data cannot reach a new event.
// That needs d.Initial, unless d.State is the zero value: Evolve may have changed what State points to.
func Decide[S any](ctx context.Context, s *Store, d Decision[S]) (S, *api.AppendSeveralResponse, error) {
	if d.Initial == nil && reflect.ValueOf(&d.State).Elem().IsZero() {
		d.Initial = func() (zero S) { return zero }
	}
	known := decided[S]{state: d.State}
	if d.Initial != nil {
		known.state = d.Initial()
	}
	attempts := d.Attempts
	if attempts <= 0 {
		attempts = defaultAttempts
	}
	for attempt := 1; ; attempt++ {
		if err := known.fold(ctx, s, &d); err != nil {
			return known.state, nil, err
		}
		events, err := d.Decide(known.state)
		if err != nil || len(events) == 0 {
			return known.state, nil, err
		}
		for i := range events {
			if events[i].Stream == "" {
				events[i].Stream = d.Stream
			}
		}
		nothingNew := NothingNew(d.Query, known.after)
		nothingNew.History = known.history
		res, err := s.AppendSeveral(basedOnRead(ctx, known.of, ""), events, nothingNew)
		if isOfAnotherStore(err) {
			return known.state, nil, fmt.Errorf("%w: %w", ErrStoreRecreated, err)
		}
		if !errors.Is(err, api.ErrCondition) {
			return known.state, res, err
		}
		if attempt == attempts {
			return known.state, nil,
				fmt.Errorf("gave up after %d tries, because a matching event was written each time: %w", attempts, err)
		}
		giveWay(ctx, attempt)
	}
}

// isOfAnotherStore reports whether an append was refused because of its basis, and was certainly not written.
func isOfAnotherStore(err error) bool {
	return errors.Is(err, api.ErrPositionUnknown) && !errors.Is(err, ErrOutcomeUnknown)
}

// giveWay waits for a random time that grows with each attempt, so that clients that decide on the same
// events do not keep failing each other.
func giveWay(ctx context.Context, attempt int) {
	timer := time.NewTimer(rand.N(time.Millisecond << min(attempt, 6)))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// decided is the state that a decision is based on.
type decided[S any] struct {
	state S
	after uint64 // the position up to which the store was read
	of    uint64 // the incarnation that was read; 0 if not known yet

	erasures uint64      // the number of erased streams at the last read
	history  api.History // of the events up to after
}

// fold evolves the state with the matching events after k.after.
func (k *decided[S]) fold(ctx context.Context, s *Store, d *Decision[S]) error {
	for {
		r := request{
			subject: s.client.subjects.Read(s.name, "query", ""),
			body:    api.ReadAllRequest{After: &k.after, Limit: defaultPageSize, Query: &d.Query},
		}
		res, err := s.readPage(ctx, r)
		if err != nil {
			return err
		}
		if k.of > 0 && res.Incarnation > 0 && res.Incarnation != k.of {
			return fmt.Errorf("%s: %w", r.subject, recreated(res.Incarnation, k.of))
		}
		if k.history.Differs(res.AfterHistory) {
			return errGoneBack(s.name)
		}
		k.of, k.history = max(k.of, res.Incarnation), res.History
		erased := k.after > 0 && res.Erasures != k.erasures
		if k.erasures = res.Erasures; erased && d.Initial != nil {
			k.state, k.after, k.history = d.Initial(), 0, ""
			continue
		}
		for _, e := range res.Events {
			if k.state, err = d.Evolve(k.state, e); err != nil {
				return fmt.Errorf("event %d, %s of stream %s: %w", e.Position, e.Type, e.Stream, err)
			}
		}
		k.after = res.Next
		if res.Scanned != nil {
			k.after = *res.Scanned
		}
		if res.End {
			return nil
		}
	}
}

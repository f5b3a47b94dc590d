package sqlview

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// replanAfter is the number of events after which the cached plans of functions are discarded. A plan made
// for a small table scans all of it, and PostgreSQL keeps that plan until the table is next analyzed.
const replanAfter = 500

// ledger keeps the checkpoints of a view.
type ledger interface {
	// commit advances the checkpoints past the batches and calls write, in one transaction.
	commit(ctx context.Context, write func() error, batches ...client.StoreBatch) error
	// parks is called for each event that was parked.
	parks(store string, e api.Event, why error)
}

// refusedEvent is the error for a refused event, at which the view stops reading a store.
type refusedEvent struct {
	at  string
	why error
}

func (r refusedEvent) Unwrap() error { return r.why }

func (r refusedEvent) Error() string {
	advice := "fix the cause and start it again; if you change the file, use quorate view rebuild"
	if aboutEvent(r.why) {
		advice = "fix the file and use quorate view rebuild, or set such events aside with --on-error park"
	}
	return fmt.Sprintf("stops before the event at %s\n  %v\n  %s", r.at, r.why, advice)
}

// apply commits a batch, starting with a transaction of size events, and returns the checkpoint that it has
// reached. If an event is refused, apply commits the events before it, and then tries that event alone. The
// transactions then grow again, so that many bad events cost no more than applying each event separately.
func (s *session) apply(ctx context.Context, l ledger, b client.StoreBatch, size int) (client.Checkpoint, error) {
	for most := s.File.mostAtOnce(); b.From != b.To; {
		part := b
		size = min(size, most)
		if size < len(b.Events) {
			part.Events, part.To.Position = b.Events[:size], b.Events[size-1].Position
			part.History = b.Events[size-1].History()
		}
		n := len(part.Events)
		err := l.commit(ctx, func() error { return s.write(ctx, part) }, part)
		switch {
		case err == nil:
			s.Monitor.Count(n, 0)
			size = 2 * n
		case s.splits(err, n):
			most = n / 2
			continue
		case refusalIn(err) == nil || passes(err) || n == 0:
			return b.From, err
		case n > 1:
			at := refused{index: n / 2} // a deferred constraint does not identify the event
			errors.As(err, &at)
			size = max(at.index, 1)
			continue
		default:
			if err := s.giveUp(ctx, l, part, err); err != nil {
				return b.From, err
			}
		}
		b.From, b.Events = part.To, b.Events[n:]
	}
	return b.To, nil
}

// giveUp parks the only event of the batch, or returns a refusedEvent.
func (s *session) giveUp(ctx context.Context, l ledger, b client.StoreBatch, why error) error {
	e := b.Events[0]
	if !errors.As(why, new(refused)) {
		why = inWords(why)
	}
	if !s.Park || !aboutEvent(why) {
		return refusedEvent{
			fmt.Sprintf("position %d (%s, stream %s, version %d)", e.Position, e.Type, e.Stream, e.Version), why,
		}
	}
	b.Events = nil
	park := func(stream, typ, why string) error {
		return l.commit(ctx, func() error {
			return s.db.exec(ctx, `insert into quorate.parked (view, store, position, stream, type, error) values ($1, $2, $3, $4, $5, $6)`,
				s.record.ID, b.Store, e.Position, stream, typ, why)
		}, b)
	}
	err := park(e.Stream, e.Type, why.Error())
	if hasCode(err, "22P05") {
		err = park(fmt.Sprintf("%x", api.StreamHash(e.Stream)), fmt.Sprintf("%+q", e.Type),
			"the event has a character that the database's encoding lacks")
	}
	if err == nil {
		s.Monitor.Count(0, 1)
		l.parks(b.Store, e, why)
	}
	return err
}

const parkedWarning = "event is parked in quorate.parked"

// move updates the record's row, provided that the row is still as this process last saw it. It waits while a
// rebuild replaces the tables.
func (s *session) move(ctx context.Context, next *record) error {
	l, history := s.lease(), ""
	if s.upgraded {
		history = `, history = ` + literal(string(next.History))
	}
	return movedIfMissing(s.db.QueryRow(ctx, `with locks as materialized (select pg_try_advisory_xact_lock_shared($1::bigint) as free, pg_advisory_xact_lock_shared($2::bigint))
		update quorate.views set incarnation = $7, position = $8, event_position = $9, event_id = $10, updated = now(), seen = clock_timestamp()`+history+`
		from locks where free and id = $3 and (worker, incarnation, position) = ($4, $5, $6) and `+renewedAt+` >= $11
		returning `+renewedAt,
		int64(l.lock()), int64(l.tables()), next.ID, l.worker, s.record.Incarnation, s.record.Position,
		next.Incarnation, next.Position, next.EventPosition, next.EventID, s.db.renewed).Scan(&s.db.renewed))
}

// write runs the statements for the events, and audits what they did besides writing rows. If they did
// something for which a view cannot guarantee exact results, a rebuild fails, while a view in use logs a
// warning.
func (s *session) write(ctx context.Context, batches ...client.StoreBatch) error {
	events := countEvents(batches)
	if events == 0 {
		return nil
	}
	s.planned += events
	if s.planned >= replanAfter {
		s.planned = 0
		if err := s.db.exec(ctx, `discard plans`); err != nil {
			return err
		}
	}
	a := s.auditor(s.record.place())
	a.creates, a.old = s.File.creates, s.oldTables
	if !s.record.Rebuilding {
		a.inUse = true
		return s.warnOf(a.check(ctx, func() error { return s.send(ctx, batches) }))
	}
	err := s.db.transact(ctx, func() error { return a.check(ctx, func() error { return s.send(ctx, batches) }) })
	if !errors.As(err, new(inexact)) {
		return err
	}
	for store, e := range eventsOf(batches) { // run the events one by one to find the offending line
		if err := s.db.exec(ctx, setEvent.text, string(s.row(nil, store, e))); err != nil {
			return err
		}
		if err := a.run(ctx, s.File, s.statementsOf(e)); err != nil {
			return fmt.Errorf("in store %s, at the event at position %d: %w", store, e.Position, err)
		}
	}
	return err
}

// eventsOf yields the events with their stores.
func eventsOf(batches []client.StoreBatch) iter.Seq2[string, *api.Event] {
	return func(yield func(string, *api.Event) bool) {
		for _, b := range batches {
			for i := range b.Events {
				if !yield(b.Store, &b.Events[i]) {
					return
				}
			}
		}
	}
}

func countEvents(batches []client.StoreBatch) (n int) {
	for _, b := range batches {
		n += len(b.Events)
	}
	return n
}

package sqlview

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// replanAfter is for how many events the plans in functions are used. One that was made for a small
// table reads all of it, and PostgreSQL keeps it until the table is next analyzed.
const replanAfter = 500

// apply commits a batch. If an event is refused, it commits those before it, and tries that one
// alone. The parts then grow again, so that many bad events cost no more than each by itself.
func (s *session) apply(ctx context.Context, b client.Batch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer func() { s.applied = time.Now() }()
	for rest, size := b.Events, len(b.Events); s.record.checkpoint() != b.To; {
		part, to := rest[:min(size, len(rest))], b.To
		if len(part) < len(rest) {
			to.Position = part[len(part)-1].Position
		}
		err := s.commit(ctx, part, to, func() error { return s.write(ctx, part) })
		switch {
		case err == nil:
			s.Monitor.Count(len(part), 0)
			size = 2 * len(part)
		case refusalIn(err) == nil || passes(err) || len(part) == 0:
			return err
		case len(part) > 1:
			at := refused{index: len(part) / 2} // a deferred constraint does not say which
			errors.As(err, &at)
			size = max(at.index, 1)
			continue
		default:
			if err := s.giveUp(ctx, part[0], to, err); err != nil {
				return err
			}
		}
		rest = rest[len(part):]
	}
	return nil
}

// giveUp parks the event, or returns why the view stops before it.
func (s *session) giveUp(ctx context.Context, e api.Event, to client.Checkpoint, why error) error {
	if !errors.As(why, new(refused)) {
		why = inWords(why)
	}
	if !s.Park || !aboutEvent(why) {
		advice := "fix the cause and start it again; if you change the file, use quorate view rebuild"
		if aboutEvent(why) {
			advice = "fix the file and use quorate view rebuild, or set such events aside with --on-error park"
		}
		return fmt.Errorf("view %s stops before the event at position %d (%s, stream %s, version %d)\n  %w\n  %s", s.Name, e.Position, e.Type, e.Stream, e.Version, why, advice)
	}
	park := func(stream, typ, why string) error {
		return s.commit(ctx, nil, to, func() error {
			return s.db.exec(ctx, `insert into quorate.parked (view, position, stream, type, error) values ($1, $2, $3, $4, $5)`, s.record.ID, e.Position, stream, typ, why)
		})
	}
	err := park(e.Stream, e.Type, why.Error())
	if hasCode(err, "22P05") {
		err = park(fmt.Sprintf("%x", api.StreamHash(e.Stream)), fmt.Sprintf("%+q", e.Type), "the event has a character that the database's encoding lacks")
	}
	if err == nil {
		s.parked.Add(1)
		s.Monitor.Count(0, 1)
		s.Monitor.Log.Warn("event is parked in quorate.parked", "position", e.Position, "type", e.Type, "stream", e.Stream, "reason", why)
	}
	return err
}

// commit moves the record over the events and calls write, in one transaction.
func (s *session) commit(ctx context.Context, events []api.Event, to client.Checkpoint, write func() error) error {
	next := *s.record
	next.Incarnation, next.Position = to.Incarnation, to.Position
	if n := len(events); n > 0 {
		next.EventPosition, next.EventID = events[n-1].Position, events[n-1].ID
	}
	err := s.db.transact(ctx, func() error { return s.move(ctx, &next) }, write)
	if err == nil {
		*s.record = next
	}
	return err
}

// move changes the record's row, if that is as this process knows it. It waits while a rebuild
// replaces the tables.
func (s *session) move(ctx context.Context, next *record) error {
	l := s.lease()
	moved, err := s.db.Exec(ctx, `with locks as materialized (select pg_try_advisory_xact_lock_shared($1::bigint) as free, pg_advisory_xact_lock_shared($2::bigint))
		update quorate.views set incarnation = $7, position = $8, event_position = $9, event_id = $10, updated = now(), seen = clock_timestamp()
		from locks where free and id = $3 and (worker, incarnation, position) = ($4, $5, $6)`,
		int64(l.lock()), int64(l.tables()), next.ID, l.worker, s.record.Incarnation, s.record.Position,
		next.Incarnation, next.Position, next.EventPosition, next.EventID)
	if err == nil && moved.RowsAffected() == 0 {
		return errMoved
	}
	return err
}

// write runs the statements of the events, and checks what they have done besides writing rows.
// A rebuild refuses what a view cannot keep exact. A view in use warns of it.
func (s *session) write(ctx context.Context, events []api.Event) error {
	if len(events) == 0 {
		return nil
	}
	if s.planned += len(events); s.planned >= replanAfter {
		s.planned = 0
		if err := s.db.exec(ctx, `discard plans`); err != nil {
			return err
		}
	}
	a := s.auditor(s.record.place())
	a.creates, a.old = s.File.creates, s.oldTables
	if !s.record.Rebuilding {
		a.inUse = true
		return s.warnOf(a.check(ctx, func() error { return s.send(ctx, events) }))
	}
	err := s.db.transact(ctx, func() error { return a.check(ctx, func() error { return s.send(ctx, events) }) })
	if !errors.As(err, new(inexact)) {
		return err
	}
	for i := range events { // once more, to find the line
		if err := s.db.exec(ctx, setEvent.text, string(s.row(nil, &events[i]))); err != nil {
			return err
		}
		if err := a.run(ctx, s.File, s.File.statementsOf(&events[i])); err != nil {
			return fmt.Errorf("at the event at position %d: %w", events[i].Position, err)
		}
	}
	return err
}

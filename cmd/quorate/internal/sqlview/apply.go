package sqlview

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

const (
	setEvent = "quorate_event" // the prepared statement that says what the row event is
	// replanAfter is for how many events a plan is used. One that was made for a small table reads
	// all of it, and PostgreSQL keeps it until the table is next analyzed.
	replanAfter = 500
	pausedFor   = 20 * time.Millisecond
)

var (
	errMoved  = temporary{errors.New("another process has changed the view")}
	errPaused = errors.New("the tables are being replaced")
)

// refused is an error of the database, with the index of the event at which it came.
type refused struct {
	error
	index int
}

func (r refused) Unwrap() error { return r.error }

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
		err := s.commit(ctx, part, to, func() error { return s.send(ctx, part) })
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
		advice := "mend the cause and start it again; if you change the file, use quorate view rebuild"
		if aboutEvent(why) {
			advice = "mend the file and use quorate view rebuild, or set such events aside with --on-error park"
		}
		return fmt.Errorf("view %s stops before the event at position %d (%s, stream %s, version %d)\n  %w\n  %s", s.Name, e.Position, e.Type, e.Stream, e.Version, why, advice)
	}
	err := s.commit(ctx, []api.Event{e}, to, func() error {
		return exec(ctx, s.db, `insert into quorate.parked (view, position, stream, type, error) values ($1, $2, $3, $4, $5)`,
			s.record.ID, e.Position, e.Stream, e.Type, why.Error())
	})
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
	for {
		err := transact(ctx, s.db, func() error { return s.move(ctx, &next) }, write)
		if err == nil {
			*s.record = next
		}
		if err != errPaused {
			return err
		}
		if err := s.lock(forTables).await(ctx, s.db, pausedFor); err != nil {
			return err
		}
	}
}

// move changes the record's row, if that is as this process knows it.
func (s *session) move(ctx context.Context, next *record) error {
	var free, moved bool
	err := s.db.QueryRow(ctx, `with tables as (select pg_try_advisory_xact_lock_shared($1) as free),
		moved as (update quorate.views set incarnation = $5, position = $6, event_position = $7, event_id = $8, updated = now()
			from tables where free and (id, incarnation, position) = ($2, $3, $4) returning 1)
		select free, exists (select from moved) from tables`,
		s.lock(forTables), next.ID, s.record.Incarnation, s.record.Position,
		next.Incarnation, next.Position, next.EventPosition, next.EventID).Scan(&free, &moved)
	switch {
	case err != nil || moved:
		return err
	case free:
		return errMoved
	}
	return errPaused
}

// send runs the statements of the events, in one round trip.
func (s *session) send(ctx context.Context, events []api.Event) error {
	batch, steps := s.batchOf(events)
	if len(steps) == 0 {
		return nil
	}
	if s.planned += len(events); s.planned >= replanAfter {
		s.planned = 0
		if err := exec(ctx, s.db, `discard plans`); err != nil {
			return err
		}
	}
	results, done := s.db.PgConn().ExecBatch(ctx, batch), 0
	for results.NextResult() {
		if _, err := results.ResultReader().Close(); err != nil {
			break
		}
		done++
	}
	if err := results.Close(); err != nil {
		at := steps[min(done, len(steps)-1)]
		return refused{s.File.blame(at.statement, err), at.event}
	}
	if s.record.Rebuilding {
		return s.record.checkContained(ctx, s.db)
	}
	return nil
}

// step says what a result of a batch belongs to.
type step struct {
	event     int
	statement *statement
}

func (s *session) batchOf(events []api.Event) (batch *pgconn.Batch, steps []step) {
	batch = new(pgconn.Batch)
	row := make([][]byte, 1)
	for i := range events {
		for n, st := range s.File.statementsOf(&events[i]) {
			if n == 0 {
				row[0] = appendEvent(row[0][:0], s.Store.Name(), &events[i])
				batch.ExecPrepared(setEvent, row, nil, nil)
				steps = append(steps, step{i, st})
			}
			if st.prepared != "" {
				batch.ExecPrepared(st.prepared, nil, nil, nil)
			} else {
				batch.ExecParams(st.text, nil, nil, nil, nil)
			}
			steps = append(steps, step{i, st})
		}
	}
	return batch, steps
}

// appendEvent writes the fields that quorate.event reads, with the byte 1 between them. Neither
// names nor JSON can hold that byte, and no tag holds a comma.
func appendEvent(b []byte, store string, e *api.Event) []byte {
	for _, field := range []string{
		store, strconv.FormatUint(e.Position, 10), e.Stream, strconv.FormatUint(e.Version, 10), e.ID, e.Type,
		e.Time.Format(time.RFC3339Nano), cmp.Or(e.Taken, e.Time).Format(time.RFC3339Nano), strings.Join(e.Tags, ","),
	} {
		b = append(append(b, field...), 1)
	}
	b = append(append(b, e.Metadata...), 1)
	b = append(append(b, e.Data...), 1)
	return base64.StdEncoding.AppendEncode(b, e.DataBase64)
}

package sqlview

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

// setEvent stores the current event, which the file's statements read as the row "event".
var setEvent = &statement{text: `select where set_config('quorate.event', $1, true) is null`, prepared: "quorate_event"}

// refused is an error from the database, with the index of the event that caused it.
type refused struct {
	error
	index int
}

func (r refused) Unwrap() error { return r.error }

// batch runs the statements of events in one round trip. It deallocates its prepared statements in the same
// transaction.
type batch struct {
	file     *File
	pipeline *pgconn.Pipeline
	steps    []step
	prepared map[string]bool
}

// step identifies the event and the statement that a result belongs to.
type step struct {
	event     int
	statement *statement
	own       bool // the result is that of a helper statement, not of the file's statement itself
}

func newBatch(ctx context.Context, db *conn, f *File) *batch {
	return &batch{file: f, pipeline: db.PgConn().StartPipeline(ctx), prepared: map[string]bool{}}
}

// add queues a statement. An error of the statement is attributed to the step at.
func (b *batch) add(at step, st *statement, values [][]byte) {
	b.steps = append(b.steps, at)
	if st.prepared == "" {
		b.pipeline.SendQueryParams(st.text, values, nil, nil, nil)
		return
	}
	if !b.prepared[st.prepared] {
		b.prepared[st.prepared], b.steps = true, append(b.steps, at)
		b.pipeline.SendPrepare(st.prepared, st.text, nil)
	}
	b.pipeline.SendQueryPrepared(st.prepared, values, nil, nil)
}

// run sends the batch, and returns the first refusal.
func (b *batch) run() error {
	b.pipeline.SendPipelineSync() // after a refusal, the server resumes here
	for name := range b.prepared {
		b.pipeline.SendDeallocate(name)
	}
	err := b.pipeline.Sync()
	for i := 0; i < len(b.steps) && err == nil; i++ {
		result, failed := b.pipeline.GetResults()
		if rows, ok := result.(*pgconn.ResultReader); ok && failed == nil {
			_, failed = rows.Close()
		}
		if refusal := refusalIn(failed); refusal != nil && refusal.Routine == "AfterTriggerSetState" && b.steps[i].own {
			err = sink.Temporary(errors.New("a deferrable trigger of the view's tables was dropped or changed"))
		} else if at := b.steps[i]; failed != nil {
			err = refused{b.file.blame(at.statement, failed), at.event}
		}
	}
	return cmp.Or(err, b.pipeline.Close())
}

// row encodes the event into buffer, as the argument of setEvent.
func (s *session) row(buffer []byte, store string, e *api.Event) []byte {
	buffer, changed := appendEvent(buffer[:0], store, e)
	if changed && e.Position > s.warnedOf[store] && len(s.warnedOf) < mostWarnings {
		s.warnedOf[store] = e.Position
		s.Monitor.Log.Warn("an event has a value that jsonb cannot hold, and the view gets a substitute; "+
			"see docs/guides/views.md", "position", e.Position, "of", store)
	}
	return buffer
}

// flushEvery is the number of events after which the pipeline is flushed, so that the database works while
// the next events are encoded.
const flushEvery = 100

// send runs the statements of the events.
func (s *session) send(ctx context.Context, batches []client.StoreBatch) error {
	b, values := newBatch(ctx, s.db, s.File), make([][]byte, 1)
	i := -1
	for store, e := range eventsOf(batches) {
		i++
		statements := s.statementsOf(e)
		if len(statements) == 0 {
			continue
		}
		values[0] = s.row(values[0], store, e)
		b.add(step{i, statements[0], true}, setEvent, values)
		for _, st := range statements {
			b.add(step{i, st, false}, st, nil)
		}
		for _, st := range s.afterEvent {
			b.add(step{i, statements[len(statements)-1], true}, st, nil)
		}
		if i%flushEvery == flushEvery-1 {
			b.pipeline.Flush() // b.run reports an error of the flush
		}
	}
	return b.run()
}

package sqlview

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// statementsOf returns what is to run for an event or an erasure. An erasure is selected by its type's
// full name only, and an event that merely has that type is not selected by it.
func (f *File) statementsOf(e *api.Event) (all []*statement) {
	if e.Type != api.ErasedType {
		return f.statementsFor(e.Type)
	}
	for _, h := range f.handlers {
		if h.selects.Matches(e.Type, nil, "") && slices.Contains(h.selects.Types, e.Type) == (e.Position == 0) {
			all = append(all, h.statements...)
		}
	}
	return all
}

// erase runs the file's statements for erasures, and forgets what the view itself has noted of the
// streams. An erasure is never parked.
func (s *session) erase(ctx context.Context, erased []api.Erasure, to client.ErasureMark) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	events, hashes := make([]api.Event, len(erased)), make([]string, len(erased))
	for i := range erased {
		events[i] = erased[i].Event()
		hashes[i] = events[i].Stream
	}
	if len(s.File.statementsOf(&events[0])) == 0 && erased[len(erased)-1].Time.After(s.record.Created) {
		s.Monitor.Log.Warn("streams were erased, and the tables keep what they have of them; add \"-- on $erased\" to the file, and rebuild")
	}
	var unparked int64
	s.record.EventPosition, s.record.EventID = 0, "" // it may be one of theirs
	err := s.commit(ctx, nil, s.record.checkpoint(), func() error {
		if err := s.send(ctx, events); err != nil {
			return err
		}
		done, err := s.db.Exec(ctx, `with marked as (update quorate.views set erased_incarnation = $2, erased = $3 where id = $1)
			delete from quorate.parked where view = $1 and quorate.hash(stream) = any($4)`, s.record.ID, to.Incarnation, to.Number, hashes)
		unparked = done.RowsAffected()
		return err
	})
	if s.applied = time.Now(); err == nil {
		s.parked.Add(-uint64(unparked))
	}
	return err
}

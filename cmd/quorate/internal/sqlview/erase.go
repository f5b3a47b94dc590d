package sqlview

import (
	"cmp"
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

func (f *File) followsErasures() bool {
	return len(f.statementsOf(&api.Event{Type: api.ErasedType})) > 0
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
	last := erased[len(erased)-1]
	if !s.File.followsErasures() && last.Time.After(s.record.Created) {
		s.Monitor.Log.Warn("streams were erased, and the tables keep what they have of them; add \"-- on $erased\" to the file, and rebuild")
	}
	if s.hidden != "" { // they are to come again at the next start
		to = s.record.erasureMark()
	}
	var unparked int64
	if !s.outdated { // an outdated view may be recognized only by this id
		s.record.EventPosition, s.record.EventID = 0, "" // it may be one of theirs
	}
	err := s.commit(ctx, nil, s.record.checkpoint(), func() error {
		if hidden, err := s.hiddenTables(ctx); err != nil || hidden != s.hidden {
			return cmp.Or[error](err, errMoved)
		}
		if err := s.write(ctx, events); err != nil {
			return err
		}
		done, err := s.db.Exec(ctx, `with marked as (update quorate.views set erased_incarnation = $2, erased = $3, erased_at = now(), erased_last = $5 where id = $1)
			delete from quorate.parked where view = $1 and (quorate.hash(stream) = any($4::text[]) or stream = any($4::text[]))`,
			s.record.ID, to.Incarnation, to.Number, hashes, last.Number)
		if unparked = done.RowsAffected(); err != nil {
			return err
		}
		return s.dropStaleRebuild(ctx)
	})
	if s.applied = time.Now(); err == nil {
		s.record.ErasedIncarnation, s.record.Erased = to.Incarnation, to.Number
		s.parked.Add(-uint64(unparked))
	}
	return err
}

// hiddenTables names the view's tables in which an administrator's policy can keep a statement from
// seeing, changing or deleting a row. A file that forces row security itself is taken to allow for it.
func (s *session) hiddenTables(ctx context.Context) (names string, err error) {
	if slices.ContainsFunc(s.File.setup, func(st *statement) bool { return st.has("force", "row") }) {
		return "", nil
	}
	err = s.db.QueryRow(ctx, `select coalesce(string_agg(distinct identity, ', '), '') from (`+s.record.owned()+`) o, unnest(array['r', 'w', 'd']) command
		where type = 'table' and row_security_active(objid) and (
			select bool_or(polpermissive and open) and bool_and(polpermissive or open)
			from pg_policy, coalesce(pg_get_expr(polqual, polrelid) = 'true', not polpermissive) open
			where polrelid = objid and polcmd::text in ('*', command)
			and exists (select from unnest(polroles) role where role = 0 or pg_has_role(nullif(role, 0), 'usage'))) is not true`).Scan(&names)
	return names, err
}

// eraseOutdated follows the erasures of a store whose events the view cannot follow, since its
// tables stay in use.
func (s *session) eraseOutdated(ctx context.Context) error {
	s.outdated = true
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	var all []api.Erasure
	for e, err := range s.Store.Erasures(ctx, 0) {
		if err != nil {
			return err
		}
		all = append(all, e)
	}
	for some := range slices.Chunk(all, api.MaxErasures) {
		if err := s.erase(ctx, some, s.record.erasureMark()); err != nil {
			return err
		}
	}
	return nil
}

// dropStaleRebuild drops an interrupted rebuild that has missed an erasure, since no process would
// take the stream out of its tables.
func (s *session) dropStaleRebuild(ctx context.Context) error {
	if s.rebuilds {
		return nil
	}
	var stale bool
	err := s.db.QueryRow(ctx, `select exists (select from quorate.views v join quorate.views r using (store, name)
		where v.id = $1 and r.rebuilding and r.created < v.erased_at and (r.erased < v.erased_last or r.incarnation <> v.incarnation))`, s.record.ID).Scan(&stale)
	if err != nil || !stale {
		return err
	}
	l := s.lease()
	l.rebuilding = true
	if vacant, err := l.vacant(ctx); !vacant {
		return err
	}
	r, err := s.find(ctx, true)
	if r == nil {
		return err
	}
	s.Monitor.Log.Info("an interrupted rebuild is dropped, since it has missed an erasure")
	return r.drop(ctx, s.db, new(lockOrder))
}

package sqlview

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// isNotice reports whether typ is the type of a notice: a pseudo-event that reports the erasure of a stream
// or the deletion of a store.
func isNotice(typ string) bool { return typ == api.ErasedType || typ == api.DroppedType }

// statementsOf returns the statements to run for an event or a notice. In the view of one store, a stored
// event of type $dropped is treated as an ordinary event, since files written for 0.3.0 may select it. In a
// pattern's view it is not, because a tenant could then remove its own rows from the tables.
func (s *session) statementsOf(e *api.Event) []*statement {
	if e.Type == api.DroppedType && e.Position > 0 && !api.IsPattern(s.Store) {
		return s.File.statementsFor(e.Type)
	}
	return s.File.statementsOf(e)
}

// statementsOf returns the statements for an event or a notice, which has no position. Only a heading with
// the type's full name selects a notice, and such a heading does not select a stored event of that type.
func (f *File) statementsOf(e *api.Event) (all []*statement) {
	if !isNotice(e.Type) {
		return f.statementsFor(e.Type)
	}
	for _, h := range f.handlers {
		if h.selects.Matches(e.Type, nil, "") && slices.Contains(h.selects.Types, e.Type) == (e.Position == 0) {
			all = append(all, h.statements...)
		}
	}
	return all
}

// follows reports whether the file has a heading for the type of notice.
func (f *File) follows(notice string) bool { return len(f.statementsOf(&api.Event{Type: notice})) > 0 }

var (
	changesRows = regexp.MustCompile(`(?i)\b(delete|update|merge|truncate)\b`)
	namesStore  = regexp.MustCompile(`(?is)\bevent\b.*\bstore\b|\bstore\b.*\bevent\b`)
)

// CheckForPattern rejects statements for a notice that would change the rows of all stores. It looks only at
// their text, so it does not see what a function does.
func (f *File) CheckForPattern() error {
	for _, notice := range []string{api.DroppedType, api.ErasedType} {
		statements, all := f.statementsOf(&api.Event{Type: notice}), ""
		for _, st := range statements {
			all += strings.Join(st.words, " ") + ";"
		}
		for _, st := range statements {
			empties := st.begins("truncate") || st.begins("delete") && !slices.Contains(st.words, "where")
			if empties || changesRows.MatchString(strings.Join(st.words, " ")) && !namesStore.MatchString(all) {
				return f.at(st, st.line, fmt.Errorf("in the view of a pattern, %s concerns one store, "+
					"and this statement would change the rows of all; limit it to event.store, as in: "+
					"delete from orders using event where orders.store = event.store", notice))
			}
		}
	}
	return nil
}

// checkKept warns if the tables may have rows of the erased streams that no statement removes. A resumed rebuild
// begins again instead.
func (s *session) checkKept(store string, erased []api.Erasure) error {
	switch {
	case s.File.follows(api.ErasedType) || !erased[len(erased)-1].Time.After(s.record.Created):
	case s.resumed:
		return recreatedStore(store)
	default:
		s.warnOnce(`streams were erased, and the tables keep what they have of them; add "-- on $erased" to the file, and rebuild`)
	}
	return nil
}

// writeErasures runs the file's statements for erasures, within a transaction. It forgets the parked
// events of the streams, and returns their number. An erasure is never parked.
func (s *session) writeErasures(ctx context.Context, store string, erased []api.Erasure) (unparked uint64, err error) {
	events, hashes := make([]api.Event, len(erased)), make([]string, len(erased))
	for i := range erased {
		events[i] = erased[i].Event()
		hashes[i] = events[i].Stream
	}
	if err := s.writeNotices(ctx, store, events...); err != nil {
		return 0, err
	}
	done, err := s.db.Exec(ctx, `delete from quorate.parked where view = $1 and store in ($2, '')
		and (quorate.hash(stream) = any($3::text[]) or stream = any($3::text[]))`, s.record.ID, store, hashes)
	return uint64(done.RowsAffected()), err
}

// writeDrop runs the file's statements for a store that is gone, within a transaction. It forgets the
// store's parked events.
func (s *session) writeDrop(ctx context.Context, store string) error {
	err := s.writeNotices(ctx, store, api.Event{Type: api.DroppedType, Stream: store, ID: store, Time: time.Now()})
	if err == nil && s.hidden != "" {
		err = hiddenRows(s.hidden)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errNotDropped, err)
	}
	return s.db.exec(ctx, `delete from quorate.parked where view = $1 and store in ($2, '')`, s.record.ID, store)
}

var errNotDropped = errors.New("the statements for $dropped have failed")

// keepsEarlier reports whether err means that the tables keep events that the store no longer has.
func keepsEarlier(err error) bool {
	return errors.Is(err, client.ErrStoreRecreated) || errors.Is(err, errNotDropped)
}

// hiddenRows is an error that names tables in which the view cannot be sure to have removed a store's rows.
type hiddenRows string

func (h hiddenRows) Error() string {
	return "forced row security can hide rows of " + string(h) +
		" from the statements for $dropped; give the view's user a policy with USING (true), and start it again"
}

func (s *session) writeNotices(ctx context.Context, store string, notices ...api.Event) error {
	if hidden, err := s.hiddenTables(ctx); err != nil || hidden != s.hidden {
		return cmp.Or[error](err, errMoved)
	}
	if err := s.write(ctx, client.StoreBatch{Store: store, Events: notices}); err != nil {
		return err
	}
	return s.noteErased(ctx)
}

func (s *session) noteErased(ctx context.Context) error {
	return s.db.exec(ctx, `update quorate.views set erased_at = greatest(now(), erased_at + '1 us') where id = $1`, s.record.ID)
}

// hiddenTables names the view's tables in which an administrator's policy can keep a statement from seeing,
// changing or deleting a row. A file that forces row security itself is assumed to account for that.
func (s *session) hiddenTables(ctx context.Context) (names string, err error) {
	if slices.ContainsFunc(s.File.setup, func(st *statement) bool { return st.has("force", "row") }) {
		return "", nil
	}
	err = s.db.QueryRow(ctx, `select coalesce(string_agg(distinct identity, ', '), '') from (`+
		s.record.owned()+`) o, unnest(array['r', 'w', 'd']) command
		where type = 'table' and row_security_active(objid) and (
			select bool_or(polpermissive and open) and bool_and(polpermissive or open)
			from pg_policy, coalesce(pg_get_expr(polqual, polrelid) = 'true', not polpermissive) open
			where polrelid = objid and polcmd::text in ('*', command)
			and exists (select from unnest(polroles) role where role = 0 or pg_has_role(nullif(role, 0), 'usage'))) is not true`).Scan(&names)
	return names, err
}

// erasedMicros returns an SQL expression for the time in a row's erased_time, which is null if that is unknown. Unlike
// the mark's number, it shows a rebuild that has followed an erasure which a recovery has replaced.
func erasedMicros(row string) string { return `(to_jsonb(` + row + `)->'erased_time'->>2)::bigint` }

// dropRebuildIf drops an interrupted rebuild that has missed an erasure, since no process would take
// the stream or the store out of its tables. missed is a condition on the rows v of the view and r of
// the rebuild, whose arguments begin with $2.
func (s *session) dropRebuildIf(ctx context.Context, missed string, args ...any) error {
	if s.rebuilds {
		return nil
	}
	var stale bool
	err := s.db.QueryRow(ctx, `select exists (select from quorate.views v join quorate.views r using (store, name)
		where v.id = $1 and r.rebuilding and r.created < v.erased_at and (`+missed+`))`,
		append([]any{s.record.ID}, args...)...).Scan(&stale)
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

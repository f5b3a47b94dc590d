package sqlview

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// CheckSchema refuses a name that cannot be the schema of a view's tables.
func CheckSchema(name string) error {
	if len(name) > 63 || name == "quorate" || strings.HasPrefix(name, "quorate_build_") {
		return errors.New("it has at most 63 bytes, and the schemas quorate and quorate_build_… are taken")
	}
	return nil
}

// build creates a record, and its empty tables in the staging schema, within a transaction. It also checks
// the statements for events, so that a file with a mistake leaves no tables.
func (s *session) build(ctx context.Context, schema string) error {
	r := &record{
		Name: s.Name, Rebuilding: true, Created: time.Now(), Schema: schema, Source: s.File.source, Checked: true,
	}
	s.record = r
	return s.db.transact(ctx,
		func() error {
			return s.db.QueryRow(ctx, `insert into quorate.views (store, name, rebuilding, schema, source, checked) values ($1, $2, $3, $4, $5, true) returning id`,
				s.Store, s.Name, s.rebuilds, r.Schema, r.Source).Scan(&r.ID)
		},
		func() error { return s.lease().take(ctx, r) },
		func() error { return createSchema(ctx, s.db, schema) },
		func() error {
			return s.db.exec(ctx, `create schema `+r.stagingSchema()+";\n"+s.path(r.stagingSchema(), r.Schema))
		},
		func() error { return s.auditor(r.stagingSchema()).run(ctx, s.File, s.File.setup) },
		func() error { return s.db.exec(ctx, `discard temp`) },
		func() error { return s.checkHandlers(ctx) },
		func() error { return s.checkUnclaimed(ctx) },
	)
}

// mayBuild rejects a file for which a view cannot guarantee exact results, and creates the file's extensions.
// Extensions outlive the view, and other views may use them.
func (s *session) mayBuild(ctx context.Context, schema string) error {
	if len(s.File.inexact) > 0 {
		return s.File.inexact[0]
	}
	if len(s.File.extensions) == 0 {
		return nil
	}
	return s.db.transact(ctx, func() error { return lockOf("", "", forTables).take(ctx, s.db) }, func() error {
		if err := createSchema(ctx, s.db, schema); err != nil {
			return err
		}
		for _, st := range s.File.extensions {
			err := s.db.transact(ctx, func() error { return st.run(ctx, s.db) })
			if err != nil && !hasCode(err, "42710") { // 42710: an earlier build has created the extension
				return s.File.blame(st, err)
			}
		}
		return nil
	})
}

// path returns a statement that sets the search path to the schemas, followed by quorate and the user's own path.
func (s *session) path(schemas ...string) string {
	path := ""
	for _, schema := range schemas {
		path += quote(schema) + ", "
	}
	return "select set_config('search_path', " + literal(path+"quorate, "+cmp.Or(s.defaultPath, `""`)) + ", true);\n"
}

// checkHandlers has the database parse the statements for events.
func (s *session) checkHandlers(ctx context.Context) error {
	var hidden bool
	if err := s.db.QueryRow(ctx, `select to_regclass('event') <> to_regclass('quorate.event')`).
		Scan(&hidden); err != nil {
		return err
	}
	if hidden {
		return fmt.Errorf("a table named event, of the file or of schema %s, hides the row of that name; "+
			"rename it, or give the view a --schema of its own", s.record.Schema)
	}
	for _, h := range s.File.handlers {
		for _, st := range h.statements {
			if st.prepared == "" {
				continue
			}
			if _, err := s.db.PgConn().Prepare(ctx, "", st.text, nil); err != nil {
				return s.File.blame(st, err)
			}
		}
	}
	return nil
}

// rehearse runs each of the file's setup statements in a scratch schema, calls look, and rolls everything
// back. It skips statements that fail.
func (s *session) rehearse(
	ctx context.Context, f *File, schema string, run func(*statement) error, look func() error,
) error {
	rehearsalSchema := s.record.rehearsalSchema()
	begin := `create schema ` + rehearsalSchema + ";\n" + waitForLocks(holdUp) + s.path(rehearsalSchema, schema)
	return s.db.try(ctx, func() error { return s.db.exec(ctx, begin) }, func() error {
		for _, st := range f.setup {
			if err := s.db.transact(ctx, func() error { return run(st) }); err != nil &&
				(refusalIn(err) == nil || passes(err)) {
				return err
			}
		}
		return nil
	}, look)
}

// checkInUse is checkHandlers for a view in use. It also warns about anything that the next rebuild will reject.
func (s *session) checkInUse(ctx context.Context) error {
	found := slices.Clone(s.File.inexact)
	if !s.record.Checked { // Data of 0.3.0
		err := s.rehearse(ctx, s.File, s.record.Schema, func(st *statement) error {
			err := s.auditor(s.record.rehearsalSchema()).run(ctx, s.File, []*statement{st})
			if errors.As(err, new(inexact)) {
				found, err = append(found, err), nil
			}
			return err
		}, func() error { return nil })
		if err != nil && refusalIn(err) == nil { // a mere warning must not fail on a lock or a missing right
			return err
		}
	}
	if len(found) == 0 { // a table may have been altered since the view was built
		texts, err := s.db.texts(ctx, unknownIn(s.record.owned()))
		if err != nil {
			return err
		}
		for _, text := range texts {
			found = append(found, inexact(text))
		}
	}
	if err := s.checkHandlers(ctx); err != nil { // also takes the locks that the query below looks at
		return err
	}
	others, err := s.db.texts(ctx,
		`select distinct c.oid::regclass::text from pg_locks l join pg_class c on c.oid = l.relation
		where l.pid = pg_backend_pid() and l.mode = 'RowExclusiveLock' and c.relkind in ('r', 'p', 'v', 'f')
		and c.relnamespace <> 'quorate'::regnamespace and c.relnamespace <> 'pg_catalog'::regnamespace
		and c.oid not in (select objid from (`+s.record.owned()+`) o) order by 1`)
	if len(others) > 0 {
		found = append(found,
			inexact(fmt.Sprintf("the file writes %s, which it does not create, so a rebuild would write there twice",
				strings.Join(others, ", "))))
	}
	for _, why := range found {
		err = cmp.Or(err, s.warnOf(why))
	}
	return err
}

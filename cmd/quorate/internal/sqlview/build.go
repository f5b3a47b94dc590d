package sqlview

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

// build makes a record and its empty tables in the workshop, and runs the further steps in the same
// transaction. It tries the statements for events too, so a file with a mistake leaves no table.
func (s *session) build(ctx context.Context, schema string, further ...func() error) error {
	s.record = &record{Name: s.Name, Rebuilding: true, Created: time.Now(), Schema: cmp.Or(schema, s.defaultSchema), Source: s.File.source}
	if err := s.createShared(ctx); err != nil {
		return err
	}
	return transact(ctx, s.db, append([]func() error{
		func() error {
			return s.db.QueryRow(ctx, `insert into quorate.views (store, name, rebuilding, schema, source) values ($1, $2, $3, $4, $5) returning id`,
				s.Store.Name(), s.Name, s.rebuilds, s.record.Schema, s.record.Source).Scan(&s.record.ID)
		},
		func() error { return exec(ctx, s.db, `create schema `+s.record.workshop()) },
		func() error { return s.setPath(ctx) },
		func() error { return s.setUp(ctx, false) },
		func() error { return s.record.checkContained(ctx, s.db) },
		func() error { return s.prepare(ctx) },
	}, further...)...)
}

// createShared creates what outlives the view: the schema of its tables, and extensions.
func (s *session) createShared(ctx context.Context) error {
	return transact(ctx, s.db,
		func() error { return exec(ctx, s.db, `select pg_advisory_xact_lock($1)`, lockOf("", "", forTables)) },
		func() error { return exec(ctx, s.db, `create schema if not exists `+quote(s.record.Schema)) },
		func() error { return s.setUp(ctx, true) },
	)
}

// setUp runs statements before the first heading: those that create extensions, or the others.
func (s *session) setUp(ctx context.Context, extensions bool) error {
	for _, st := range s.File.setup {
		if st.begins("create", "extension") != extensions {
			continue
		}
		if _, err := s.db.PgConn().ExecParams(ctx, st.text, nil, nil, nil, nil).Close(); err != nil {
			return s.File.blame(st, err)
		}
	}
	return nil
}

// setPath has names without a schema mean the record's tables first.
func (s *session) setPath(ctx context.Context) error {
	path := quote(s.record.Schema) + ", quorate, " + cmp.Or(s.defaultPath, `""`)
	if s.record.Rebuilding {
		path = s.record.workshop() + ", " + path
	}
	return exec(ctx, s.db, `select set_config('search_path', $1, false)`, path)
}

// prepare has the database parse the statements for events.
func (s *session) prepare(ctx context.Context) error {
	var hidden bool
	if err := s.db.QueryRow(ctx, `select to_regclass('event') <> to_regclass('quorate.event')`).Scan(&hidden); err != nil {
		return err
	}
	if hidden {
		return fmt.Errorf("a table named event, of the file or of schema %s, hides the row of that name; rename it, or give the view a --schema of its own", s.record.Schema)
	}
	if err := s.db.DeallocateAll(ctx); err != nil {
		return err
	}
	for _, h := range s.File.handlers {
		for _, st := range h.statements {
			if st.prepared == "" {
				continue
			}
			if _, err := s.db.PgConn().Prepare(ctx, st.prepared, st.text, nil); err != nil {
				return s.File.blame(st, err)
			}
		}
	}
	_, err := s.db.PgConn().Prepare(ctx, setEvent, `select where set_config('quorate.event', $1, true) is null`, nil)
	return err
}

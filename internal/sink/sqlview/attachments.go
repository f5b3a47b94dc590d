package sqlview

import (
	"context"
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

//go:embed parts.sql
var partsSQL string

// part is an object of a view, an object that is dropped along with one, or an object that depends on one.
type part struct {
	Name         string // as PostgreSQL describes it, without the view's schema
	Host         string // the name of the part that it belongs to, if any
	Recipe       string // SQL that recreates it for other tables; empty if that is impossible
	Shape        string // the rest of its definition, for comparison
	Outside      bool   // it belongs to another object, such as an SQL view or a foreign key
	BlocksRefill bool   // it would lose data if the tables' rows were replaced
}

// partsOf returns the parts of the objects, in an order in which they can be created. The first schema is the
// one that holds the objects. It runs within a transaction.
func (s *session) partsOf(ctx context.Context, objects string, schemas ...string) (parts []part, err error) {
	err = s.db.try(ctx, func() error { return s.db.exec(ctx, s.path(schemas...)) }, func() error {
		rows, _ := s.db.Query(ctx,
			`with recursive `+withParts(objects)+",\n"+strings.Replace(partsSQL, "KEYWORD", keyword, 1), schemas[0])
		parts, err = pgx.CollectRows(rows, pgx.RowToStructByPos[part])
		return err
	})
	return parts, err
}

func names(parts []part) map[string]bool {
	set := make(map[string]bool, len(parts))
	for _, p := range parts {
		set[p.Name] = true
	}
	return set
}

// attachments are what others have added to the tables in use: the parts that neither the old file nor the
// new file creates.
type attachments struct {
	used *record
	// Attachments are the objects that other parties have added to the tables in use: the parts that neither
	// the old nor the new SQL file creates.
	all     []part
	parts   []part // the parts to preserve
	refills bool   // the tables can be kept and refilled with the new rows
}

// attachments compares the tables in use with the rebuild's, within a transaction.
func (s *session) attachments(ctx context.Context, used *record) (a *attachments, err error) {
	a = &attachments{used: used}
	old, err := parse(s.File.path, used.Source)
	if err != nil {
		return nil, err
	}
	if a.all, err = s.partsOf(ctx, used.owned(), used.Schema); err != nil {
		return nil, err
	}
	fresh, err := s.partsOf(ctx, inSchema(s.record.stagingSchema()), s.record.stagingSchema(), used.Schema)
	if err != nil {
		return nil, err
	}
	own, err := s.madeBy(ctx, used, old)
	if err != nil {
		return nil, err
	}
	have, hosts, inUse := names(fresh), names(a.all), map[part]bool{}
	for _, p := range a.all {
		inUse[p] = true
	}
	a.refills = old.sameTables(s.File) && used.Schema == s.record.Schema &&
		!slices.ContainsFunc(fresh, func(p part) bool { return !inUse[p] })
	for _, p := range a.all {
		if have[p.Name] {
			continue
		}
		a.refills = a.refills && !p.BlocksRefill
		// Row security stays even if the file drops it, since the grants stay too.
		if own[p.Name] && !strings.HasPrefix(p.Name, "row security") || hosts[p.Host] && !have[p.Host] {
			a.refills = a.refills && !own[p.Name] // a refill would not remove the part
			continue
		}
		if s.File.namesInBlock(p) {
			return nil, fmt.Errorf("%s has not created %s, since it has found that of the old tables; "+
				"a rebuild begins with nothing, so create it without looking whether it exists", s.File.path, p.Name)
		}
		a.parts, have[p.Name] = append(a.parts, p), true
	}
	return a, nil
}

// madeBy returns the names of the parts that a view's own file has created.
func (s *session) madeBy(ctx context.Context, used *record, f *File) (own map[string]bool, err error) {
	if s.rehearsed.id != used.ID {
		err = s.rehearse(ctx, f, used.Schema, func(st *statement) error { return st.run(ctx, s.db) }, func() error {
			rehearsalSchema := s.record.rehearsalSchema()
			parts, err := s.partsOf(ctx, inSchema(rehearsalSchema), rehearsalSchema, used.Schema)
			s.rehearsed.id, s.rehearsed.names = used.ID, names(parts)
			if err == nil {
				s.rehearsed.rights, err = s.rightsIn(ctx, rehearsalSchema)
			}
			return err
		})
	}
	own = s.rehearsed.names
	if err == nil { // add the objects that statements for events have created
		err = s.db.try(ctx, func() error { return s.db.exec(ctx, s.path(used.Schema)) }, func() error {
			objects, err := s.db.texts(ctx, `select pg_describe_object(classid, objid, 0) from (`+used.owned()+`) o
				union select pg_describe_object(d.classid, d.objid, 0) from (`+used.owned()+`) o
				join pg_depend d on (d.refclassid, d.refobjid) = (o.classid, o.objid) join pg_sequence on seqrelid = d.objid
				union select unnest(made) from quorate.views where id = $1`, used.ID)
			for _, name := range objects {
				own[name] = true
			}
			return err
		})
	}
	return own, err
}

// namesInBlock reports whether a DO block before the first heading would create the part.
func (f *File) namesInBlock(p part) bool {
	words := strings.Fields(p.Name)
	creates := regexp.MustCompile(`(?i)\b(create|add)\s+(unique\s+)?` + regexp.QuoteMeta(words[0]) + `\s+"?` +
		regexp.QuoteMeta(words[min(1, len(words)-1)]) + `\b`)
	return !p.Outside &&
		slices.ContainsFunc(f.setup, func(s *statement) bool { return s.begins("do") && creates.MatchString(s.text) })
}

// check fails if a part cannot be recreated for the new tables.
func (a *attachments) check() error {
	var lost []string
	for _, p := range a.parts {
		if p.Recipe == "" {
			lost = append(lost, p.Name)
		}
	}
	if len(lost) == 0 {
		return nil
	}
	return a.used.errAttached(strings.Join(lost, ", "))
}

// attach recreates, for the new tables, the parts whose field Outside equals outside.
func (a *attachments) attach(ctx context.Context, db *conn, outside bool) error {
	for _, p := range a.parts {
		if p.Outside != outside {
			continue
		}
		err := db.exec(ctx, p.Recipe)
		if refusalIn(err) != nil && !passes(err) {
			err = fmt.Errorf("%w\n  it does not fit the new tables: %w", a.used.errAttached(p.Name), inWords(err))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkSeparate fails if the new tables depend on an object that belongs to the old tables. That happens if
// the file creates a type only when no type of that name exists.
func (s *session) checkSeparate(ctx context.Context, used *record) error {
	needed, err := s.db.texts(ctx, `with recursive `+withParts(inSchema(s.record.stagingSchema()))+`
		select distinct o.type || ' ' || o.identity from ours join pg_depend d using (classid, objid)
		join (`+used.owned()+`) o on (o.classid, o.objid) = (d.refclassid, d.refobjid) order by 1`)
	if err != nil || len(needed) == 0 {
		return err
	}
	return fmt.Errorf("%s uses %s, which goes with the old tables; a rebuild begins with nothing, "+
		"so create it without looking whether it exists", s.File.path, strings.Join(needed, ", "))
}

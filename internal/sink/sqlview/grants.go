package sqlview

import (
	"context"
	"regexp"
	"slices"
	"strings"
)

// securables returns a query for those of the objects that have access rights. It identifies them by names
// that do not depend on the schema.
func securables(objects string) string {
	return `select kind, name, columns, target, owner, class, coalesce(acl, acldefault(class, owner)) as acl from (with recursive ` + withParts(objects) + `
		select case relkind when 'S' then 'sequence' else 'table' end as kind, relname::text as name, '' as columns, c.oid::regclass::text as target,
			relowner as owner, relacl as acl, case relkind when 'S' then 's' else 'r' end::"char" as class
		from ours join pg_class c on (c.tableoid, c.oid) = (classid, objid) where relkind in ('r', 'p', 'v', 'm', 'S')
		union all
		select 'table', relname, format('(%I)', attname), c.oid::regclass::text, relowner, attacl, 'c'
		from ours join pg_class c on (c.tableoid, c.oid) = (classid, objid) join pg_attribute on attrelid = c.oid and attnum > 0 and not attisdropped
		where relkind in ('r', 'p', 'v', 'm')
		union all
		select 'routine', format('%s(%s)', proname, array(select typname from unnest(proargtypes) with ordinality a (t, n) join pg_type on oid = t order by n)),
			'', p.oid::regprocedure::text, proowner, proacl, 'f'
		from ours join pg_proc p on (p.tableoid, p.oid) = (classid, objid)
		union all
		select 'type', typname, '', t.oid::regtype::text, typowner, typacl, 'T'
		from ours join pg_type t on (t.tableoid, t.oid) = (classid, objid) where typtype in ('e', 'd')) s`
}

// defaultACL returns an SQL expression for the default privileges of the securable f in the schema, or for
// the global defaults if schema is "null".
func defaultACL(schema string) string {
	return `(select defaclacl from pg_default_acl left join pg_namespace n on n.oid = defaclnamespace
		where defaclrole = f.owner and replace(defaclobjtype, 'S', 's') = f.class::text and nspname is not distinct from ` + schema + `)`
}

// changeRights returns queries for the REVOKE and GRANT statements that turn one list of rights into another.
// pairs is a query with the columns of securables, plus the lists "had" and "wanted".
func changeRights(pairs string) (revokes, grants string) {
	each := func(statement, list, without string) string {
		rights := `select grantee, privilege_type, is_grantable from aclexplode(nullif(`
		return `select format(` + statement + `, privilege_type, columns, kind, target, case grantee when 0 then 'public' else grantee::regrole::text end,
				case when is_grantable then 'with grant option' end)
			from (` + pairs + `) p, lateral (` + rights + list + `, '{}')) except ` + rights + without + `, '{}'))) r where grantee <> owner`
	}
	return each(`'revoke %s %s on %s %s from %s cascade'`, "had", "wanted"), each(`'grant %s %s on %s %s to %s %s'`,
		"wanted", "had")
}

// copyRights gives each object of the query "to" exactly the rights of the object with the same name in the
// query "from".
func copyRights(ctx context.Context, db *conn, from, to string) error {
	revokes, grants := changeRights(`select t.*, t.acl as had, f.acl as wanted from (` + securables(to) + `) t join (` +
		securables(from) + `) f using (kind, name, columns)`)
	if err := db.execAll(ctx, revokes); err != nil {
		return err
	}
	return db.execAll(ctx, grants) // last, since a revoke on a table also revokes the rights on its columns
}

// rightsIn lists the rights on the objects of a schema, each as the REVOKE that takes it away. The schema must
// come first in the search path.
func (s *session) rightsIn(ctx context.Context, schema string) ([]string, error) {
	return s.db.texts(ctx, `select format('revoke %s%s%s on %s %s from %s;', option, lower(privilege_type), columns, kind, target,
			case grantee when 0 then 'public' else grantee::regrole::text end)
		from (`+securables(inSchema(schema))+`) s, aclexplode(nullif(acl, '{}')), unnest(array['', 'grant option for ']) option
		where grantee <> owner and (option = '' or is_grantable) order by 1`)
}

// settleRights gives each object in the staging schema the rights of the object that it replaces, or else the
// default privileges of its target schema. The file's own grants and revokes take precedence. It warns of
// rights that stay although only the old file grants them. used is nil if there is no view yet.
func (s *session) settleRights(ctx context.Context, used *record) error {
	if used == nil {
		used = &record{}
	}
	stagingSchema := inSchema(s.record.stagingSchema())
	fresh := securables(stagingSchema)
	revokes, grants := changeRights(`select *, coalesce(` + defaultACL("null") +
		`, acldefault(class, owner)) as had, acl as wanted from (` + fresh + `) f`)
	ofFile, err := s.db.texts(ctx, `select statement from (select 0, * from (`+revokes+
		`) r union all select 1, * from (`+grants+`) g) s (step, statement) order by step`)
	if err != nil {
		return err
	}
	granted, err := s.rightsIn(ctx, s.record.stagingSchema())
	if err != nil {
		return err
	}
	_, defaults := changeRights(`select *, acl as had, ` + defaultACL(literal(s.record.Schema)) +
		` as wanted from (` + fresh + `) f
		where (kind, name, columns) not in (select kind, name, columns from (` + securables(used.owned()) + `) u)`)
	return s.db.transact(ctx,
		func() error { return s.repeat(ctx, false, func(st *statement) bool { return st.grants }) },
		func() error { return copyRights(ctx, s.db, used.owned(), stagingSchema) },
		func() error { return s.db.execAll(ctx, defaults) },
		// Repeat the file's REVOKEs, because revoking a right that a new table never had leaves no trace in
		// the catalog.
		func() error { return s.repeat(ctx, true, (*statement).revokes) },
		func() error { return s.db.exec(ctx, strings.Join(slices.Insert(ofFile, 0, "select"), ";\n")) },
		func() error {
			kept, err := s.rightsIn(ctx, s.record.stagingSchema())
			kept = slices.DeleteFunc(kept, func(right string) bool {
				return slices.Contains(granted, right) || !slices.Contains(s.rehearsed.rights, right)
			})
			if len(kept) > 0 {
				s.warnOnce("rights stay that the file no longer grants; to take them away, put this before the " +
					"file's grants, and rebuild: " + strings.Join(kept, " "))
			}
			return err
		},
	)
}

// repeat runs the selected setup statements of the file again; see runGrant.
func (s *session) repeat(ctx context.Context, inside bool, selects func(*statement) bool) error {
	for _, st := range s.File.setup {
		if !selects(st) {
			continue
		}
		err := runGrant(ctx, s.db, st, s.record.stagingSchema(), inside)
		if err != nil && !hasCode(err, "42P01", "42883", "42703", "42725") {
			// The SQLSTATEs that are ignored above mean that the statement ran before, and a later statement
			// renamed its object.
			return s.File.blame(st, err)
		}
	}
	return nil
}

// runGrant runs the statement, and keeps its effect only if it changes rights within the schema (if inside is
// true) or changes none there (if inside is false). A grant on anything outside the schema is thus deferred
// until the tables go into use.
func runGrant(ctx context.Context, db *conn, st *statement, schema string, inside bool) error {
	var rights [2]string
	read := func(i int) func() error {
		return func() error {
			return db.QueryRow(ctx,
				`with n as (select oid from pg_namespace where nspname = $1) select md5(concat(array(
				select concat(oid, relacl, array(select attacl::text from pg_attribute where attrelid = c.oid and attacl is not null)) from pg_class c where relnamespace = (table n)
				union all select concat(oid, proacl) from pg_proc where pronamespace = (table n)
				union all select concat(oid, typacl) from pg_type where typnamespace = (table n) order by 1)))`,
				schema).Scan(&rights[i])
		}
	}
	err := db.transact(ctx, read(0), func() error { return st.run(ctx, db) }, read(1), func() error {
		if changed := rights[0] != rights[1]; changed != inside {
			return errUndo
		}
		return nil
	})
	if err == errUndo {
		return nil
	}
	return err
}

var (
	revokeWord  = regexp.MustCompile(`(?i)\brevoke\b`)
	changeWords = regexp.MustCompile(`(?i)\b(create|alter|drop|insert\s+into|perform|call)\b`)
)

// revokes reports whether s is a REVOKE, or a DO block that only changes rights and so can be run again.
func (s *statement) revokes() bool {
	return s.begins("revoke") || s.begins("do") && revokeWord.MatchString(s.text) && !changeWords.MatchString(s.text)
}

package sqlview

import (
	"context"
	"strings"
)

// refill replaces the rows of the tables in use with those in the staging schema, within a transaction. The
// tables are kept, with everything attached to them. Readers are not blocked, and subscribers of a
// publication get the changes. No trigger or rule fires, since the rows are final.
func (r *record) refill(ctx context.Context, db *conn, used *record) error {
	pairs := `with recursive ` + withParts(inSchema(r.stagingSchema())) + `, pairs as (
		select f.relkind, f.oid as fresh, u.oid as used, format('%I.%I', $1::text, f.relname) as target
		from ours join pg_class f on (f.tableoid, f.oid) = (classid, objid)
		join pg_class u on u.relname = f.relname and u.relnamespace = (select oid from pg_namespace where nspname = $1))`
	const reactions = `, reactions as (
		select target, 'trigger ' || quote_ident(tgname) as name, tgenabled as state from pairs join pg_trigger on tgrelid = used
		where relkind = 'r' and not tgisinternal and tgenabled in ('O', 'A')
		union all
		select target, 'rule ' || quote_ident(rulename), ev_enabled from pairs join pg_rewrite on ev_class = used where relkind = 'r' and ev_enabled in ('O', 'A'))`
	enable, err := db.texts(ctx, pairs+reactions+`
		select format('alter table %s enable %s %s', target, case state when 'A' then 'always' end, name) from reactions`, used.Schema)
	if err != nil {
		return err
	}
	// All tables are written by one statement, so foreign keys between them need no order.
	all := func(each string) string {
		return pairs + ` select 'with ' || string_agg(format('t%s as (%s)', fresh, ` + each +
			`), ', ') || ' select' from pairs where relkind = 'r' having count(*) > 0`
	}
	return db.transact(ctx,
		// Turn row security off, because rows that a policy hides from this user would otherwise stay in the
		// tables.
		func() error { return db.exec(ctx, `set local row_security = off; set local extra_float_digits = 3`) },
		func() error { return db.exec(ctx, waitForLocks(holdUp)) },
		func() error { // take all locks first, since a rolled-back copy leaves dead rows
			return db.execAll(ctx, pairs+` select format(case relkind when 'r' then 'lock table only %s in exclusive mode' else 'alter table %s owner to %s' end,
				target, (select relowner::regrole from pg_class where oid = used)) from pairs where relkind in ('r', 'm')`, used.Schema)
		},
		func() error {
			return db.execAll(ctx,
				pairs+reactions+` select format('alter table %s disable %s', target, name) from reactions`, used.Schema)
		},
		func() error { return db.exec(ctx, waitForLocks(lockWait)) },
		func() error { return db.execAll(ctx, all(`'delete from only ' || target`), used.Schema) },
		func() error { // the file's types exist in both schemas, so cast values through text
			return db.execAll(ctx,
				all(`(select format('insert into %s %s overriding system value select %s from only %s', target,
					'(' || string_agg(quote_ident(f.attname), ', ' order by f.attnum) || ')',
					string_agg(quote_ident(f.attname) || case when f.atttypid = u.atttypid then '' else '::text::' || format_type(u.atttypid, u.atttypmod) end, ', ' order by f.attnum),
					fresh::regclass)
				from pg_attribute f left join pg_attribute u on (u.attrelid, u.attname) = (used, f.attname)
				where f.attrelid = fresh and f.attnum > 0 and not f.attisdropped and f.attgenerated = '')`),
				used.Schema)
		},
		func() error {
			return db.exec(ctx, strings.Join(append([]string{`set constraints all immediate`}, enable...), ";\n"))
		},
		func() error { // RESTART makes the change part of the transaction
			return db.execAll(ctx, pairs+` select format('alter sequence %s restart; select setval(%1$L, last_value, is_called) from %s', target, fresh::regclass)
				from pairs where relkind = 'S'`, used.Schema)
		},
		func() error {
			return db.execAll(ctx,
				pairs+` select case relkind when 'r' then 'analyze ' else 'refresh materialized view ' end || target
				from pairs where relkind = 'r' or relkind = 'm' and (select relispopulated from pg_class where oid = fresh) order by fresh`, used.Schema)
		},
		func() error {
			return db.exec(ctx,
				`update quorate.views set objects = (select objects from quorate.views where id = $2) where id = $1`,
				r.ID, used.ID)
		},
		func() error { return db.exec(ctx, `delete from quorate.views where id = $1`, used.ID) },
		func() error { return r.markInUse(ctx, db) },
		func() error { return db.exec(ctx, `drop schema `+r.stagingSchema()+` cascade`) },
	)
}

// publications returns the names of the publications that include a table of the view.
func (r *record) publications(ctx context.Context, db *conn) ([]string, error) {
	return db.texts(ctx, `select distinct pubname::text from pg_publication_tables
		join (`+r.owned()+`) o on identity = format('%I.%I', schemaname, tablename) order by 1`)
}

package sqlview

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
)

// inexact is the reason why a view cannot guarantee exact results for what its file does.
type inexact string

func (i inexact) Error() string { return string(i) }

// auditor asks PostgreSQL's catalog what statements have done within a transaction. They may create
// and change objects of known kinds in one schema, and nothing else.
type auditor struct {
	db     *conn
	record *record
	schema string
	// inUse means that the view is in use, so the schema also holds objects that are not the view's. What the
	// statements create there becomes the view's. They may write any table, because triggers that the view
	// does not own may do so.
	inUse bool
	// creates means that the statements are for events and may create objects. If it is false, anything
	// created while the view is in use is attributed to triggers that the view does not own.
	creates bool
	old     []string // ids of the tables in use, which events of a rebuild must not read
	logs    []string // see findDDLLogs
	state   string   // the value of sessionState when the check began
}

// sessionState is an SQL expression for the state that outlives a statement outside of tables, and can affect
// later rows.
const sessionState = `concat_ws(' ', (select count(*) from pg_prepared_statements where from_sql), (select count(*) from pg_cursors where is_holdable),
	(select string_agg(current_setting(name), ' ') from unnest(array['role', 'search_path', 'timezone', 'datestyle', 'intervalstyle', 'extra_float_digits',
		'bytea_output', 'default_text_search_config', 'lc_monetary', 'lc_numeric', 'lc_time', 'session_replication_role', 'statement_timeout', 'lock_timeout']) name))`

// catalogWrites is an SQL expression that grows whenever the transaction creates, changes or drops an object.
// It is far cheaper than finding out which object.
const catalogWrites = `(select sum(pg_stat_get_xact_tuples_inserted(c) + pg_stat_get_xact_tuples_updated(c) + pg_stat_get_xact_tuples_deleted(c))
	from unnest(array['pg_depend', 'pg_shdepend', 'pg_class', 'pg_proc', 'pg_type', 'pg_enum']::regclass[]) c)::text
	|| case current_setting('track_counts') when 'off' then clock_timestamp()::text else '' end`

// check calls do and audits its effects. It returns do's error, or an error of type inexact.
func (a *auditor) check(ctx context.Context, do func() error) error {
	var writes [2]string
	var state string
	if err := a.db.QueryRow(ctx, `select `+catalogWrites+`, `+sessionState).Scan(&writes[0], &a.state); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	if err := a.db.QueryRow(ctx, `select `+catalogWrites+`, `+sessionState).Scan(&writes[1], &state); err != nil {
		return err
	}
	var err error
	if !a.inUse {
		err = a.checkLocks(ctx)
	}
	if err == nil && len(a.old) > 0 {
		err = a.checkReads(ctx)
	}
	if err == nil && writes[0] != writes[1] && (a.creates || !a.inUse) {
		err = a.checkCatalog(ctx)
	}
	if err == nil && a.inUse && a.creates {
		err = a.checkStrays(ctx)
	}
	if err == nil && state != a.state {
		err = inexact(keepsState)
	}
	return err
}

const (
	keepsState = "the file changes the database's session, which a restart or a pool does not keep; " +
		"use SET before the first heading, set_config(…, true), or the SET clause of a function"
	keepInside = "create each object before the first heading, and name it without a schema; " +
		"--schema says where they go"
)

// run runs statements of the file. Its error names the first statement that fails the audit.
func (a *auditor) run(ctx context.Context, f *File, statements []*statement) error {
	err := a.db.transact(ctx, func() error {
		return a.check(ctx, func() error {
			for _, st := range statements {
				if err := a.runOne(ctx, st); err != nil {
					return f.blame(st, err)
				}
			}
			return nil
		})
	})
	switch half := len(statements) / 2; {
	case !errors.As(err, new(inexact)):
		return err
	case half == 0:
		return f.at(statements[0], statements[0].line, err)
	default:
		if err := a.run(ctx, f, statements[:half]); err != nil {
			return err
		}
		return a.run(ctx, f, statements[half:])
	}
}

func (a *auditor) runOne(ctx context.Context, st *statement) error {
	switch {
	case st.grants:
		return runGrant(ctx, a.db, st, a.schema, true)
	case st.sets, setConfig.MatchString(st.text): // these settings end with the transaction
		if err := st.run(ctx, a.db); err != nil {
			return err
		}
		return a.db.QueryRow(ctx, `select `+sessionState).Scan(&a.state)
	}
	return st.run(ctx, a.db)
}

// checkLocks finds the tables outside the schema that the transaction has written, and the objects
// older than the schema that it has dropped.
func (a *auditor) checkLocks(ctx context.Context) error {
	outside, err := a.db.texts(ctx, `select distinct case when c.oid is null then 'an object that it drops' else format('%I.%I', n.nspname, c.relname) end
		from pg_locks l left join pg_class c on c.oid = l.relation left join pg_namespace n on n.oid = c.relnamespace
		where l.pid = pg_backend_pid() and l.mode in ('RowExclusiveLock', 'ShareLock', 'AccessExclusiveLock') and case
			when c.oid is not null then n.nspname not in ($1, 'quorate') and n.nspname !~ '^pg_' and (c.oid::text = any($2::text[])) is not true
				and (c.relkind in ('r', 'p', 'v', 'm', 'f') or c.relkind = 'S' and l.mode = 'AccessExclusiveLock')
			when l.locktype in ('relation', 'object') and l.mode = 'AccessExclusiveLock' and l.database <> 0
			then coalesce(l.relation, l.objid) < (select oid from pg_namespace where nspname = $1)
				and (l.locktype = 'relation' or pg_describe_object(l.classid, l.objid, 0) is null) end`,
		a.schema, a.logs)
	if err != nil || len(outside) == 0 {
		return err
	}
	return inexact(fmt.Sprintf("the file changes %s, which is not one of the view's own tables, "+
		"so a rebuild would change it twice; %s", strings.Join(outside, ", "), keepInside))
}

// checkStrays finds a table in the schema that the statements of a view in use have written, and that the view does not
// own. It cannot tell if a trigger, a rule or a foreign key may have done so.
func (a *auditor) checkStrays(ctx context.Context) error {
	strays, err := a.db.texts(ctx, `with written as (select c.* from pg_locks l join pg_class c on c.oid = l.relation
			where l.pid = pg_backend_pid() and l.mode = 'RowExclusiveLock' and c.relnamespace = (select oid from pg_namespace where nspname = $1))
		select o.identity from written c, pg_identify_object('pg_class'::regclass, c.oid, 0) o
		where relkind in ('r', 'p') and not relispartition and (c.oid::text = any($2::text[])) is not true
		and not (select objects ? ('table ' || o.identity) from quorate.views where id = $3)
		and not exists (select from pg_constraint where conrelid = c.oid and contype = 'f' and concat(confdeltype, confupdtype) ~ '[cnd]')
		and not exists (select from written w where relhasrules and relkind <> 'v' or exists (select from pg_trigger where tgrelid = w.oid and not tgisinternal))`,
		a.schema, a.logs, a.record.ID)
	if err != nil || len(strays) == 0 {
		return err
	}
	return inexact("the file writes " + strays[0] + ", which is not one of the view's own tables; " +
		"if pg_restore --clean has left it, it counts events twice, so drop the tables that the dump lacks and rebuild")
}

// checkReads fails if the transaction has read one of the tables in use.
func (a *auditor) checkReads(ctx context.Context) error {
	var read string
	err := a.db.QueryRow(ctx, `select coalesce(min(relation::regclass::text), '') from pg_locks
		where pid = pg_backend_pid() and mode in ('AccessShareLock', 'RowShareLock') and relation = any($1::text[]::oid[])`, a.old).Scan(&read)
	if err != nil || read == "" {
		return err
	}
	return inexact("the file reads " + read + ", which is in use and has later events than the rebuild; " +
		"name it without a schema, and give a function no search_path other than FROM CURRENT")
}

// knownKinds are the objects that a view can move between schemas and drop. All keep their data
// through a crash, unless they are unlogged.
const knownKinds = `'table', 'view', 'materialized view', 'sequence', 'index', 'type', 'function', 'procedure', 'aggregate', 'operator',
	'operator class', 'operator family', 'collation', 'conversion', 'statistics object', 'extension',
	'text search configuration', 'text search dictionary', 'text search parser', 'text search template'`

// unknownIn returns a query that describes those of the objects for which a view cannot guarantee exact
// results.
func unknownIn(objects string) string {
	return `select case when c.relpersistence = 'u' then format('%s %I is unlogged: a crash or a failover empties it, and the view would continue without its rows; leave UNLOGGED out', o.type, o.name)
			when p.oid is not null then format('function %I belongs to another user, as that of a range type does, so the view cannot move it; create that outside the file', p.proname)
			else format('a view cannot keep a %s, such as %s, exact; leave it out of the file', o.type, coalesce(o.name, o.identity)) end
		from (` + objects + `) w left join pg_class c on (c.tableoid, c.oid) = (w.classid, w.objid)
		left join pg_proc p on (p.tableoid, p.oid) = (w.classid, w.objid), pg_identify_object(w.classid, w.objid, 0) o
		where c.relpersistence = 'u' or not pg_has_role(p.proowner, 'usage') or o.type not in (` + knownKinds + `)`
}

// checkCatalog audits the rows of the catalog that this transaction has written.
func (a *auditor) checkCatalog(ctx context.Context) error {
	written, err := a.written(ctx)
	if err != nil {
		return err
	}
	own := inSchema(a.schema)
	if a.inUse {
		own = a.record.owned()
		// A replaced function also gets new rows in pg_depend, so functions are not adopted as the view's
		// objects. Neither is a partition of a table that the view does not own.
		err := a.db.exec(ctx, `update quorate.views set objects = objects || to_jsonb(array(
				select o.type || ' ' || o.identity from (`+inSchema(
			a.schema,
		)+` and d.classid <> 'pg_proc'::regclass and `+written+`
					and not exists (select from pg_inherits where inhrelid = d.objid and d.classid = 'pg_class'::regclass
						and inhparent not in (select objid from (`+own+`) o))) w,
				pg_identify_object(w.classid, w.objid, 0) o where not objects ? (o.type || ' ' || o.identity)))
			where id = $1`, a.record.ID)
		if err != nil {
			return err
		}
	}
	changed, err := a.changed(ctx, written)
	if err != nil {
		return err
	}
	if a.creates { // so that a rebuild does not mistake these parts for attachments
		err := a.db.exec(ctx, `with recursive changed (classid, objid) as (`+changed+`
				union all select 'pg_class'::regclass::oid, indexrelid from pg_index d where `+written+`), `+withParts(
			own,
		)+`
			update quorate.views set made = array(select unnest(made)
				union select pg_describe_object(classid, objid, 0) from (table changed intersect table ours) c
				union select what || pg_describe_object(classid, objid, attnum) from ours join pg_attribute d on attrelid = objid, unnest(array['', 'not null of ']) what
				where classid = 'pg_class'::regclass and attnum > 0 and not attisdropped and `+written+`)
			where id = $1`, a.record.ID)
		if err != nil {
			return err
		}
	}
	found, err := a.db.texts(ctx, `with recursive changed (classid, objid) as (`+changed+`), `+
		withParts(`select classid, objid from (`+own+`) own
			union select classid, objid from changed where classid = 'pg_extension'::regclass
			union select classid, objid from pg_depend where refclassid = 'pg_namespace'::regclass and refobjid = pg_my_temp_schema()`)+`
		(`+unknownIn(own)+`) union all
		(select format('the file creates or changes %s %s, which is not in the view''s own schema, so a rebuild cannot replace it; %s', o.type, o.identity, $1::text)
		from (table changed except table ours) c, pg_identify_object(c.classid, c.objid, 0) o order by c.objid) limit 1`, keepInside)
	if err != nil || len(found) == 0 {
		return err
	}
	return inexact(found[0])
}

// written returns an SQL condition that holds for the rows that this transaction has written: the row is
// visible, but its writer has not committed. Savepoints have their own transaction ids, and the id of a new
// savepoint is an upper bound for them all.
func (a *auditor) written(ctx context.Context) (string, error) {
	var newest int
	err := a.db.try(ctx, func() error {
		return a.db.QueryRow(ctx, `update quorate.views set error = error where id = $1 returning age(xmin)`,
			a.record.ID).Scan(&newest)
	})
	return fmt.Sprintf(
		`case when age(d.xmin) between %d and 0 then txid_status(txid_current() - age(d.xmin)) = 'in progress' end`,
		newest,
	), err
}

// changed returns a query for the objects of any kind whose catalog rows this transaction has written. Tables
// are left to checkLocks, since a grant or a foreign key also writes their rows. Changes to rights and roles
// are allowed.
func (a *auditor) changed(ctx context.Context, written string) (string, error) {
	parts, err := a.db.texts(ctx, `select format('select %s from pg_catalog.%I d where %s and %s',
			case relname when 'pg_enum' then '''pg_type''::regclass::oid, enumtypid' else 'tableoid, oid' end, relname, $1::text,
			case relname when 'pg_namespace' then 'nspacl is null and nspname !~ ''^(pg_|quorate_build_)'' and nspname <> ' || quote_literal($2::text)
				when 'pg_proc' then '(proacl is null or oid in (select objid from pg_depend d where classid = ''pg_proc''::regclass and ' || $1 || '))' else 'true' end)
		from pg_class c where relnamespace = 'pg_catalog'::regnamespace and relkind = 'r' and not relisshared
		and relname not in ('pg_class', 'pg_default_acl', 'pg_largeobject_metadata') and has_table_privilege(oid, 'select')
		and exists (select from pg_attribute where attrelid = c.oid and attname = 'oid')`, written, a.record.Schema)
	return strings.Join(parts, " union all "), err
}

func (s *session) auditor(schema string) *auditor {
	return &auditor{db: s.db, record: s.record, schema: schema, logs: s.ddlLogs}
}

// findDDLLogs returns the ids of the tables that the database's event triggers write when an object is
// created. Those writes are not blamed on the view's file.
func findDDLLogs(ctx context.Context, db *conn) (ids []string, err error) {
	var some bool
	if err := db.QueryRow(ctx, `select exists (select from pg_event_trigger where evtenabled <> 'D')`).
		Scan(&some); err != nil || !some {
		return nil, err
	}
	trial := quote("quorate_build_" + rand.Text())
	err = db.try(ctx, func() error {
		return db.exec(ctx, `create schema `+trial+`; create table `+trial+`.t (n int primary key)`)
	}, func() (err error) {
		ids, err = db.texts(ctx, `select relation::text from pg_locks where pid = pg_backend_pid() and mode = 'RowExclusiveLock' and locktype = 'relation'`)
		return err
	})
	if lasts(err) && refusalIn(err) != nil { // a view in use may lack the right to create a schema
		return nil, nil
	}
	return ids, err
}

// warnOf logs an error of type inexact as a warning, once. It returns any other error.
func (j *Job) warnOf(err error) error {
	if !errors.As(err, new(inexact)) {
		return err
	}
	if !j.warned[err.Error()] && len(j.warned) < mostWarnings {
		j.warned[err.Error()] = true
		j.Monitor.Log.Warn("the view continues, but its next rebuild is refused", "reason", err)
	}
	return nil
}

const mostWarnings = 100

package sqlview

import (
	"cmp"
	"context"
	"fmt"
	"strings"
)

// inSchema returns a query for the objects of a schema. It omits those that move along with another object,
// such as the sequence of a serial column.
func inSchema(schema string) string {
	return `select d.classid, d.objid from pg_depend d
		where d.refclassid = 'pg_namespace'::regclass and d.refobjid = (select oid from pg_namespace where nspname = ` + literal(schema) + `) and d.deptype = 'n'
		and not exists (select from pg_depend part where (part.classid, part.objid, part.objsubid) = (d.classid, d.objid, 0)
			and (part.deptype = 'e' or part.deptype in ('a', 'i') and (pg_identify_object(d.classid, d.objid, 0)).type = 'sequence'))`
}

// owned returns a query for the view's objects that still exist. They are recorded by name, since OIDs do not
// survive pg_dump.
func (r *record) owned() string {
	return fmt.Sprint(`select d.classid, d.objid, o.type, o.identity
		from quorate.views v
		join pg_namespace n on n.nspname = v.schema
		join pg_depend d on d.refclassid = 'pg_namespace'::regclass and d.refobjid = n.oid,
		pg_identify_object(d.classid, d.objid, 0) o
		where v.objects ? (o.type || ' ' || o.identity) and v.id = `, r.ID)
}

// withParts defines the recursive query "ours": the objects, and all that is dropped with them even without
// CASCADE, such as indexes, triggers and partitions.
func withParts(objects string) string {
	return `ours as (select classid, objid from (` + objects + `) o
		union select d.classid, d.objid from pg_depend d join ours on (d.refclassid, d.refobjid) = (ours.classid, ours.objid) where d.deptype <> 'n')`
}

// keyword is an SQL expression for the keyword that statements use for an object of type o.type.
const keyword = `regexp_replace(o.type, '^statistics object$|^.* (column|constraint)$', case when o.type ~ '^stat' then 'statistics' else E'\\1' end)`

// createSchema creates a schema if it is missing. It needs no privilege if the schema exists.
func createSchema(ctx context.Context, db *conn, name string) error {
	var missing bool
	if err := db.QueryRow(ctx, `select not exists (select from pg_namespace where nspname = $1)`,
		name).Scan(&missing); err != nil || !missing {
		return err
	}
	if err := lockOf("", "", forTables).take(ctx, db); err != nil {
		return err
	}
	return db.exec(ctx, `create schema if not exists `+quote(name))
}

// checkUnclaimed fails if the name of an object in the staging schema is taken in the target schema, other than
// by the view in use.
func (s *session) checkUnclaimed(ctx context.Context) error {
	used, err := s.find(ctx, false)
	if err != nil {
		return err
	}
	const named = `) d, pg_identify_object(d.classid, d.objid, 0) o`
	taken, err := s.db.texts(ctx, `with recursive `+withParts(cmp.Or(used, s.record).owned())+`
		select format('%s already exists, and it %s', object, coalesce((select min(format('belongs to view %s of %L; if you mean that view, '
			|| 'give its store or pattern and its --name exactly so; otherwise', name, store)) from quorate.views where objects ? object), $3))
		from (select o.type || ' ' || replace(o.identity, $1 || '.', quote_ident($2) || '.') from (`+inSchema(s.record.stagingSchema())+named+`
			intersect select o.type || ' ' || o.identity from (`+inSchema(s.record.Schema)+` except table ours`+named+`) t (object) order by object !~ '^table', 1`,
		s.record.stagingSchema(), s.record.Schema, "does not belong to view "+s.Name+" of this store;")
	if err != nil || len(taken) == 0 {
		return err
	}
	return fmt.Errorf("%s use another name in the file, or give the view a --schema of its own", taken[0])
}

// moveIn moves the objects from the staging schema to their target schema, and marks the record as in use.
func (r *record) moveIn(ctx context.Context, db *conn) error {
	var classes, ids []int64
	err := db.QueryRow(ctx, `select array_agg(classid::bigint), array_agg(objid::bigint) from (`+
		inSchema(r.stagingSchema())+`) w`).Scan(&classes, &ids)
	for i := 0; err == nil && i < len(ids); i++ {
		// Move one object at a time, since a function's identity includes its argument types.
		err = db.execAll(ctx, `select format('alter %s %s set schema %I', `+keyword+`, identity, $3::text)
			from pg_identify_object($1, $2, 0) o`, classes[i], ids[i], r.Schema)
	}
	if hasCode(err, "42P07", "42710", "42723") {
		return fmt.Errorf("%w\n  it does not belong to view %s of this store, and is left alone; "+
			"use another name in the file, or give the view a --schema of its own", inWords(err), r.Name)
	}
	if err != nil {
		return err
	}
	if err := r.markInUse(ctx, db); err != nil {
		return err
	}
	err = db.exec(ctx, `update quorate.views set objects = to_jsonb(array(
		select o.type || ' ' || o.identity from unnest($2::oid[], $3::oid[]) w (class, id), pg_identify_object(w.class, w.id, 0) o))
		where id = $1`, r.ID, classes, ids)
	if err != nil {
		return err
	}
	// A function with SET search_path FROM CURRENT has the staging schema in its path.
	return db.execAll(ctx, `select format('select set_config(''search_path'', %L, true); alter routine %s set search_path from current',
			replace(substr(setting, 13), '"' || $2 || '", ', ''), (pg_identify_object(tableoid, oid, 0)).identity)
		from pg_proc, unnest(proconfig) setting where oid = any($1::oid[]) and starts_with(setting, 'search_path="' || $2 || '"')
		union all select 'drop schema ' || $2`, ids, r.stagingSchema())
}

// markInUse ends the rebuild, and raises the tables' mark above that of any earlier ones.
func (r *record) markInUse(ctx context.Context, db *conn) error {
	return db.exec(ctx, `update quorate.views set rebuilding = false, erased_at = clock_timestamp() where id = $1`, r.ID)
}

// checkDependents fails if dropping the view's objects would also drop objects that are not the view's.
func (r *record) checkDependents(ctx context.Context, db *conn) error {
	others, err := db.texts(ctx, `with recursive `+withParts(r.owned())+`
		select distinct replace(pg_describe_object(d.classid, d.objid, d.objsubid), 'rule _RETURN on ', '')
		from pg_depend d join ours on (d.refclassid, d.refobjid) = (ours.classid, ours.objid)
		where (d.classid, d.objid) not in (select * from ours) order by 1`)
	if err != nil || len(others) == 0 {
		return err
	}
	return r.errAttached(strings.Join(others, ", "))
}

func (r *record) errAttached(what string) error {
	return fmt.Errorf("the tables of view %s stay as they are, since this depends on them and is not in its file: %s; "+
		"drop that first. docs/guides/rebuilding.md lists what a rebuild can keep, and for which owner", r.Name, what)
}

// checkOwner fails if the view's tables belong to another user, who would have no rights to the new tables.
func (r *record) checkOwner(ctx context.Context, db *conn) error {
	owners, err := db.texts(ctx, `select pg_get_userbyid(c.relowner) from (`+
		r.owned()+`) o join pg_class c on c.oid = o.objid
		where type = 'table' and pg_get_userbyid(c.relowner) <> current_user`)
	if err != nil || len(owners) == 0 {
		return err
	}
	return fmt.Errorf("the tables of view %s belong to user %s; rebuild it as that user", r.Name, owners[0])
}

// drop removes the record and its objects, within a transaction.
func (r *record) drop(ctx context.Context, db *conn, order *lockOrder) error {
	if err := order.lock(ctx, db, r); err != nil {
		return err
	}
	if err := r.checkDependents(ctx, db); err != nil {
		return err
	}
	err := db.execAll(ctx, `select format('drop %s if exists %s cascade', `+keyword+`, identity) from (`+r.owned()+`) o
		where not exists (select from pg_depend part
			where (part.classid, part.objid, part.objsubid, part.deptype) = (o.classid, o.objid, 0, 'i'))`)
	if err != nil {
		return err
	}
	if err := db.exec(ctx, `drop schema if exists `+r.stagingSchema()+` cascade`); err != nil {
		return err
	}
	return db.exec(ctx, `delete from quorate.views where id = $1`, r.ID)
}

package sqlview

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// The queries of this file let PostgreSQL write the statements, so all names are quoted by it.

// inWorkshop lists the objects of the schema $1, without those that move with another one, as the
// sequence of a serial column does.
const inWorkshop = `select d.classid, d.objid from pg_depend d
	where d.refclassid = 'pg_namespace'::regclass and d.refobjid = $1::text::regnamespace and d.deptype = 'n'
	and not exists (select from pg_depend part where (part.classid, part.objid, part.objsubid) = (d.classid, d.objid, 0)
		and (part.deptype = 'e' or part.deptype in ('a', 'i') and (pg_identify_object(d.classid, d.objid, 0)).type = 'sequence'))`

// owned lists the objects of the view $1 that are still there. They are kept by name, since their
// numbers do not outlive pg_dump.
const owned = `select d.classid, d.objid, o.type, o.identity
	from quorate.views v
	join pg_namespace n on n.nspname = v.schema
	join pg_depend d on d.refclassid = 'pg_namespace'::regclass and d.refobjid = n.oid,
	pg_identify_object(d.classid, d.objid, 0) o
	where v.id = $1 and v.objects ? (o.type || ' ' || o.identity)`

// keyword is what statements call an object of o.type.
const keyword = `replace(o.type, 'statistics object', 'statistics')`

// execAll runs the statements that a query returns.
func execAll(ctx context.Context, db *pgx.Conn, query string, args ...any) error {
	statements, err := texts(ctx, db, query, args...)
	if err != nil || len(statements) == 0 {
		return err
	}
	return exec(ctx, db, strings.Join(statements, ";\n"))
}

// moveIn moves the objects from the workshop to their schema, and makes the record the view's.
func (r *record) moveIn(ctx context.Context, db *pgx.Conn) error {
	var classes, ids []uint32
	err := db.QueryRow(ctx, `select array_agg(classid), array_agg(objid) from (`+inWorkshop+`) w`, r.workshop()).Scan(&classes, &ids)
	for i := 0; err == nil && i < len(ids); i++ { // one by one: a function's name has those of its arguments' types
		err = execAll(ctx, db, `select format('alter %s %s set schema %I', `+keyword+`, identity, $3::text)
			from pg_identify_object($1, $2, 0) o`, classes[i], ids[i], r.Schema)
	}
	if hasCode(err, "42P07", "42710", "42723") {
		return fmt.Errorf("%w\n  it does not belong to view %s of this store, and is left alone; use another name in the file, or give the view a --schema of its own", inWords(err), r.Name)
	}
	if err != nil {
		return err
	}
	err = exec(ctx, db, `update quorate.views set rebuilding = false, objects = to_jsonb(array(
		select o.type || ' ' || o.identity from unnest($2::oid[], $3::oid[]) w (class, id), pg_identify_object(w.class, w.id, 0) o))
		where id = $1`, r.ID, classes, ids)
	if err != nil {
		return err
	}
	return exec(ctx, db, `drop schema `+r.workshop())
}

// inheritGrants gives each table of the workshop the grants of the one that it replaces. A table
// without a predecessor gets the default privileges of its schema. One that would lose its row
// security gets nothing.
func (r *record) inheritGrants(ctx context.Context, db *pgx.Conn) error {
	return execAll(ctx, db, `select format('grant %s on %I.%I to %s %s', a.privilege_type, $1::text, fresh.relname,
			case a.grantee when 0 then 'public' else a.grantee::regrole::text end,
			case when a.is_grantable then 'with grant option' end)
		from pg_class fresh
		join pg_namespace n on n.nspname = $2
		left join pg_class used on used.relnamespace = n.oid and used.relname = fresh.relname
		left join pg_default_acl d on used.oid is null and (d.defaclnamespace, d.defaclrole, d.defaclobjtype) = (n.oid, fresh.relowner, 'r'),
		aclexplode(coalesce(used.relacl, d.defaclacl)) a
		where fresh.relnamespace = $1::text::regnamespace and fresh.relkind in ('r', 'p', 'v', 'm')
		and (fresh.relrowsecurity or used.relrowsecurity is not true)`, r.workshop(), r.Schema)
}

// checkDependents fails if dropping the view's objects would take others along.
func (r *record) checkDependents(ctx context.Context, db *pgx.Conn) error {
	others, err := texts(ctx, db, `with recursive ours as (
			select classid, objid from (`+owned+`) o
			union
			select d.classid, d.objid from pg_depend d join ours on (d.refclassid, d.refobjid) = (ours.classid, ours.objid)
			where d.deptype <> 'n')
		select distinct replace(pg_describe_object(d.classid, d.objid, d.objsubid), 'rule _RETURN on ', '')
		from pg_depend d join ours on (d.refclassid, d.refobjid) = (ours.classid, ours.objid)
		where (d.classid, d.objid) not in (select * from ours) order by 1`, r.ID)
	if err != nil || len(others) == 0 {
		return err
	}
	return fmt.Errorf("the tables of view %s stay as they are, since this depends on them and is not in its file: %s; drop that, and create it in the file if you need it", r.Name, strings.Join(others, ", "))
}

// checkOwner fails if the view's tables are another user's, who would have no right to new ones.
func (r *record) checkOwner(ctx context.Context, db *pgx.Conn) error {
	owners, err := texts(ctx, db, `select pg_get_userbyid(c.relowner) from (`+owned+`) o join pg_class c on c.oid = o.objid
		where type = 'table' and pg_get_userbyid(c.relowner) <> current_user`, r.ID)
	if err != nil || len(owners) == 0 {
		return err
	}
	return fmt.Errorf("the tables of view %s belong to user %s; rebuild it as that user", r.Name, owners[0])
}

// drop removes the record and its objects, within a transaction.
func (r *record) drop(ctx context.Context, db *pgx.Conn, order *lockOrder) error {
	if err := order.lock(ctx, db, r); err != nil {
		return err
	}
	if err := r.checkDependents(ctx, db); err != nil {
		return err
	}
	err := execAll(ctx, db, `select format('drop %s if exists %s cascade', `+keyword+`, identity) from (`+owned+`) o
		where not exists (select from pg_depend part
			where (part.classid, part.objid, part.objsubid, part.deptype) = (o.classid, o.objid, 0, 'i'))`, r.ID)
	if err != nil {
		return err
	}
	if err := exec(ctx, db, `drop schema if exists `+r.workshop()+` cascade`); err != nil {
		return err
	}
	return exec(ctx, db, `delete from quorate.views where id = $1`, r.ID)
}

// checkContained fails if this transaction has created or written a table outside the workshop.
func (r *record) checkContained(ctx context.Context, db *pgx.Conn) error {
	outside, err := texts(ctx, db, `select distinct format('%I.%I', n.nspname, c.relname)
		from pg_locks l join pg_class c on c.oid = l.relation join pg_namespace n on n.oid = c.relnamespace
		where l.pid = pg_backend_pid() and l.mode in ('RowExclusiveLock', 'ShareLock', 'AccessExclusiveLock')
		and c.relkind in ('r', 'p', 'v', 'm', 'f') and n.nspname not in ($1, 'quorate') and n.nspname !~ '^pg_'`, r.workshop())
	if err != nil || len(outside) == 0 {
		return err
	}
	return fmt.Errorf("the file changes %s, which is not one of the view's own tables, so a rebuild would change it twice; create each table before the first heading, and name it without a schema; --schema says where the tables go", strings.Join(outside, ", "))
}

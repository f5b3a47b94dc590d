package sqlview

import (
	"context"
)

// securables lists what has rights among the objects ours, by a name that is the same in any schema.
const securables = `select case relkind when 'S' then 'sequence' else 'table' end as kind, relname::text as name, '' as columns, c.oid::regclass::text as target,
		relowner as owner, relacl as acl, case relkind when 'S' then 's' else 'r' end::"char" as class
	from ours join pg_class c on (c.tableoid, c.oid) = (classid, objid) where relkind in ('r', 'p', 'v', 'm', 'S')
	union all
	select 'table', relname, format('(%I)', attname), c.oid::regclass::text, relowner, attacl, 'c'
	from ours join pg_class c on (c.tableoid, c.oid) = (classid, objid) join pg_attribute on attrelid = c.oid and attnum > 0 and not attisdropped
	where relkind in ('r', 'p', 'v', 'm')
	union all
	select 'routine', format('%s(%s)', proname, array(select typname from unnest(proargtypes) with ordinality a (t, n) join pg_type on oid = t order by n)),
		'', p.oid::regprocedure::text, proowner, proacl, 'f'
	from ours join pg_proc p on (p.tableoid, p.oid) = (classid, objid)`

// inheritGrants gives each object of the workshop the rights of the one that it replaces, instead of
// those that every new object gets. One without a predecessor gets the default privileges of its
// schema as well. used is nil if there is no view yet.
func (r *record) inheritGrants(ctx context.Context, db *conn, used *record) error {
	if used == nil {
		used = &record{}
	}
	return db.execAll(ctx, `with
		fresh as (with recursive `+withParts(inSchema(r.workshop()))+` `+securables+`),
		used as (with recursive `+withParts(used.owned())+` `+securables+`),
		defaults as (select *, replace(defaclobjtype, 'S', 's')::"char" as class from pg_default_acl),
		pairs as (
			select f.*, coalesce((select defaclacl from defaults d where (defaclrole, defaclnamespace, d.class) = (f.owner, 0, f.class)), acldefault(f.class, f.owner)) as initial,
				u.kind is not null as replaces,
				case when u.kind is not null then coalesce(u.acl, acldefault(u.class, u.owner))
				else (select defaclacl from defaults d join pg_namespace n on n.oid = defaclnamespace where (defaclrole, nspname, d.class) = (f.owner, $1, f.class)) end as wanted
			from fresh f left join used u using (kind, name, columns))
		select format(case step when 0 then 'revoke %s %s on %s %s from %s' else 'grant %s %s on %s %s to %s' end, privilege_type, columns, kind, target,
			case grantee when 0 then 'public' else grantee::regrole::text end) || case when step = 1 and is_grantable then ' with grant option' else '' end
		from pairs, lateral (values (0, case when replaces then initial end), (1, wanted)) s (step, list), aclexplode(nullif(list, '{}'))
		where grantee <> owner order by step`, r.Schema)
}

// grant runs the file's grants and revokes when its tables go into use, so that they win.
func (s *session) grant(ctx context.Context) error {
	for _, st := range s.File.setup {
		if !st.grants && !st.revokesInBlock() {
			continue
		}
		err := s.db.transact(ctx, func() error { return st.run(ctx, s.db) })
		if err != nil && !hasCode(err, "42P01", "42883", "42703") { // a later statement has renamed the object
			return s.File.blame(st, err)
		}
	}
	return nil
}

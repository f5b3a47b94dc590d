-- The parts of a view's objects, and what depends on them: see part in attachments.go. This text is
-- appended to the definition of the query "ours" (withParts). Names in the search path are not
-- qualified, so a recipe that is run with another path creates the same part for other tables.
found as (
  select classid, objid, false as outside from ours
  where not exists (select from pg_depend d
    where (d.classid, d.objid, d.objsubid) = (ours.classid, ours.objid, 0) and d.deptype in ('i', 'e', 'P'))
  union
  select d.classid, d.objid, true from pg_depend d join ours on (d.refclassid, d.refobjid) = (ours.classid, ours.objid)
  where (d.classid, d.objid) not in (table ours)
),
tables as (
  select c.tableoid as catalog, c.*, pg_describe_object(c.tableoid, c.oid, 0) as name, c.oid::regclass as t
  from ours join pg_class c on (c.tableoid, c.oid) = (ours.classid, ours.objid) where relkind in ('r', 'p', 'v', 'm')
),
columns as (
  select a.*, pg_describe_object('pg_class'::regclass, t, attnum) as name, tables.name as host, t, relispartition,
    pg_get_expr(d.adbin, t) as expression
  from tables join pg_attribute a on attrelid = t and attnum > 0 and not attisdropped
  left join pg_attrdef d on (adrelid, adnum) = (t, attnum)
  where relkind in ('r', 'p')
),
states (state, verb) as (values ('D'::"char", 'disable'), ('R', 'enable replica'), ('A', 'enable always')),
parts (step, name, host, recipe, outside, blocks_refill, shape) as (
  select 0, name, host, case when attgenerated <> '' then format('alter table %s add column %I %s generated always as (%s) %s',
      t, attname, format_type(atttypid, atttypmod), expression, case attgenerated when 's' then 'stored' else 'virtual' end) end,
    false, attgenerated = '', concat_ws(' ', format_type(atttypid, atttypmod), nullif(attcollation, 0)::regcollation, attidentity)
  from columns where attislocal
  union all
  select 1, what || ' ' || name, name, format('alter table %s %s alter %I %s', case when what <> 'not null of' then 'only' end, t, attname, change), false, false, ''
  from columns, lateral (values
    ('default value for', case when attgenerated = '' then 'set default ' || expression end),
    ('not null of', case when attnotnull then 'set not null' end),
    ('statistics target of', case when attstattarget >= 0 then 'set statistics ' || attstattarget end),
    -- PostgreSQL sets pg_attver itself, to a different value in each table.
    ('options of', 'set (' || (select string_agg(o, ', ') from unnest(attoptions) o where split_part(o, '=', 1) <> 'pg_attver') || ')'),
    ('compression of', 'set compression ' || case to_jsonb(columns)->>'attcompression' when 'l' then 'lz4' when 'p' then 'pglz' end),
    ('storage of', 'set storage ' || case nullif(attstorage, (select typstorage from pg_type where oid = atttypid))
      when 'p' then 'plain' when 'e' then 'external' when 'm' then 'main' when 'x' then 'extended' end)
  ) setting (what, change) where change is not null
  union all
  select case when con.contype = 'f' or outside then 3 else 2 end,
    replace(pg_describe_object(f.classid, f.objid, 0), 'rule _RETURN on ', ''),
    case when not outside then (select name from tables where t = coalesce(i.indrelid, con.conrelid, tg.tgrelid, p.polrelid, r.ev_class, pr.prrelid)) end,
    case
      when i.indexrelid is not null and not outside then replace(pg_get_indexdef(i.indexrelid, 0, true), ' ON ONLY ', ' ON ')
      when con.conrelid <> 0 and (not outside or con.contype = 'f') then format('alter table %s %s add constraint %I %s', con.conrelid::regclass,
        case when outside then format('drop constraint %I,', con.conname) end, con.conname, pg_get_constraintdef(con.oid))
      when tg.oid is not null and not outside then pg_get_triggerdef(tg.oid, true)
        || coalesce((select format('; alter table %s %s trigger %I', tg.tgrelid::regclass, verb, tg.tgname) from states where state = tg.tgenabled), '')
      when p.oid is not null then format('%s create policy %I on %s as %s for %s to %s %s %s',
        case when outside then format('drop policy %I on %s;', p.polname, p.polrelid::regclass) end, p.polname, p.polrelid::regclass,
        case when p.polpermissive then 'permissive' else 'restrictive' end,
        case p.polcmd when 'r' then 'select' when 'a' then 'insert' when 'w' then 'update' when 'd' then 'delete' else 'all' end,
        (select string_agg(case role when 0 then 'public' else role::regrole::text end, ', ') from unnest(p.polroles) role),
        'using (' || pg_get_expr(p.polqual, p.polrelid) || ')', 'with check (' || pg_get_expr(p.polwithcheck, p.polrelid) || ')')
      when r.rulename <> '_RETURN' and not outside then pg_get_ruledef(r.oid, true)
        || coalesce((select format('alter table %s %s rule %I', r.ev_class::regclass, verb, r.rulename) from states where state = r.ev_enabled), '')
      when r.rulename = '_RETURN' then (select format('create or replace view %s.%I %s as %s', v.relnamespace::regnamespace, v.relname,
          'with (' || array_to_string(v.reloptions, ', ') || ')', pg_get_viewdef(v.oid))
        from pg_class v where v.oid = r.ev_class and v.relkind = 'v' and pg_has_role(v.relowner, 'usage'))
      -- Row filters and column lists are not copied. PostgreSQL has them from version 15 on.
      when pr.oid is not null and to_jsonb(pr)->>'prqual' is null and to_jsonb(pr)->>'prattrs' is null
        then (select format('alter publication %I add table only %s', pubname, pr.prrelid::regclass)
          from pg_publication where oid = pr.prpubid and pg_has_role(pubowner, 'usage'))
    end,
    outside, outside and con.contype is not distinct from 'f' or coalesce(c.relkind in ('r', 'p', 'f'), false),
    concat(case when c.relkind in ('v', 'm') then pg_get_viewdef(c.oid) end, pg_get_expr(c.relpartbound, c.oid),
      (select concat(prosrc, regexp_replace(array_to_string(proconfig, ' '), '"quorate_build_[0-9]+", ', ''), prosecdef)
        from pg_proc where (tableoid, oid) = (f.classid, f.objid)))
  from found f
  left join pg_class c on (c.tableoid, c.oid) = (f.classid, f.objid)
  left join pg_index i on i.indexrelid = c.oid
  left join pg_constraint con on (con.tableoid, con.oid) = (f.classid, f.objid)
  left join pg_trigger tg on (tg.tableoid, tg.oid) = (f.classid, f.objid)
  left join pg_policy p on (p.tableoid, p.oid) = (f.classid, f.objid)
  left join pg_rewrite r on (r.tableoid, r.oid) = (f.classid, f.objid)
  left join pg_publication_rel pr on (pr.tableoid, pr.oid) = (f.classid, f.objid)
  where (f.classid <> 'pg_attrdef'::regclass or outside) and c.relnamespace is distinct from 'pg_toast'::regnamespace
    and con.conislocal is not false and con.contype is distinct from 'n'
  union all
  select 4, what || ' of ' || name, name, format('alter table %s %s', t, change), false, false, ''
  from tables, lateral (values
    ('row security', case when relrowsecurity then 'enable row level security' end),
    ('forced row security', case when relforcerowsecurity then 'force row level security' end),
    ('replica identity', 'replica identity ' || case relreplident when 'f' then 'full'
      when 'i' then (select 'using index ' || indexrelid::regclass from pg_index where indrelid = t and indisreplident) end)
    union all
    select 'option ' || option_name, format('set (%I = %L)', option_name, option_value) from pg_options_to_table(reloptions)
    union all
    select 'option toast.' || option_name, format('set (toast.%I = %L)', option_name, option_value)
    from pg_class toast, pg_options_to_table(toast.reloptions) where toast.oid = tables.reltoastrelid
    union all
    select 'clustering', 'cluster on ' || indexrelid::regclass from pg_index where indrelid = t and indisclustered
  ) setting (what, change) where change is not null
  union all
  -- The owner decides what an SQL view or a function may read.
  select 4, format('owner %s of %s', owner::regrole, pg_describe_object(classid, objid, 0)), pg_describe_object(classid, objid, 0), null, false, false, ''
  from ours join (select catalog, oid, relowner from tables where relkind in ('v', 'm') union all select tableoid, oid, proowner from pg_proc where prosecdef)
    o (class, id, owner) on (class, id) = (classid, objid)
  where pg_get_userbyid(owner) <> current_user
  union all
  select 5, what || ' on ' || pg_describe_object(classoid, objoid, objsubid), pg_describe_object(classoid, objoid, objsubid),
    format('%s on %s %s is %L', what, KEYWORD,
      regexp_replace(o.identity, '(^|[ (,])' || regexp_replace(quote_ident($1), '([^[:alnum:]_])', E'\\\\\\1', 'g') || '[.]', E'\\1', 'g'), text), false, false, ''
  from (select classoid, objoid, objsubid, 'comment' as what, description as text from pg_description
    union all select classoid, objoid, objsubid, format('security label for %I', provider), label from pg_seclabel) note
  join ours on (classid, objid) = (classoid, objoid), pg_identify_object(classoid, objoid, objsubid) o
)
select name, coalesce(host, ''), coalesce(recipe, ''), shape, outside, blocks_refill from parts order by step, name

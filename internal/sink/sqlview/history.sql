-- Additions to the schema of 0.4.0. Its processes advance a checkpoint without changing these columns,
-- so each names the checkpoint for which it holds.
alter table quorate.views
  add column if not exists history text not null default '', -- "incarnation position history"
  add column if not exists outdated bigint[], -- the incarnation and position at which the store was found to lack applied events; empty if that was in another cluster
  add column erased_time bigint[]; -- the incarnation, number and Unix microseconds of the erasure at the mark
alter table quorate.positions add column if not exists history text not null default '',
  add column if not exists outdated bigint[], add column erased_time bigint[];

-- The store may be given as name@incarnation.
create or replace function quorate.wait_for(store text, view text, "position" bigint, timeout interval default '5s')
returns void language plpgsql as $$
declare
  deadline timestamptz := clock_timestamp() + timeout;
  wanted bigint := nullif(split_part(store, '@', 2), '');
  reached bigint;
  earlier boolean;
begin
  store := split_part(store, '@', 1);
  if strpos(store, '*') > 0 then
    raise 'a position belongs to one store; give its name instead of the pattern %', store;
  end if;
  loop
    select v.position, v.outdated in ('{}', array[v.incarnation, v.position]) or v.incarnation < wanted into reached, earlier
    from quorate.views v where v.store = wait_for.store and v.name = wait_for.view and not v.rebuilding;
    if not found then
      select min(coalesce(p.position, 0)), bool_or(v.outdated = '{}' or p.outdated = array[p.incarnation, p.position] or p.incarnation < wanted)
      into reached, earlier from quorate.views v
      left join lateral (select * from quorate.positions p where p.view = v.id and p.store = wait_for.store offset 0) p on true
      where wait_for.store like replace(replace(v.store, '_', E'\\_'), '*', '%') and v.name = wait_for.view and not v.rebuilding;
    end if;
    if reached is null then
      raise 'store % has no view % in this database', store, view;
    end if;
    exit when case when earlier then 0 else reached end >= "position";
    if clock_timestamp() >= deadline then
      if earlier and reached > 0 then
        raise 'view % has the events of an earlier store %; see quorate view status', view, store;
      end if;
      raise 'view % is at position %, and has not reached % within %', view, reached, "position", timeout;
    end if;
    perform pg_sleep(0.005);
  end loop;
end $$;

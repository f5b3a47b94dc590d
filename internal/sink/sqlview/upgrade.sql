-- Additions to the schema of 0.3.0. Processes of 0.3.0 ignore them.
alter table quorate.views
  add column checked boolean not null default false, -- the file was audited when the view was built
  add column made text[] not null default '{}', -- the indexes, columns and so on that events have created
  add column cluster text not null default '', -- the id of the cluster that the events came from
  add column worker text not null default '', -- the process that has the lease
  add column worker_pid integer, -- its session; null if it connects through a pool
  add column seen timestamptz not null default now(), -- when it last renewed the lease
  add column erased_at timestamptz, -- when erasures were last followed
  add column erased_last bigint not null default 0; -- the last erasure run; exceeds erased while the view is stopped

-- The checkpoints of views of patterns. The pattern itself is in quorate.views.store.
create table quorate.positions (
  view bigint not null references quorate.views on delete cascade,
  store text not null,
  incarnation bigint not null default 0, -- these columns are as in quorate.views
  position bigint not null default 0,
  event_position bigint not null default 0,
  event_id text not null default '',
  erased_incarnation bigint not null default 0,
  erased bigint not null default 0,
  erased_last bigint not null default 0,
  primary key (view, store)
);

-- The stores of a pattern whose last attempt has failed.
create table quorate.stuck (
  view bigint not null references quorate.views on delete cascade,
  store text not null,
  since timestamptz not null,
  error text not null,
  primary key (view, store)
);

alter table quorate.parked
  add column store text not null default '', -- empty if 0.3.0 has parked the event
  drop constraint parked_pkey,
  add primary key (view, store, position);

create or replace function quorate.wait_for(store text, view text, "position" bigint, timeout interval default '5s')
returns void language plpgsql as $$
declare
  deadline timestamptz := clock_timestamp() + timeout;
  reached bigint;
begin
  if strpos(store, '*') > 0 then
    raise 'a position belongs to one store; give its name instead of the pattern %', store;
  end if;
  loop
    select v.position into reached from quorate.views v
    where v.store = wait_for.store and v.name = wait_for.view and not v.rebuilding;
    if not found then
      select min(coalesce((select p.position from quorate.positions p where p.view = v.id and p.store = wait_for.store), 0))
      into reached from quorate.views v
      where wait_for.store like replace(replace(v.store, '_', E'\\_'), '*', '%') and v.name = wait_for.view and not v.rebuilding;
    end if;
    if reached is null then
      raise 'store % has no view % in this database', store, view;
    end if;
    exit when reached >= "position";
    if clock_timestamp() >= deadline then
      raise 'view % is at position %, and has not reached % within %', view, reached, "position", timeout;
    end if;
    perform pg_sleep(0.005);
  end loop;
end $$;

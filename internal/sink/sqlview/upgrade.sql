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

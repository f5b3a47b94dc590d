-- The columns that 0.3.0 lacks. Its processes ignore them.
alter table quorate.views
  add column checked boolean not null default false, -- the catalog was asked what the file does
  add column made text[] not null default '{}', -- the indexes, columns and so on that events have made
  add column worker text not null default '', -- the process that has the lease
  add column worker_pid integer, -- its session; null behind a pool
  add column seen timestamptz not null default now(), -- when it has last renewed the lease
  add column erased_at timestamptz, -- when erasures were last followed
  add column erased_last bigint not null default 0; -- the last of those; beyond erased while the view is stopped

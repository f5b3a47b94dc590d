-- What quorate view keeps in a database, besides the tables of the views.

create table quorate.views (
  id bigint generated always as identity primary key, -- a rebuild gets a new id
  store text not null,
  name text not null,
  rebuilding boolean not null,
  schema text not null,
  incarnation bigint not null default 0,
  position bigint not null default 0,
  event_position bigint not null default 0, -- of the last event that was selected
  event_id text not null default '',
  erased_incarnation bigint not null default 0,
  erased bigint not null default 0, -- the last erasure that was followed
  created timestamptz not null default now(),
  updated timestamptz not null default now(),
  error text not null default '', -- why the view has stopped
  source text not null,
  objects jsonb not null default '[]', -- what the file has created
  unique (store, name, rebuilding)
);

create table quorate.parked (
  view bigint not null references quorate.views on delete cascade,
  position bigint not null,
  stream text not null,
  type text not null,
  error text not null,
  parked timestamptz not null default now(),
  primary key (view, position)
);

-- The fields are those of appendEvent in event.go. With "offset 0", a statement parses the JSON
-- once, and only if it uses it.
create view quorate.event as
select split_part(e, E'\x01', 1) as store,
  split_part(e, E'\x01', 2)::bigint as position,
  split_part(e, E'\x01', 3) as stream,
  split_part(e, E'\x01', 4)::bigint as version,
  split_part(e, E'\x01', 5) as id,
  split_part(e, E'\x01', 6) as type,
  split_part(e, E'\x01', 7)::timestamptz as time,
  split_part(e, E'\x01', 8)::timestamptz as taken,
  string_to_array(split_part(e, E'\x01', 9), ',') as tags,
  nullif(split_part(e, E'\x01', 10), '')::jsonb as metadata,
  nullif(split_part(e, E'\x01', 11), '')::jsonb as data,
  decode(nullif(split_part(e, E'\x01', 12), ''), 'base64') as bytes
from (select current_setting('quorate.event', true) as e) setting
where e <> ''
offset 0;

-- The hash that replaces the name of an erased stream. The function may be used in an index.
create function quorate.hash(stream text) returns text language sql immutable strict parallel safe
as $$ select encode(sha256(convert_to(stream, 'UTF8')), 'hex') $$;

package sinks

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// viewTests runs each test with a store and a database that are named after the test.
func viewTests(t *testing.T, tests map[string]func(*viewShop)) {
	c, pg := testcluster.Start(t, 1), testcluster.StartPostgres(t)
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(newViewShop(t, c, pg, name)) })
	}
}

// asAdmin runs statements as the superuser.
func (s *viewShop) asAdmin(sql string) string {
	s.Helper()
	admin := *s
	admin.url = s.pg.URLOf("postgres", s.name)
	return admin.sql(sql)
}

// gets waits until the query returns the wanted result.
func (s *viewShop) gets(sql, want string) {
	s.Helper()
	testcluster.Eventually(s.T, sql, func() error {
		got, err := s.try(sql)
		if err == nil && got != want {
			err = fmt.Errorf("got %s, want %s", got, want)
		}
		return err
	})
}

const leftOversSQL = `select count(*) + (select count(*) from quorate.views where rebuilding) from pg_namespace where nspname ~ '^quorate_build'`

func TestViewsAreExact(t *testing.T) {
	t.Parallel()
	viewTests(t, map[string]func(*viewShop){
		"inexact": viewRefusesTheInexact, "allowed": viewAllowsTheExact,
		"created": viewOwnsWhatEventsCreate, "older": viewOfAnOlderFile, "oddities": viewOfOddValues,
		"parking": viewParksByCause, "stopped": viewErasesWhileStopped,
		"hidden": viewOwesWhatAPolicyHides, "outdated": viewErasesWhileOutdated,
	})
}

// viewRefusesTheInexact: SQL that might not give the same rows every time is refused. Each refusal names the
// line, and leaves the database as it was.
func viewRefusesTheInexact(s *viewShop) {
	s.add("a A 1")
	s.view("rebuild", s.file("counts", countsSQL)).Ends(0)
	s.sql(`create function gross() returns int return 2; create type size as enum ('s'); create table others (n int); create sequence numbers;
		create function nothing() returns trigger language plpgsql as 'begin return new; end'`)
	s.asAdmin("create foreign data wrapper w; create server far foreign data wrapper w; " +
		"grant usage on foreign server far to inexact")
	const catalog = `select md5(string_agg(row, '' order by row)) from (
		select oid || relname from pg_class union all select p::text from pg_proc p where oid > 16383 union all select e::text from pg_enum e
		union all select tgname::text from pg_trigger union all select polname::text from pg_policy union all select conname::text from pg_constraint
		union all select n::text from pg_namespace n where nspname !~ '^pg_' union all select relacl::text from pg_class) all_rows (row)`
	before := s.sql(catalog)
	for _, row := range []struct{ setup, handler, words string }{
		{setup: "create unlogged table u ()", words: "table u is unlogged"},
		{setup: "do 'begin alter table counts set unlogged; end'", words: "table counts is unlogged"},
		{setup: "create unlogged sequence u", words: "sequence u is unlogged"},
		{setup: "create type span as range (subtype = int)", words: "range type"},
		{setup: "create foreign table f () server far", words: "foreign table, such as f"},
		{setup: "create or replace function public.gross() returns int return 100", words: "function public.gross()"},
		{setup: "create type public.more as (n int)", words: "type public.more"},
		{setup: "alter type size add value 'm'", words: "type public.size"},
		{
			setup: "create trigger t before insert on others execute function nothing()",
			words: "trigger t on public.others",
		},
		{setup: "create policy p on others using (true)", words: "public.others"},
		{setup: "do 'begin drop table public.counts; end'", words: "an object that it drops"},
		{setup: "do 'begin drop function gross; end'", words: "an object that it drops"},
		{setup: "do 'begin create schema more; end'", words: "schema more"},
		{setup: "create publication p for table counts", words: "publication p"},
		{setup: "create sequence public.more", words: "public.more"},
		{setup: "do 'begin set timezone = ''Asia/Tokyo''; end'", words: "session"},
		{setup: "select set_config('app.tenant', 'a', false)", words: "session"},
		{setup: "set role inexact", words: "ALTER ROLE"},
		{setup: "listen news", words: "leave LISTEN out"},
		{setup: "select 1; -- on B", words: "looks like a heading"},
		{setup: "/* on B */ select 1", words: "looks like a heading"},
		{handler: "set local time zone 'Asia/Tokyo'", words: "other events of the same transaction"},
		{handler: "do 'begin set local timezone = ''Asia/Tokyo''; end'", words: "session"},
		{handler: "do 'begin set app.tenant = 1; end'", words: "session"},
		{handler: "insert into counts select count(*) from public.counts", words: "reads public.counts"},
		{handler: "select pg_advisory_lock(1)", words: "pg_advisory_xact_lock"},
		{
			handler: "do 'begin execute ''create table public.of_'' || (select stream from event) || ''()''; end'",
			words:   "public.of_a",
		},
		{handler: "create unlogged table if not exists u ()", words: "unlogged"},
		{handler: "truncate others", words: "public.others"},
	} {
		line := "counts.sql:3:"
		if row.handler != "" {
			line = "counts.sql:6:"
		}
		file := fmt.Sprintf("create table counts (n int); grant all on others to public;\nselect 1;\n%s\n;-- comment\n"+
			"-- on A\n%s;\nselect 1", row.setup, row.handler)
		s.view("rebuild", s.file("counts", file)).Ends(1, line, row.words)
		if s.sql(catalog) != before {
			s.Fatalf("%+v has changed the database", row)
		}
	}
	lookingFile := s.file("looking", `do 'begin if not exists (select from pg_type where typname = ''stage'') then create type stage as enum (); end if; end';
		create table stages (s stage);`+"\n-- on A\nselect 1")
	s.view("rebuild", lookingFile).Ends(0)
	s.view("rebuild", lookingFile).Ends(1, "uses type public.stage")
	s.has(leftOversSQL, "0")
}

// viewAllowsTheExact: rows are the same whether events come together or one by one, and after a restart.
func viewAllowsTheExact(s *viewShop) {
	s.sql("create table countries (code text primary key); insert into countries values ('de'); " +
		"create publication live")
	s.asAdmin(`create table ddl (tag text); create function ddl() returns event_trigger security definer language plpgsql as 'begin insert into public.ddl values (tg_tag); end';
		create event trigger ddl on ddl_command_end when tag in ('CREATE TABLE') execute function ddl()`)
	file := s.file("days", `
set statement_timeout = 0; set check_function_bodies = false; reset check_function_bodies;
set time zone 'Asia/Tokyo'; SET SESSION datestyle TO German;
do $$ begin if not exists (select from pg_roles where rolname = 'viewer') then create role viewer; end if; grant usage on schema public to viewer;
  grant execute on function quorate.wait_for to viewer; end $$;
create temp table seed as select 'de' as code;
create table days (id text primary key, day text, country text default 'de' references countries);
create table audit (id text, saw text, scratch bigint);
create collation plain from "C";
create text search configuration words (copy = simple);
create aggregate total (int) (sfunc = int4pl, stype = int);
create operator === (function = int4eq, leftarg = int, rightarg = int);
alter publication live add table days;
grant select on days to viewer;
create function note() returns trigger language plpgsql as $$
begin insert into audit select new.id, stream, (select count(*) from scratch) from event; return null; end $$;
create constraint trigger note after insert on days deferrable initially deferred for each row execute function note();
-- on A
select 1 / (current_setting('app.tenant') = '' and current_setting('timezone') = 'Asia/Tokyo')::int;
select set_config('app.tenant', stream, true), coalesce(null, false) from event;
create temp table if not exists scratch (n int);
insert into scratch values (1);
insert into days select current_setting('app.tenant'), time::date::text from event;
select set_config('timezone', 'UTC', true);`)
	add := func(stream string) {
		_, err := s.store.Append(s.Context(), stream,
			[]api.NewEvent{{Type: "A", Time: new(time.Date(2026, 3, 4, 20, 0, 0, 0, time.UTC))}}, client.Any)
		s.must(err)
	}
	const rows = "select id, day, saw, scratch, " +
		"has_table_privilege('viewer', 'days', 'select') from days join audit using (id) order by 1"
	add("a")
	add("b")
	s.view("run", file).Says("caught up").Kill()
	add("c")
	run := s.view("run", file).Says("caught up")
	for range 2 {
		s.has(rows, "a|05.03.2026|a|1|t, b|05.03.2026|b|1|t, c|05.03.2026|c|1|t")
		s.view("rebuild", file).Ends(0)
	}
	if out := run.Output(); strings.Contains(out, "refused") {
		s.Errorf("it warns:\n%s", out)
	}
}

func viewOwnsWhatEventsCreate(s *viewShop) {
	s.sql("create table others (n int) partition by list (n)")
	file := s.file("usage", `create table usage (tenant text) partition by list (tenant);
-- on A
do $$ declare tenant text := (select stream from event); begin
  execute format('create table %I partition of usage for values in (%L)', 'usage_' || tenant, tenant);
  begin execute format('create table %I (n serial primary key)', 'own_' || tenant); exception when duplicate_table then null; end;
  execute format('alter table %I add extra int not null default 1; create policy open on %1$I using (true); create index on %1$I (extra)', 'own_' || tenant);
  insert into usage values (tenant);
end $$;`)
	const tables = "select string_agg(tablename, ' ' order by tablename) from pg_tables where schemaname = 'public'"
	s.add("a A 1")
	run := s.view("run", file).Says("caught up")
	s.view("rebuild", file).Ends(0)
	s.sql(`create function theirs() returns trigger language plpgsql as 'begin create table if not exists others_all partition of others default; return new; end';
		create trigger theirs after insert on usage for each row execute function theirs()`)
	s.add("b A 1", "c A 1")
	s.await("usage")
	run.Kill()
	sql, err := os.ReadFile(file)
	s.must(err)
	file = s.file("usage", regexp.MustCompile(`.*add extra.*`).ReplaceAllString(string(sql), ""))
	_, err = s.store.DeleteStream(s.Context(), "c", api.DeleteStreamRequest{})
	s.must(err)
	s.view("rebuild", file).Ends(0)
	s.has(tables, "others others_all own_a own_b usage usage_a usage_b")
	s.has("select count(*), (select count(*) from pg_attribute where attname = 'extra') from pg_policy", "0|0")
	s.add("d A 1")
	s.view("run", file).Says("caught up").Kill()
	s.view("delete", "usage").Ends(0)
	s.has(tables, "others others_all")
}

// viewOfAnOlderFile sets up the database as 0.3.0 leaves it, with a SQL file that is refused when a view is
// built.
func viewOfAnOlderFile(s *viewShop) {
	s.add("a A 1")
	s.view("rebuild", s.file("counts", countsSQL)).Ends(0)
	source := "create or replace function public.gross() returns int return 2; -- on purpose\n" +
		strings.Replace(countsSQL, "create", "create unlogged", 1) + "insert into others values (gross());"
	s.sql(`alter table quorate.views drop cluster, drop checked, drop made, drop worker, drop worker_pid, drop seen, drop erased_at, drop erased_last, drop history, drop outdated, drop erased_time;
		drop table quorate.positions, quorate.stuck; alter table quorate.parked drop store, add primary key (view, position);
		update quorate.views set source = $s$` + source + `$s$;
		alter table counts set unlogged; create table others (n int); create function gross() returns int return 3`)
	s.view("status").Ends(0, "stopped")
	file := s.file("counts", source)
	s.add("a A 2")
	waiting := s.connect("select")
	stop := s.repeat(time.Millisecond, func(int) error { // keeps a lock on quorate.views all the time
		waiting.Exec(s.Context(), "select quorate.wait_for('older', 'counts', 2, '2 s')")
		return nil
	})
	defer stop()
	for range 2 {
		s.view("run", file).Says("caught up", "next rebuild is refused", "looks like a heading",
			"function public.gross()", "counts.sql:2: table counts is unlogged", "writes others").Kill()
	}
	s.has("select counts.n, others.n from counts, others", "2|3")
	s.view("rebuild", file).Ends(1, "counts.sql:1:")
	s.view("rebuild", s.file("counts", countsSQL)).Ends(0)
}

func viewOfOddValues(s *viewShop) {
	var events []api.NewEvent
	for _, odd := range []string{
		`"tea\u0000"`, `{"\u0000":1}`, `"\\u0000"`, `"\ud83d"`, `"\ude00\ud83d\ude00"`, "1e131072",
		"1e131071", "1e-16384", "-1.5e-16382", "0e99999999999",
		"0." + strings.Repeat("1", 20000), strings.Repeat(`{"a":`, 9996) + "1" + strings.Repeat("}", 9996),
	} {
		value := json.RawMessage(`{"n":1,"odd":` + odd + `}`)
		events = append(events, api.NewEvent{Type: "A", Data: value, Metadata: value})
	}
	events[0].Time = new(time.Date(1, 2, 3, 0, 0, 0, 0, time.UTC))
	_, err := s.store.Append(s.Context(), "a", events, client.Any)
	s.must(err)
	s.view("rebuild", s.file("seen", "create table seen as table event;\n-- on A\ninsert into seen table event")).
		Ends(0, "jsonb cannot hold")
	s.has("select sum((data->'n')::int), count(*) filter (where data = metadata), min(time) from seen",
		"12|12|0001-02-03 00:00:00+00")
	s.has("select position from seen where bytes is null order by 1", "3, 7, 9, 12")
	s.has("select data->>'odd', convert_from(bytes, 'UTF8') from seen where position in (1, 5) order by position",
		"tea\ufffd"+`|{"n":1,"odd":"tea\u0000"}, `+"\ufffd😀"+`|{"n":1,"odd":"\ude00\ud83d\ude00"}`)
}

// viewParksByCause: an event that fails because of a value is parked, whatever the SQLSTATE. One that fails
// because of a mistake in the file is not.
func viewParksByCause(s *viewShop) {
	file := `create extension ltree; create table t (x text primary key); create table own (x text);
alter table own enable row level security, force row level security; create policy p on own using (x = 'me');
create function x() returns text return (select data #>> '{}' from event);
`
	rows := [][2]string{
		{"select to_tsquery('simple', x())", "green tea"}, {"select x()::tsvector", "'a"},
		{"select x()::jsonpath", "$.("}, {"select x()::ltree", "a..b"},
		{"select now() at time zone x()", "Mars"}, {"select date_trunc(x(), interval '1 day')", "week"},
		{"select 'a' ~ x()", "("}, {"select x()::regrole", "nobody"},
		{"insert into own values (x())", "you"},
		{"insert into t select string_agg(md5(x() || i), '') from generate_series(1, 999) i", "long"},
		{"do 'begin raise undefined_table; end'", ""}, {"select x()::xml", "<a"},
		{"select x()::timestamptz", "294277-01-01"},
	}
	for i, row := range rows {
		file += fmt.Sprintf("-- on T%d\n%s;\n", i, row[0])
		s.add(fmt.Sprintf("a T%d %q", i, row[1]))
	}
	s.view("rebuild", s.file("v", file), "--on-error", "park").Ends(0, fmt.Sprint(len(rows), " events are parked"))
	s.add("a B 1")
	for _, fault := range []string{
		"perform from missing", "perform missing()", "truncate missing", "select 1",
		"insert into own values (1) on conflict (x) do nothing",
		"perform from pg_authid", "execute ''selec 1''", "commit",
		"declare r record; begin select 1 as a into r; perform r.b; end",
	} {
		s.view("rebuild", s.file("v", file+"-- on B\ndo 'begin "+fault+"; end'"),
			"--on-error", "park").Ends(1, "fix the cause")
	}
}

const peopleSQL = `create table people (id text, age int);
-- on A
insert into people select stream, data::int from event;
-- on $erased
delete from people using event where quorate.hash(people.id) = event.stream;`

// viewOwesWhatAPolicyHides: if row-level security hides a row from the delete, the erasure is not
// acknowledged.
func viewOwesWhatAPolicyHides(s *viewShop) {
	file := s.file("people", peopleSQL)
	s.add("a A 1", "b A 2")
	run := s.view("run", file).Says("caught up")
	testcluster.Eventually(s.T, "the view is a follower", func() error {
		info, err := s.store.Subscription("people").Info(s.Context())
		if err == nil && info.Erasures != api.FollowerDone {
			err = fmt.Errorf("%+v", info)
		}
		return err
	})
	s.sql("alter table people enable row level security, force row level security; " +
		"create policy r on people for select using (true)")
	s.erase("a")
	run.Says("forced row security")
	s.gets("select erased_last from quorate.views", "1")
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
	s.c.StartCommand(s.T, nil, "subscription", "info", s.name, "people", "--json").Ends(0, `"erasures":"owing"`)
	s.sql("create policy own on people to hidden using (true)")
	s.view("run", file)
	s.c.StartCommand(s.T, nil, "stream", "erased", s.name, "--followers", "--wait", "1m").Ends(0)
	s.has("select id from people", "b")
}

func viewErasesWhileOutdated(s *viewShop) {
	file, backup := s.file("people", peopleSQL), filepath.Join(s.dir, "backup")
	s.add("a A 1")
	s.c.StartCommand(s.T, nil, "backup", s.name, backup).Ends(0)
	s.add("b A 2")
	s.view("rebuild", file).Ends(0)
	_, err := s.cl.DeleteStore(s.Context(), s.name, api.ConfigDeleteRequest{})
	s.must(err)
	s.c.StartCommand(s.T, nil, "restore", s.name, backup).Ends(0)
	s.erase("a")
	for range 2 {
		s.view("run", file).Ends(1, "older backup")
		s.has("select id from people", "b")
	}
}

// viewErasesWhileStopped: neither a stopped view nor an interrupted rebuild keeps an erased person.
func viewErasesWhileStopped(s *viewShop) {
	file := s.file("people", peopleSQL)
	s.add("a A 1", "b A 2", "c A 3")
	run := s.view("run", file).Says("caught up")
	reader := s.connect("begin; table people")
	s.view("rebuild", file).Says("readers hold").Kill()
	reader.Close(s.Context())
	s.has(leftOversSQL, "2")
	s.erase("a")
	s.gets(leftOversSQL, "0")

	s.add(`d A "none"`)
	run.Ends(1, "position 4")
	s.erase("b")
	s.view("run", file).Ends(1, "position 4")
	s.has("select id from people", "c")
	s.c.StartCommand(s.T, nil, "stream", "erased", s.name, "b", "--followers", "--wait", "1m").Ends(0, "people")
	s.erase("d")
	s.view("run", file).Says("caught up")
	s.has("select error from quorate.views", "")
}

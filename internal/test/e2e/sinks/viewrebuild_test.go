package sinks

import (
	"errors"
	"os/exec"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestViewRebuilds(t *testing.T) {
	t.Parallel()
	viewTests(t, map[string]func(*viewShop){
		"attached": viewKeepsAttachments, "refill": viewRefillsItsTables, "rights": viewKeepsRights,
		"lost": viewNamesWhatItWouldLose, "snapshot": viewAwaitsSnapshots, "granting": viewGrantsInOrder,
		"drift": viewRestoresDefinitions, "vacuumed": viewRebuildsDuringAVacuum,
	})
}

const ordersSQL = `create table orders (id text primary key, customer text);
create index own on orders (customer);
-- on A
insert into orders (id, customer) select stream, data #>> '{}' from event;
`

// changedOrdersSQL has one more column, and lacks the index.
var changedOrdersSQL = strings.NewReplacer("customer text", "customer text, more int",
	"create index own on orders (customer);", "").Replace(ordersSQL)

// viewKeepsAttachments: a rebuild keeps what users have attached to the tables. It compares dumps of the
// schema, so it also notices changes to objects that it does not check by name.
func viewKeepsAttachments(s *viewShop) {
	e2e.Needs(s.T, "pg_dump")
	s.add(`o1 A "clerk"`, `o2 A "other"`)
	s.view("rebuild", s.file("orders", ordersSQL)).Ends(0)
	s.sql(`create role clerk; grant clerk to attached; grant select on orders to clerk; grant update (customer) on orders to clerk with grant option;
		alter table orders enable row level security, replica identity full, set (fillfactor = 70), alter customer set default 'x', alter customer set not null,
			add check (id <> ''), add unique (customer, id), add words tsvector generated always as (to_tsvector('simple', customer)) stored;
		create policy mine on orders for select to clerk using (customer = current_user);
		create policy "no 'x'" on orders as restrictive with check (customer <> 'x');
		create index theirs on orders using gin (words) where id > 'a';
		create table log (id text);
		create function logged() returns trigger language plpgsql as 'begin insert into log values (new.id); return new; end';
		create trigger logged after insert on orders for each row execute function logged();
		create trigger off after update on orders for each row execute function logged(); alter table orders disable trigger off;
		create rule told as on delete to orders do also notify gone; alter table orders disable rule told;
		alter table orders alter customer set storage external, alter customer set statistics 500, alter id set (n_distinct = 5),
			alter id set compression pglz, set (toast.autovacuum_enabled = false), cluster on orders_pkey;
		comment on table orders is 'it''s'; comment on column orders.id is 'key'; comment on index theirs is 'words'; comment on index orders_pkey is 'key'; comment on policy mine on orders is 'own';
		create view report with (security_barrier) as select id from orders; create view of_report as table report; grant select on report to clerk;
		create publication live for table orders`)
	dump := func() string {
		var lines []string
		text, err := exec.Command("pg_dump", "--schema-only", "--exclude-schema", "quorate", s.url).Output()
		s.must(err)
		for line := range strings.Lines(string(text)) {
			if !strings.HasPrefix(line, `\`) && !strings.HasPrefix(line, "--") &&
				!strings.Contains(line, "INDEX own") && line != "    more integer,\n" && line != "\n" {
				lines = append(lines, line)
			}
		}
		return strings.Join(lines, "")
	}
	for i, step := range []struct{ sql, says string }{
		{ordersSQL, "their rows are replaced"}, {changedOrdersSQL, "copy the tables again"}, {ordersSQL, "kept="},
	} {
		if i == 2 {
			s.sql(`create table notes (id text references orders on delete cascade); insert into notes values ('o1');
				create policy theirs on notes using (id in (select id from orders))`)
		}
		before := dump()
		s.view("rebuild", s.file("orders", step.sql)).Ends(0, step.says)
		if after := dump(); after != before {
			s.Fatalf("rebuild %d has changed\n%s\ninto\n%s", i, before, after)
		}
		s.has("select to_regclass('own') is null, (select count(*) from log), count(*) from of_report",
			map[bool]string{true: "t|0|2", false: "f|0|2"}[i == 1])
		s.has("set role clerk; select id from orders", "o1")
	}
	s.view("rebuild", s.file("orders", ordersSQL)).Ends(0)
	s.has("table notes", "o1")
	s.view("rebuild", s.file("orders", ordersSQL), "--schema", "moved").Ends(0)
	s.has("select count(*), obj_description('moved.orders'::regclass) from of_report", "2|it's")
}

// viewRefillsItsTables: a subscriber gets the new rows, and the view continues with them.
func viewRefillsItsTables(s *viewShop) {
	const setup = `create type kind as enum ('A'); create type pair as (k kind, f float8);
create table parents (id serial primary key, n int generated always as identity, k kind[], p pair, twice int generated always as (2 * n) stored);
create table children (id int primary key references parents on delete restrict, v int) partition by range (id);
create table children_all partition of children default;
create table log (id int);
create function logged() returns trigger language plpgsql as 'begin insert into log values (new.id); return new; end';
create trigger logged after insert on children for each row execute function logged();
create materialized view total as select sum(v) from children;
-- on A
with p as (insert into parents (k, p) values ('{A}', ('A', 0.1)) returning id) insert into children select p.id, FACTOR * data::int from p, event;
refresh materialized view total;`
	const rows = "select max(id), max(twice), min(p::text), (select count(*) from log), (table total), " +
		"(table analysis) from parents"
	s.add("a A 1", "a A 2")
	s.view("run", s.file("v", strings.Replace(setup, "FACTOR", "1", 1))).Says("caught up")
	s.asAdmin("create view analysis as select sum(v) from children; grant select on analysis to public; " +
		"create publication live for table children, parents")
	s.asAdmin("select pg_create_logical_replication_slot('live', 'test_decoding')")
	report := s.connect("begin isolation level repeatable read; table children")
	s.view("rebuild", s.file("v", strings.Replace(setup, "FACTOR", "10", 1))).Ends(0, "their rows are replaced")
	var sum int
	if err := report.QueryRow(s.Context(), "table analysis").Scan(&sum); err != nil || sum != 3 {
		s.Errorf("a report that began earlier sees %d: %v", sum, err)
	}
	s.has(rows, "2|4|(A,0.1)|2|30|30")
	if got := s.asAdmin(
		"select data from pg_logical_slot_get_changes('live', null, null) where data ~ 'public.children'",
	); !strings.Contains(got, "DELETE: id[integer]:2") || !strings.Contains(got, "v[integer]:20") {
		s.Errorf("the changes are %s", got)
	}
	s.add("a A 3")
	s.await("v")
	s.has(rows, "3|6|(A,0.1)|3|60|60")
	s.has(leftOversSQL, "0")
}

func viewKeepsRights(s *viewShop) {
	s.add(`o1 A "c"`)
	s.sql("create role everyone; create role given; create role taken; " +
		"alter default privileges grant select on tables to everyone")
	const more = "create function f(orders) returns int return 1; create sequence numbers;\n"
	file := func(statements string) string {
		return s.file("orders", strings.Replace(ordersSQL, "-- on", more+statements+"\n-- on", 1))
	}
	const rights = `select rolname, has_table_privilege(oid, 'orders', 'select'), has_function_privilege(oid, 'f(orders)', 'execute'), has_sequence_privilege(oid, 'numbers', 'usage')
		from pg_roles where rolname in ('everyone', 'given', 'taken') order by 1`
	s.view("rebuild", file("grant select on orders to taken; alter table orders enable row level security;")).Ends(0)
	s.sql("revoke select on orders from everyone; revoke execute on function f from public; " +
		"grant execute on function f to given, taken; grant usage on numbers to given")
	s.view("rebuild", file("revoke all on orders from taken; grant select on orders to given; "+
		"do 'begin revoke all on function f(orders) from taken; end';")).Ends(0, "row security of table orders")
	s.has(rights, "everyone|f|f|f, given|t|t|t, taken|f|f|f")
}

func viewNamesWhatItWouldLose(s *viewShop) {
	s.add(`o1 A "c"`, `o2 A "c"`)
	s.view("rebuild", s.file("orders", ordersSQL)).Ends(0)
	smaller := s.file("orders", "create table orders (id text primary key);\n-- on A\n"+
		"insert into orders select stream from event where position = 1")
	for _, row := range [][3]string{
		{"alter table orders add note text", "column note of table orders", "alter table orders drop note"},
		{"create index theirs on orders (lower(customer))", "index theirs", "drop index theirs"},
		{"create policy p on orders using (customer = user)", "policy p on table orders", "drop policy p on orders"},
		{"create view v as select customer from orders", "view v", "drop view v"},
		{"create view v as select id from orders; alter view v owner to postgres", "view v", "drop view v"},
		{"create function f() returns bigint return (select count(*) from orders)", "function f()", "drop function f"},
		{"create table child () inherits (orders)", "table child", "drop table child"},
		{"create table notes (id text references orders on delete cascade); insert into notes values ('o2'); " +
			"alter table notes owner to lost", "constraint notes_id_fkey", "drop table notes"},
		{"create statistics st on id, customer from orders", "statistics object st", "drop statistics st"},
		{"create publication p for table orders where (id > 'a'); alter publication p owner to lost",
			"publication p", "drop publication p"},
	} {
		s.asAdmin(row[0])
		s.view("rebuild", smaller).Ends(1, "stay as they are", row[1])
		s.has(leftOversSQL, "0")
		s.has("select count(customer) from orders", "2")
		s.asAdmin(row[2])
	}
	s.sql("comment on column orders.customer is 'goes with its column'")
	s.view("rebuild", smaller).Ends(0)
}

// viewAwaitsSnapshots: a transaction that began before a rebuild, and reads the table only later, never finds
// it empty.
func viewAwaitsSnapshots(s *viewShop) {
	s.add(`o1 A "c"`)
	s.view("rebuild", s.file("orders", ordersSQL)).Ends(0)
	report := s.connect("set application_name = 'monthly'; begin isolation level repeatable read; select 1")
	rebuild := s.view("rebuild", s.file("orders", changedOrdersSQL)).Says("readers hold the old tables", "monthly")
	var n int
	if err := report.QueryRow(s.Context(), "select count(*) from orders").Scan(&n); err != nil || n != 1 {
		s.Errorf("the report sees %d rows: %v", n, err)
	}
	report.Close(s.Context())
	rebuild.Ends(0)
}

// viewGrantsInOrder: a build gives the rights that psql would give with the same statements.
func viewGrantsInOrder(s *viewShop) {
	s.add("a A 1")
	s.sql("create role guest1")
	file := s.file("v", `create extension citext;
grant usage on schema t to guest1; alter default privileges in schema t grant insert on tables to guest1;
create function f() returns int return 1; revoke execute on function f() from public; alter function f() rename to g;
create table old (); grant update on old to guest1; alter table old rename to t; alter table t add x int;
create table secret ();
revoke all on t from guest1; do 'begin grant select (x) on t to guest1; end';
create view w as table t;
-- on A
select 1`)
	const rights = `select has_schema_privilege('guest1', 't', 'usage'), has_function_privilege('guest1', 't.g()', 'execute'), has_column_privilege('guest1', 't.t', 'x', 'select'),
		has_table_privilege('guest1', 't.t', 'insert, update'), has_table_privilege('guest1', 't.secret', 'select'), has_table_privilege('guest1', 't.secret', 'insert')`
	first, second := s.view("run", file, "--schema", "t"), s.view("run", file, "--schema", "t")
	s.await("v")
	testcluster.Eventually(s.T, "one stands by", func() error {
		if out := first.Output() + second.Output(); !strings.Contains(out, "standing by") {
			return errors.New(out)
		}
		return nil
	})
	s.has(rights, "t|f|t|f|f|t")
	s.sql(`comment on column t.t.x is 'kept'; create function t.no() returns trigger language plpgsql as 'begin return null; end';
		create trigger no instead of insert on t.w for each row execute function t.no();
		create constraint trigger late after insert on t.t initially deferred for each row execute function t.no()`)
	for _, file := range []string{
		file, s.file("other", "create table more ();"+s.sql("select source from quorate.views")),
	} {
		s.view("rebuild", file, "--name", "v").Ends(0)
		s.has(rights, "t|f|t|f|f|t")
	}
	s.add("a A 2")
	s.await("v")
	s.sql("drop trigger late on t.t")
	s.add("a A 3")
	s.await("v")
	if strings.Contains(second.Output(), "standing by") {
		first, second = second, first
	}
	second.Kill()
	first.Says("continuing with the SQL of the rebuild", "caught up")
}

// viewRestoresDefinitions: tables are refilled only if they match what the file creates.
func viewRestoresDefinitions(s *viewShop) {
	s.add("a A 12.34")
	const sql = `create table t (n numeric); create policy p on t using (n > 1); create view w as table t;
-- on A
create table if not exists later (n numeric(9, 0)); insert into later select data::numeric from event;`
	s.view("rebuild", s.file("v", sql)).Ends(0)
	s.sql("create index theirs on t (n); alter policy p on t using (true)")
	s.view("rebuild", s.file("v", sql)).Ends(0)
	s.has("select qual from pg_policies", "(n > (1)::numeric)")
	file := s.file("v", strings.Replace(sql, "9, 0", "9, 2", 1))
	s.view("rebuild", file).Ends(0)
	s.has("table later", "12.34")

	s.asAdmin("create role limited; grant limited to drift; alter view w owner to limited")
	s.view("rebuild", file).Ends(0, "their rows are replaced")
	s.view("rebuild", s.file("v", sql)).Ends(1, "owner limited of view w")
	s.sql("alter view w owner to drift; create policy q on t using (true)")
	s.view("rebuild", s.file("v", strings.Replace(sql,
		"-- on", `do $$ begin if not exists (select from pg_policies where policyname = 'q') then
		create policy q on t using (false); end if; end $$;
-- on`, 1))).Ends(1, "has not created policy q on table t")
}

// viewRebuildsDuringAVacuum: a rebuild does not copy the rows until it has all the locks that it needs.
func viewRebuildsDuringAVacuum(s *viewShop) {
	s.add(`o1 A "c"`)
	file := s.file("orders", ordersSQL)
	s.view("rebuild", file).Ends(0)
	s.sql("comment on table orders is 'theirs'")
	vacuum := s.connect("begin; lock table orders in share update exclusive mode")
	rebuild := s.view("rebuild", file).Says("readers hold")
	vacuum.Close(s.Context())
	rebuild.Ends(0, "their rows are replaced")
	s.has("select ctid from orders", "(0,2)")
}

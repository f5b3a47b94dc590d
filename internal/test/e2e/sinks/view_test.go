package sinks

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestViews(t *testing.T) {
	t.Parallel()
	c, pg := testcluster.Start(t, 1), testcluster.StartPostgres(t)
	for _, row := range []struct {
		name string
		test func(*viewShop)
	}{
		{"manual", viewOfTheManual}, {"forms", viewForms}, {"refused", viewRefusedEvents}, {"rebuild", viewRebuild},
		{"busy", viewRebuildUnderBusyReaders},
		{"erased", viewOfErasures},
		{"resume", viewRebuildGoesOn}, {"guards", viewGuards},
		{"restored", viewOfAnotherStore}, {"away", viewDatabaseAway},
	} {
		t.Run(row.name, func(t *testing.T) { row.test(newViewShop(t, c, pg, row.name)) })
	}
}

func viewOfTheManual(s *viewShop) {
	s.view("status", "--json").Ends(0, "[]")
	s.add(`o1 OrderPlaced {"customer":"c-7","total":12}`, "o1 OrderPaid {}")
	file := s.file("orders", s.manualSQL())
	first := s.view("run", file).Says("caught up", "types=OrderRefunded")
	second := s.view("run", file).Says("standing by")
	s.has("table orders", "o1|c-7|12|paid")
	s.view("delete", "orders").Ends(1, "stop quorate view run first")
	first.Kill()
	s.add("o1 OrderRefunded {}")
	s.add("o1 NotSelected {}")
	s.await("orders")
	s.has("table orders", "o1|c-7|12|refunded")
	s.view("status").Ends(0, "orders  running  4 ")
	second.Signal(syscall.SIGTERM)
	if out := second.Ends(0).Output(); strings.Contains(out, "hush") {
		s.Errorf("the password is shown:\n%s", out)
	}
	s.add("o1 OrderPaid {}")
	s.view("status", "--json").Ends(0, `"position":4,"lag":1`)
	if _, err := s.try("select quorate.wait_for('manual', 'orders', 5, '10ms')"); err == nil ||
		!strings.Contains(err.Error(), "is at position 4") {
		s.Errorf("waiting for a view that does not run: %v", err)
	}
	s.view("run", file, "--name", "copy").Ends(1, "table public.orders already exists", "--schema")
	s.view("rebuild", file, "--name", "copy", "--schema", `My "own"; one`, "--no-report").Ends(0)
	s.view("delete", "orders").Ends(0)
	s.c.StartCommand(s.T, nil, "subscription", "list", s.name, "--json").Ends(0, "[]")
	s.has(`select state, to_regclass('orders') from "My ""own""; one".orders`, "paid|")
}

func viewForms(s *viewShop) {
	happened := time.Date(2020, 1, 2, 3, 4, 5, 6000, time.UTC)
	_, err := s.store.Append(s.Context(), "it's", []api.NewEvent{
		{
			ID: "a'); --", Type: "A", Data: json.RawMessage(`{"t":"ü\u0001$1"}`), Metadata: json.RawMessage(`{"m":1}`),
			Tags: []string{"x y", "z"}, Time: &happened,
		},
		{ID: "b", Type: "B", DataBase64: []byte{0, 1, 255}},
	}, client.Any)
	s.must(err)
	file := s.file("forms", `
create extension if not exists citext;
drop table if exists seen;
create type kind as enum ('A', 'B');
create type pair as (a int, b kind);
create domain word as citext check (value <> '');
create sequence own;
create table seen as select * from event;
create table said (n serial primary key, m int generated always as identity, what word);
create table parts (k kind, n int references said) partition by list (k);
create table parts_rest partition of parts default;
create index on said (what);
create statistics both_ on n, m from said;
create view all_said as select string_agg(what, ' ' order by n) from said;
create materialized view total as select count(*) from said;
create function say(e event, k kind) returns void begin atomic insert into said (what) values ('function' || e.position); end;
create procedure tell() language sql as $$ insert into said (what) select 'call' || position from event; $$;
create function noted() returns trigger language plpgsql as $$ begin insert into said (what) select 'trigger' || position from event; return new; end $$;
create trigger noted after insert on parts for each row execute function noted();
-- on *
insert into seen select * from event;
-- on B
with recursive r (i) as (select position from event union select i from r) insert into said (what) select 'with' || i from r;
select say(event, type::kind) from event;
call tell();
do $$ begin insert into parts select type::kind from event; end $$;
create temp table scratch as select position from event;
insert into said (what) select 'temp' || position from scratch;
drop table scratch;
refresh materialized view total;`)
	s.view("run", file).Says("caught up")
	for again := range 3 {
		if again > 0 {
			s.view("rebuild", file).Ends(0)
		}
		s.has("select * from all_said, total", "with2 function2 call2 trigger2 temp2|5")
		s.has("select store, position, stream, version, id, type, time = taken, tags, metadata, "+
			"data, bytes from seen order by 2",
			`forms|1|it's|0|a'); --|A|f|{"x y",z}|{"m": 1}|{"t": "ü\u0001$1"}|, forms|2|it's|1|b|B|t|{}|||\x0001ff`)
		s.has("select min(time) from seen", "2020-01-02 03:04:05.000006+00")
	}
}

func viewRefusedEvents(s *viewShop) {
	sql := "create table numbers (n int unique deferrable initially deferred);\n" +
		countsSQL + "insert into numbers select (data #>> '{}')::int from event;"
	file := s.file("counts", sql)
	s.add("a A 1", "a A 2", `b A "three"`, "a A 4", "a A 4", `a A "\u0000"`, "a A 7")
	words := []string{
		"position 3 (A, stream b, version 0)", "counts.sql:5:", `invalid input syntax for type integer: "three"`,
		"statement: insert into numbers", "--on-error park",
	}
	s.view("run", file).Ends(1, words...)
	s.view("status").Ends(0, words...).Says("failed")
	s.has(countedSQL, "2|2")

	run := s.view("run", file, "--on-error", "park").Says("caught up", "event is parked")
	s.has(countedSQL, "4|7")
	s.has("select position from quorate.parked order by 1", "3, 5, 6")
	s.view("status").Ends(0, "running", "3 events are parked")
	s.listed("counts", 7, 3)
	s.sql("revoke insert on numbers from refused")
	s.add("a A 8")
	run.Ends(1, "position 8", "permission denied for table numbers", "lacks a right")

	s.view("rebuild", file).Ends(1, words...)
	s.has(countedSQL, "4|7")
	s.view("rebuild", s.file("counts", countsSQL)).Ends(0)
	s.has(countedSQL, "8|8")
	s.listed("counts", 8, 0)
	s.has("select count(*), to_regclass('numbers'), "+
		"(select count(*) from pg_namespace where nspname ~ 'build') from quorate.parked", "0||0")
}

// viewRebuild changes a view while events are written, and while a user with granted rights reads it.
func viewRebuild(s *viewShop) {
	run := s.view("run", s.file("counts", countsSQL)).Says("caught up")
	s.sql("create user reader; grant select on counts, quorate.views to reader; " +
		"grant usage on schema quorate to reader")
	asReader := *s
	asReader.url = s.pg.URLOf("reader", s.name)
	reader, last := asReader.connect("select"), 0
	stopWrites := s.writeOrders(10 * time.Millisecond)
	stopReads := s.repeat(2*time.Millisecond, func(int) error {
		var counted, position int
		if err := reader.QueryRow(s.Context(), countedSQL).Scan(&counted, &position); err != nil ||
			counted != position || position < last {
			return fmt.Errorf("a reader sees %d events at position %d, after %d: %v", counted, position, last, err)
		}
		last = position
		return nil
	})
	file := s.file("counts", "create table streams (name text primary key);\n"+
		countsSQL+"-- on OrderPlaced\ninsert into streams select stream from event;")
	s.view("run", file).Ends(1, "counts.sql has changed", "quorate view rebuild")

	long := s.connect("begin; table counts")
	rebuild := s.view("rebuild", file).Says("readers hold the old tables")
	s.await("counts") // the old view keeps running meanwhile
	s.view("status").Ends(0, "counts (rebuild)  running")
	long.Close(s.Context())
	rebuild.Ends(0, "view counts is rebuilt")
	run.Says("continuing with the SQL of the rebuild")
	stopWrites()
	s.add("last OrderPlaced {}")
	s.await("counts")
	stopReads()
	s.has("select n - (select count(*) from streams) from counts where type = 'OrderPlaced'", "0")
}

// viewRebuildUnderBusyReaders: at any time a reader holds one table and is about to need the other.
func viewRebuildUnderBusyReaders(s *viewShop) {
	file := s.file("counts", "create table later ();\n"+countsSQL)
	s.view("rebuild", file).Ends(0)
	s.url = s.pg.URLOf("postgres", s.name)
	for range 3 {
		reader := s.connect("set deadlock_timeout = '1min'") // the machine may be slow
		s.repeat(time.Millisecond, func(int) error {
			_, err := reader.Exec(s.Context(), "table later; select pg_sleep(0.03); table counts")
			return err
		})
	}
	s.view("rebuild", file, "--database", s.pg.URLOf(s.name, s.name)).Ends(0)
}

func viewRebuildGoesOn(s *viewShop) {
	s.add(append(slices.Repeat([]string{"a A 1"}, 4200), "a Gate 1")...)
	file := s.file("counts", countsSQL+"-- on Gate\nselect pg_advisory_xact_lock(1);")
	gate := s.connect("select pg_advisory_lock(1)")
	first := s.view("rebuild", file).Says("catching up", "of=4201")
	s.awaitBlocked()
	first.Signal(syscall.SIGINT)
	first.Ends(1, "the same command resumes")
	gate.Close(s.Context())
	s.view("rebuild", file).Ends(0, "resuming", "position=4000")
	s.has(countedSQL, "4201|4201")
}

// viewGuards: a refused command leaves the tables as they are.
func viewGuards(s *viewShop) {
	s.add("a A 1")
	s.view("run", s.file("counts", countsSQL+"select\n  nope from event")).Ends(1, "counts.sql:5:",
		`column "nope" does not exist`)
	s.c.StartCommand(s.T, nil, "subscription", "create", s.name, "counts").Ends(0)
	s.view("run", s.file("counts", countsSQL)).Says("caught up", "give the view another name")
	s.sql("create table audit (n int)")
	for sql, words := range map[string]string{
		countsSQL + "insert into audit values (1)":      "changes public.audit",
		countsSQL + "update public.counts set n = 9":    "changes public.counts",
		"-- on A\nselect from counts":                   "reads counts",
		"create table public.more ();\n" + countsSQL:    "changes public.more",
		"create table audit (other int);\n" + countsSQL: "does not belong to view counts",
		"create table event (type text);\n" + countsSQL: "hides the row",
	} {
		s.view("rebuild", s.file("counts", sql)).Ends(1, words)
	}
	file := s.file("counts", countsSQL)
	s.view("rebuild", file, "--database", s.pg.URLOf("postgres", s.name)).Ends(1, "belong to user guards")
	s.sql("create materialized view report as table counts; create user guest")
	s.view("rebuild", s.file("counts", "create table more ();\n"+countsSQL)).
		Ends(1, "not in its file: materialized view report")
	file = s.file("counts", countsSQL)
	s.has("select n, (select count(n) from audit) from report", "1|0")

	s.view("run", file, "--database", s.pg.URLOf("guest", "postgres")).Ends(1, "permission denied",
		"user guest lacks a right")
	s.view("run", file, "--database", s.pg.URLOf("stranger", s.name)).Ends(1, "does not let user stranger in")
	s.view("run", file, "--database", s.pg.URLOf("guest", "other")).Ends(1, `database "other" does not exist`)
	s.view("run", s.file("my view", countsSQL)).Ends(2, "--name")
}

func viewOfAnotherStore(s *viewShop) {
	file, backup := s.file("counts", countsSQL), filepath.Join(s.dir, "backup")
	drop := func() {
		_, err := s.cl.DeleteStore(s.Context(), s.name, api.ConfigDeleteRequest{})
		s.must(err)
	}
	s.add("a A 1", "a A 2")
	s.view("rebuild", file).Ends(0) // so that the backup lists the view
	s.c.StartCommand(s.T, nil, "backup", s.name, backup).Ends(0)
	run := s.view("run", file).Says("caught up")
	drop()
	run.Says("store_not_found")
	s.c.StartCommand(s.T, nil, "restore", s.name, backup).Ends(0)
	s.add("a A 3")
	s.await("counts")
	drop()
	s.c.StartCommand(s.T, nil, "restore", s.name, backup).Ends(0)
	run.Ends(1, "restored from an older backup", "quorate view rebuild")
	s.has(countedSQL, "3|3")
	s.listed("counts", 2, 0)
	s.view("rebuild", file).Ends(0)
	s.has(countedSQL, "2|2")

	s.c = testcluster.Start(s.T, 1) // another cluster, which gets a store of the same name and incarnation
	s.cl = s.c.Client()
	for s.c.CreateStore(s.cl, s.name).Incarnation < 3 {
		drop()
	}
	s.store = s.cl.Store(s.name)
	s.add("b B 1", "b B 2", "b B 3")
	s.view("status").Ends(0, "was recreated")
	s.view("run", file).Ends(1, "was recreated")
}

func viewDatabaseAway(s *viewShop) {
	file, port := s.file("counts", countsSQL), fmt.Sprint(testcluster.FreePorts(s.T, 1)[0])
	run := s.view("run", file, "--http", port).Says("address=127.0.0.1:")
	s.serves(port, "/readyz", 200, "following")
	s.view("run", file, "--http", port).Ends(1, "--http")
	s.pg.Crash()
	s.add("a A 1")
	run.Says("is away")
	s.serves(port, "/readyz", 503, "is away")
	s.serves(port, "/healthz", 200, "ok")
	s.view("status").Ends(1, "is away")
	s.must(s.pg.Start())
	s.serves(port, "/metrics", 200, `quorate_view_position{store="away",view="counts"} 1`)
	s.serves(port, "/readyz", 200, "following")
	s.has(countedSQL, "1|1")
}

package sinks

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestViewsKeepTenantsApart(t *testing.T) {
	t.Parallel()
	viewTests(t, map[string]func(*viewShop){
		"slips": patternWarnsOfSlips, "resumed": resumedRebuildForgets,
		"earlier":   func(s *viewShop) { waitForAnEarlierStore(s, "", "was recreated") },
		"undropped": func(s *viewShop) { waitForAnEarlierStore(s, "-- on $dropped\nselect 1 / 0", "division by zero") },
		"narrowed":  rebuildNamesWiderRights, "claimed": rebuildRefusesATakenName, "paths": functionsKeepTheirPath,
		"billed": billingGoesByTaken, "kept": keptRebuildForgets,
	})
}

// lacks fails if the command has printed the text.
func (s *viewShop) lacks(c *testcluster.Command, text string) {
	s.Helper()
	if strings.Contains(c.Output(), text) {
		s.Errorf("the output has %q:\n%s", text, c.Output())
	}
}

func patternWarnsOfSlips(s *viewShop) {
	const slip = "delete from sums using event where sums.stream = event.stream;\n"
	const warning = "sums.sql:5: delete from sums can change the rows of other stores"
	all, file := s.tenants(), s.file("sums", sumsSQL+"-- on Left\n"+slip)
	all.view("run", file).Says(warning, "sums.store = event.store", "caught up")
	all.view("run", file).Says(warning, "standing by")
	all.view("rebuild", file).Ends(0, warning)
	s.lacks(s.view("rebuild", file, "--schema", "one").Ends(0), "other stores")
	s.tenant(1).awaitLeased("sums")
	marked := s.file("sums", sumsSQL+"-- on Left\n-- all stores\n"+slip)
	s.lacks(all.view("run", marked).Says("standing by"), "other stores")
}

func waitForAnEarlierStore(s *viewShop, dropped, reason string) {
	all, file, one := s.tenants(), s.file("sums", sumsSQL+dropped), s.tenant(1)
	waits := func(store, want string) {
		s.Helper()
		for _, view := range []string{"sums", "one"} {
			_, err := s.try(fmt.Sprintf("set role %s_reader; select quorate.wait_for('%s', '%s', 1, '10ms')",
				s.name, store, view))
			if !strings.Contains(fmt.Sprint(err), want) {
				s.Errorf("waiting for %s in view %s: %v, want %s", store, view, err, want)
			}
		}
	}
	single := func(verb string) *testcluster.Command {
		return one.view(verb, file, "--name", "one", "--schema", "one")
	}
	one.add("old A 1", "old A 2")
	all.view("rebuild", file).Ends(0)
	single("rebuild").Ends(0)
	s.sql(fmt.Sprintf("create role %s; grant %[1]s to current_user; grant usage on schema quorate to %[1]s; "+
		"grant select on quorate.views, quorate.positions to %[1]s", s.name+"_reader"))
	waits(one.name, "<nil>")
	one.deleteStore()
	current := fmt.Sprint(one.name, "@", s.c.CreateStore(s.cl, one.name).Incarnation)
	one.add("new A 5")
	waits(current, "an earlier store") // no process has noticed yet

	run := all.view("run", file)
	s.gets("select store from quorate.stuck", one.name)
	run.Kill()
	single("run").Ends(1, reason)
	waits(one.name, "an earlier store")
	all.view("rebuild", file).Ends(0)
	single("rebuild").Ends(0)
	waits(one.name, "<nil>")
	waits(current, "<nil>")
}

// resumedRebuildForgets: without the headings, a rebuild is the only way to remove a store or a stream.
func resumedRebuildForgets(s *viewShop) {
	all, file := s.tenants(), s.file("sums", sumsSQL)
	s.tenant(9).add("a A 9", `a A "no number"`)
	one := s.tenant(1)
	for i, step := range []struct {
		meanwhile func()
		want      string
	}{
		{func() { one.erase("a0") }, "1|2, 9|9"},
		{one.deleteStore, "9|9"},
		{one.eraseStore, "9|9"},
		{func() { one.eraseStore(); s.tenant(1).add("c A 7") }, "1|7, 9|9"},
	} {
		s.tenant(1).add(fmt.Sprintf("a%d A 1", i), "b A 2")
		all.view("rebuild", file).Ends(1, "The rebuild is kept")
		step.meanwhile()
		all.view("rebuild", file, "--allow-stuck").Ends(0, "resuming", "begins again")
		s.has(sumsByTenant, step.want)
	}

	// The same holds for one store. A reader delays the rebuild, so that it can be interrupted.
	s.add("a A 1", "b A 2")
	s.view("rebuild", file, "--name", "one", "--schema", "one").Ends(0)
	reader := s.connect("begin; table one.sums")
	s.view("rebuild", file, "--name", "one").Says("readers hold").Kill()
	reader.Close(s.Context())
	s.erase("a")
	s.view("rebuild", file, "--name", "one").Ends(0, "resuming", "begins again")
	s.has("select stream from one.sums", "b")
}

// keptRebuildForgets: no process works on the rebuild, which is stuck at a store that the view has. The first rebuild
// has also applied a store that the view has not, so any erasure may end it.
func keptRebuildForgets(s *viewShop) {
	all := s.tenants()
	const sql = "create table t (store text, v text);\n" +
		"-- on A\ninsert into t select store, (data->>'%s')::int from event;\n" +
		"-- on $erased, $dropped\ndelete from t using event where t.store = event.store;\n"
	const kept = "select count(*) from quorate.views where rebuilding"
	rebuild := func() {
		all.view("rebuild", s.file("t", fmt.Sprintf(sql, "new"))).Ends(1, "The rebuild is kept")
		s.gets(kept+" and worker_pid in (select pid from pg_stat_activity)", "0") // its session outlives it briefly
		s.has(kept, "1")
	}
	first, second := s.tenant(1), s.tenant(2)
	first.add(`a A {"old":"no","new":1}`)
	second.add(`a A {"old":1,"new":"secret"}`)
	all.view("run", s.file("t", fmt.Sprintf(sql, "old"))).Says("caught up")
	rebuild()
	first.eraseStore()
	s.gets(kept, "0")

	rebuild()
	const quoted = "select count(*) from quorate.stuck where error like '%secret%'"
	s.has(quoted, "1")
	second.erase("a")
	s.gets(quoted, "0")
	s.has(kept, "1")
}

func rebuildNamesWiderRights(s *viewShop) {
	s.add(`o1 A "c"`)
	s.sql("create role narrow; create role manual")
	rebuild := func(grants string) *testcluster.Command {
		return s.view("rebuild", s.file("orders", strings.Replace(ordersSQL, "-- on", grants+"\n-- on", 1))).Ends(0)
	}
	const wide, narrow = "grant select on orders to narrow;", "grant select (id) on orders to narrow;"
	const revoke = "revoke select on table orders from narrow;"
	rebuild(wide)
	s.sql("grant select on orders to manual")
	for _, how := range []string{"", "their rows are replaced"} {
		s.lacks(rebuild(wide), "rights stay")
		s.lacks(rebuild(narrow).Ends(0, how, "and rebuild: "+revoke+`"`), "manual")
		rebuild(wide)
		s.lacks(rebuild(revoke+narrow), "rights stay")
		s.has("select attname from pg_attribute where attrelid = 'orders'::regclass and attnum > 0 "+
			"and has_column_privilege('narrow', attrelid, attnum, 'select')", "id")
		rebuild("").Ends(0, "revoke select(id) on table orders from narrow;")
		s.sql("comment on table orders is 'attached'")
	}
	rebuild("grant select on orders to narrow with grant option;")
	rebuild(wide).Ends(0, "revoke grant option for select on table orders from narrow;")
}

// rebuildRefusesATakenName: the refusal comes before any event, which would be refused too.
func rebuildRefusesATakenName(s *viewShop) {
	all, wider := s.tenants(), s.tenants()
	wider.name = "claimed*"
	s.tenant(1).add("a A 1")
	all.view("rebuild", s.file("sums", sumsSQL)).Ends(0)
	s.tenant(1).add(`a A "no number"`)
	wider.view("rebuild", s.file("sums", sumsSQL)).Ends(1, "it belongs to view sums of 'claimed-*'")
	for _, taken := range []string{
		"create table t ();", "create type e as enum ();", "create function f(int) returns int return 1;",
	} {
		s.sql(taken)
		all.view("rebuild", s.file("sums", taken+sumsSQL)).Ends(1, "already exists", "does not belong to view sums")
	}
	s.has(leftOversSQL, "0")
}

// functionsKeepTheirPath: PostgreSQL 17 runs REINDEX and REFRESH with the search path that this test sets.
func functionsKeepTheirPath(s *viewShop) {
	const sql = `create table t (n int);
create function factor() returns int immutable return 2;
create function scaled(n int) returns int immutable language plpgsql set search_path from current
as 'begin return n * factor(); end';
create function total() returns bigint language plpgsql set search_path from current
as 'begin return (select sum(scaled(n)) from t); end';
create index on t (scaled(n));
create materialized view m as select total();
-- on A
insert into t select data::int from event; refresh materialized view m;`
	s.add("a A 1", "a A 2")
	for _, how := range []string{"", "", "their rows are replaced"} {
		if how != "" {
			s.sql("comment on table t is 'attached'")
		}
		s.view("rebuild", s.file("v", sql)).Ends(0, how)
		s.has("set search_path = pg_catalog, pg_temp; reindex table public.t; refresh materialized view public.m; "+
			"select total, (select count(*) from pg_proc where proconfig::text ~ 'quorate_build') from public.m", "6|0")
	}
}

func billingGoesByTaken(s *viewShop) {
	_, err := s.tenant(1).store.AppendSeveral(s.Context(),
		[]api.NewEvent{{Stream: "a", Type: "A", Time: new(time.Date(2019, 5, 1, 0, 0, 0, 0, time.UTC))}})
	s.must(err)
	s.tenants().view("rebuild", s.file("billing", s.sqlOf("guides/tenants.md"))).Ends(0)
	s.has("select month > '2020-01-01' from billing", "t")
}

func TestViewStatusNamesUnsureStores(t *testing.T) {
	t.Parallel()
	g := e2e.StartGuarded(t, 3)
	s := newViewShop(t, g.Cluster, testcluster.StartPostgres(t), "shop")
	all := s.tenants()
	admin := []string{"--user", string(api.ClusterAdmin), "--password", g.AddWithToken(t, api.ClusterAdmin)}
	s.quorate(append(admin, "store", "create", "shop-3", "--nodes", "n3")...)
	for n := 1; n <= 4; n++ {
		s.tenant(n).add("a A 1")
	}
	all.view("rebuild", append(admin, s.file("sums", sumsSQL))...).Ends(0)
	s.tenant(4).deleteStore()
	lists := func(want string, args ...string) {
		testcluster.Eventually(t, "the unsure stores are "+want, func() error {
			out := all.view("status", append(args, "--json")...).Ends(0).Output()
			if _, got, _ := strings.Cut(out, `"unsure_stores":`); strings.TrimRight(got, "]}\n") != want {
				return errors.New(out)
			}
			return nil
		})
	}
	lists("", admin...)
	lists(`["shop-2"`, "--user", "reader", "--password", g.AddWithToken(t, api.Reader, "shop-1", "shop-3", "shop-4"))
	g.Node("n3").Kill()
	lists(`["shop-3"`, admin...)
	all.view("status", admin...).Ends(0, "the lag may be higher", "shop-3")
}

// TestViewOfAUserWhoCannotUpgrade: another user than the owner runs a view in the tables of 0.4.0, before and
// after the owner upgrades them. So does a process of 0.4.0.
func TestViewOfAUserWhoCannotUpgrade(t *testing.T) {
	t.Parallel()
	release := testcluster.Released(t, testcluster.LastRelease)
	s := newViewShop(t, testcluster.Start(t, 1), testcluster.StartPostgres(t), "shop")
	file, one := s.file("sums", sumsSQL+onDropped), s.tenant(1)
	older := func() *testcluster.Command {
		return s.c.StartCommandOf(t, release, nil, "view", "run", "shop-*", file, "--database", s.url).Says("caught up")
	}
	one.add("a A 1")
	old := older()
	s.sql("create user guest; grant create on database shop to guest; grant usage on schema quorate to guest; " +
		"grant all on all tables in schema quorate to guest")
	guest := func(of *viewShop, verb, name string) *testcluster.Command {
		return of.view(verb, file, "--name", name, "--schema", name, "--database", s.pg.URLOf("guest", "shop"))
	}
	counts := func(n int) {
		one.add("a A 1")
		for _, view := range []string{"sums", "many", "one"} {
			one.await(view)
		}
		if got := s.asAdmin("select a.n, b.n, c.n from sums a, many.sums b, one.sums c"); got !=
			fmt.Sprintf("%d|%[1]d|%[1]d", n) {
			t.Fatalf("the sums are %s, want %d", got, n)
		}
	}
	runs := []*testcluster.Command{guest(s.tenants(), "run", "many"), guest(one, "run", "one")}
	counts(2)
	guest(s.tenants(), "rebuild", "many").Ends(0)
	s.tenants().view("status").Ends(0)
	counts(3)
	for _, run := range runs {
		if n := strings.Count(run.Output(), "not upgraded"); n != 1 {
			t.Errorf("%d warnings:\n%s", n, run.Output())
		}
	}

	owner := s.tenants().view("run", file).Says("standing by")
	s.lacks(guest(one, "rebuild", "one").Ends(0), "not upgraded")
	counts(4)
	old.Kill()
	counts(5)
	owner.Kill()
	old = older() // advances the position, and leaves the history
	counts(6)
	old.Kill()
	owner = s.tenants().view("run", file)
	counts(7)
	s.lacks(owner, "is gone")
}

// TestViewsAfterARecovery: each store loses its second event, and gets another with the same id. The second store
// also gets a third, and the third had an event that the database refused.
func TestViewsAfterARecovery(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 3)
	s := newViewShop(t, c, testcluster.StartPostgres(t), "shop")
	all, drops, keeps := s.tenants(), s.file("drops", sumsSQL+onDropped), s.file("keeps", sumsSQL)
	second := func(n, value int) {
		e := client.Event("A", value)
		e.ID = "second"
		_, err := s.tenant(n).store.Append(e2e.Patiently(t), "a", []api.NewEvent{e}, client.Any)
		s.must(err)
	}
	for n := 1; n <= 3; n++ {
		s.tenant(n).add("a A 1")
		c.WaitSame(s.tenant(n).name)
	}
	c.Nodes[0].Stop()
	for n := 1; n <= 3; n++ {
		second(n, 10)
	}
	s.tenant(3).add(`a A "no number"`)
	all.view("rebuild", drops, "--allow-stuck").Ends(0)
	all.view("rebuild", keeps, "--allow-stuck", "--schema", "keeps").Ends(0)
	s.tenant(1).view("rebuild", drops, "--name", "one", "--schema", "one").Ends(0)
	s.tenant(2).view("rebuild", keeps, "--name", "two", "--schema", "two").Ends(0)
	c.KillAll()
	s.quorate("recover", "--data", c.Nodes[0].Data, "--lost", "n2,n3", "--accept-loss")
	c.Nodes[0].Start()
	c.WaitReady()
	s.cl = c.Client()
	for n := 1; n <= 3; n++ {
		second(n, 100)
	}
	s.tenant(2).add("a A 1000")

	all.view("status", "--json").Ends(0, `"lag":5`)
	all.view("run", drops)
	s.gets(sumsByTenant, "1|101, 2|1101, 3|101")
	all.view("run", keeps)
	s.gets("select count(*) from quorate.stuck where error ~ 'recovered'", "3")
	s.has("select sum(n) from keeps.sums", "33")
	s.tenant(1).view("run", drops, "--name", "one")
	s.gets("select n from one.sums", "101")
	s.tenant(2).view("status").Ends(0, "failed", "recovered")
	s.tenant(2).view("run", keeps, "--name", "two").Ends(1, "recovered")
}

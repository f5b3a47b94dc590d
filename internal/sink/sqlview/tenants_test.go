package sqlview

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// tenantTables has a table with the column store, one that has the store under another name, one that lacks it,
// and one for totals. The next statement is on line 9.
const tenantTables = `create table a (store text, id text, n int, primary key (store, id));
create table if not exists "B" (tenant text, id text primary key, n numeric(9, 2));
create table plain (id text primary key, n int);
create table totals (type text primary key, n int);
-- on A
insert into "B" select store, stream, 1 from event;
insert into plain (n, id) values (1, (select stream from event));
-- on B, $erased
`

func TestStatementsThatReachOtherStores(t *testing.T) {
	const upsert = " select store, stream, 1 from event on conflict "
	for _, sql := range []string{
		`delete from a using event where quorate.hash(id) = event.stream`,
		`delete from only a using event where id = stream returning a.store, event.store`,
		`update a set store = event.store from event where a.id = event.stream`,
		`update a set n = (select 1 from event where a.store = event.store)`,
		`delete from a where id in (select stream from event where store <> '')`,
		`delete from a using event where a.store = event.store and id = stream or n = 0`,
		`delete from a x using a as y, event e where y.store = e.store and x.id = y.id`,
		`delete from a using "B" b, event where a.store = b.tenant and b.id = stream`,
		`delete from a x using a as y, event where x.store = y.store and y.id = stream`,
		`update "B" set n = 1 from event where id = stream`,
		`update plain set n = 1 from event where id = stream`,
		`merge into a using event on id = stream when matched then update set store = event.store`,
		`with x as (delete from a using event where a.store = event.store) delete from "B" where n = 0`,
		`with x as (update a set n = 1 returning *) select from x, event where x.store = event.store`,
		`insert into "B"` + upsert + `(id) do update set tenant = excluded.tenant returning tenant`,
		`insert into "B"` + upsert + `on constraint "B_pkey" do update set n = 2`,
		`insert into plain select stream, 1 from event on conflict (id) do update set n = 2`,
		`insert into "B"` + upsert + `(id) do nothing`,
		`insert into plain select stream, 1 from event on conflict do nothing`,
		`delete from a where (store, id) in (select store, id from a where id = (select stream from event))`,
		`with t as (select store, id from a where id = (select stream from event)) delete from a using t where a.store = t.store`,
		`with t as (select y.store from a y join event e on y.id = e.stream) delete from a using t where a.store = t.store`,
		`do $$ begin delete from a x using a y where x.store = y.store and y.id = e.stream; end $$`,
		`update a x set id = e.store from a y, event e where x.store = y.store and y.id = e.stream`,
		`delete from a using event where (a.store = event.store and id = stream or n = 0)`,
		`merge into plain p using event e on p.id = e.stream when not matched then insert values (e.store, 1)`,
		`do $$ begin delete from a using event where a.store = event.store;
			delete from a x using a y, event where x.store = y.store and y.id = stream; end $$`,
		`create view live as select * from a; update live set n = 1 from event where id = stream`,
		`create or replace view live as select * from a; update live set n = 1 from event where id = stream`,
		`create unlogged table c (x int) inherits (a); delete from c using event where id = stream`,
		`create table c (like a); delete from c using event where id = stream`,
		`truncate table totals, a`,
		`do $x$ begin if true then DELETE FROM a; end if; delete from "B" where tenant = ''; end $x$`,
		`do 'begin update a set n = 1 where id = ''store''; end'`,
	} {
		if got := mustParse(t, tenantTables+sql).slips(); len(got) != 1 || !strings.HasPrefix(got[0], "v.sql:9: ") ||
			!strings.Contains(got[0], "event.store") {
			t.Errorf("%s: %q", sql, got)
		}
		if got := mustParse(t, tenantTables+"-- all stores: why,\n-- at length\n"+sql).slips(); len(got) > 0 {
			t.Errorf("marked as intended: %q", got)
		}
		if got := mustParse(t, tenantTables+"-- All stores share this table.\n"+sql).slips(); len(got) != 1 {
			t.Errorf("after a remark: %q", got)
		}
	}
	for _, sql := range []string{
		`delete from a using event where a.store = event.store and (id = stream or n = 0)`,
		`delete from a as x using event e where (x.store, x.id) = (e.store, e.stream)`,
		`delete from a where (store, id) in (select store, stream from event)`,
		`delete from a where exists (select from event where event.store = a.store)`,
		`with e as (select * from event) update a set n = case when n > 0 then 1 end from e where a.store = e.store`,
		`update "B" set n = 1 from event where tenant = store and id = stream`,
		`update plain set n = 1 from event where id = store || stream`,
		`merge into a x using event on x.store = event.store and id = stream when matched then delete`,
		`insert into a` + upsert + `(store, id) do update set n = 2 where a.n = 1 or a.n = 0`,
		`insert into a` + upsert + `on constraint a_pkey do update set n = 2`,
		`insert into "B"` + upsert + `(id) do update set n = 2 where "B".tenant = excluded.tenant`,
		`insert into a` + upsert + `do nothing`,
		`insert into totals select type, 1 from event on conflict (type) do update set n = totals.n + 1`,
		`insert into totals select '', count(distinct store) from a on conflict (type) do update set n = 1`,
		`update totals set n = n + 1 from event where totals.type = event.type`,
		`delete from totals where n = 0`,
		`truncate totals`,
		`select 'delete from a' from a for update of a`,
		`create temp table t (store text); delete from t`,
	} {
		if got := mustParse(t, tenantTables+sql).slips(); len(got) > 0 {
			t.Errorf("%s: %q", sql, got)
		}
	}
	const functions = `create function f(s text) returns void language sql as $$ delete from a where store = s $$;
create function g(s text) returns void begin atomic delete from a where id = s; end;
delete from a;
`
	if got := mustParse(t, functions+tenantTables+"select 1").slips(); len(got) != 1 ||
		!strings.HasPrefix(got[0], "v.sql:2: delete from a") {
		t.Errorf("functions: %q", got)
	}
}

func TestFilesOfTheManualStayInTheirStore(t *testing.T) {
	for _, page := range []string{"guides/pattern-views.md", "guides/tenants.md"} {
		text, err := os.ReadFile("../../../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		source := "create table people (store text, id text);\n"
		for _, m := range regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllSubmatch(text, -1) {
			source += string(m[1])
		}
		if f := mustParse(t, source); f.CheckForPattern() != nil || len(f.slips()) > 0 {
			t.Errorf("%s: %v %q", page, f.CheckForPattern(), f.slips())
		}
	}
}

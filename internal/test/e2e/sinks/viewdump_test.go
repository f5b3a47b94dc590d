package sinks

import (
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/quorate/quorate/internal/test/e2e"
)

// viewsNoticeARestoredDump: their connections stay open, and the dump has their leases.
func viewsNoticeARestoredDump(s *viewShop) {
	e2e.Needs(s.T, "pg_dump", "psql")
	one, dump := s.tenant(1), filepath.Join(s.dir, "dump")
	one.add("a A 1", "b A 2")
	s.tenant(2).add("a A 4")
	s.tenants().view("run", s.file("sums", sumsSQL+onErased+onDropped)).Says("caught up")
	one.view("run", s.file("own", strings.ReplaceAll(sumsSQL+onErased, "sums", "own"))).Says("caught up")
	const both = "select (select sum(n) from sums), (select sum(n) from own)"
	s.must(exec.Command("pg_dump", "--clean", "-f", dump, s.url).Run())
	one.erase("a")
	s.tenant(2).eraseStore()
	s.gets(both, "2|2")
	// Each transaction of a view begins with this table, so there is no deadlock.
	s.must(exec.Command("psql", "-X1", "-v", "ON_ERROR_STOP=1", "-c", "lock quorate.views", "-f", dump, s.url).Run())
	s.gets(both, "2|2")
}

// aViewWaitsForADumpToLoad: its checkpoints are there, and its rows are not.
func aViewWaitsForADumpToLoad(s *viewShop) {
	s.tenant(1).add("a A 1", `a A "x"`)
	s.tenant(2).add("a A 2")
	file := s.file("sums", sumsSQL+onDropped)
	s.tenants().view("rebuild", file, "--on-error", "park").Ends(0)
	s.tenant(1).listed("sums", 2, 1)
	s.tenant(2).eraseStore()
	restore := s.connect(`set application_name = pg_restore; alter table quorate.parked drop constraint parked_view_fkey;
		create temp table dump as table sums; truncate sums`)
	run := s.tenants().view("run", file).Says("the database is being restored")
	_, err := restore.Exec(s.Context(),
		`insert into sums table dump;
		alter table quorate.parked add foreign key (view) references quorate.views on delete cascade`)
	s.must(err)
	s.gets(sumsByTenant, "1|1")
	// A dump from before a rebuild has an earlier record, with other SQL.
	s.sql(`with was as (delete from quorate.views returning *)
		insert into quorate.views (id, store, name, rebuilding, schema, source) overriding system value
		select -id, store, name, rebuilding, schema, replace(source, 'on *', 'on A') from was`)
	run.Ends(1, "has changed since")
}

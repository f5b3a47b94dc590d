package sinks

import (
	"crypto/sha256"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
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

// aRestoredViewProvesOnlyWhatItRepeats: its user has lost the role for one store.
func aRestoredViewProvesOnlyWhatItRepeats(s *viewShop) {
	e2e.Needs(s.T, "pg_dump", "psql")
	kept, lost, dump := s.tenant(1), s.tenant(2), filepath.Join(s.dir, "dump")
	grant := func(stores ...string) {
		_, err := s.cl.PutUser(s.Context(), s.name, api.UserPutRequest{
			Tokens: []string{fmt.Sprintf("%x", sha256.Sum256([]byte("secret")))},
			Grants: []api.Grant{{Role: api.Writer, Stores: stores}},
		})
		s.must(err)
	}
	server := strings.Replace(s.c.Nodes[0].URL(), "//", "//"+s.name+":secret@", 1)
	start := func() *testcluster.Command {
		return s.tenants().view("run", s.file("marked", sumsSQL+onErased), "--server", server).Says("caught up")
	}
	stop := func(run *testcluster.Command) *testcluster.Command {
		run.Signal(syscall.SIGTERM)
		run.Ends(0)
		return run
	}
	grant(kept.name, lost.name)
	kept.add("a A 1", "b A 2")
	lost.add("a A 4", "b A 8")
	run := start()
	s.must(exec.Command("pg_dump", "--clean", "-f", dump, s.url).Run())
	for _, one := range []*viewShop{kept, lost} {
		one.erase("a")
		one.proves("marked", api.FollowerDone)
	}
	stop(run)
	s.tenants().view("rebuild", s.file("marked", sumsSQL+onErased)).Ends(0)
	grant(kept.name)
	s.lacks(stop(start()), "restored")
	lost.proves("marked", api.FollowerDone)

	s.must(exec.Command("psql", "-X1", "-v", "ON_ERROR_STOP=1", "-f", dump, s.url).Run())
	run = start().Says("restored from a backup")
	lost.proves("marked", api.FollowerUnknown)
	kept.proves("marked", api.FollowerDone)
	lost.proves("marked", api.FollowerUnknown)
	s.has(sumsByTenant, "1|2, 2|12")
	grant(kept.name, lost.name)
	lost.proves("marked", api.FollowerDone)
	s.has(sumsByTenant, "1|2, 2|8")

	stop(run)
	grant(kept.name)
	s.must(exec.Command("psql", "-X1", "-v", "ON_ERROR_STOP=1", "-f", dump, s.url).Run())
	run = start().Says("restored from a backup")
	kept.proves("marked", api.FollowerDone)
	stop(run)
	lost.proves("marked", api.FollowerUnknown)
	s.tenants().view("rebuild", s.file("marked", sumsSQL+onErased), "--server", server, "--allow-stuck").Ends(0)
	s.has(sumsByTenant, "1|2")
	lost.proves("marked", api.FollowerDone)
}

// aDumpOfAnotherFileKeepsNoProof: the views cannot run, as after a deployment has been rolled back only in part.
func aDumpOfAnotherFileKeepsNoProof(s *viewShop) {
	e2e.Needs(s.T, "pg_dump", "psql")
	one, dump := s.tenant(1), filepath.Join(s.dir, "dump")
	one.add("a A 1", "b A 2")
	both := func(verb, more string, code int, says ...string) {
		s.tenants().view(verb, s.file("rolled", more+sumsSQL+onErased)).Ends(code, says...)
		one.view(verb, s.file("own", strings.ReplaceAll(more+sumsSQL+onErased, "sums", "own"))).Ends(code, says...)
	}
	const more = "create table more_sums ();\n"
	both("rebuild", "", 0)
	s.must(exec.Command("pg_dump", "--clean", "-f", dump, s.url).Run())
	one.erase("a")
	both("rebuild", more, 0)
	run := s.tenants().view("run", s.file("rolled", more+sumsSQL+onErased))
	one.proves("rolled", api.FollowerDone)
	one.proves("own", api.FollowerDone)
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
	both("run", "", 1, "has changed since") // that alone withdraws nothing
	one.proves("rolled", api.FollowerDone)

	s.must(exec.Command("psql", "-X1", "-v", "ON_ERROR_STOP=1", "-f", dump, s.url).Run())
	both("run", more, 1, "has changed since")
	one.proves("rolled", api.FollowerUnknown)
	s.has("select (select sum(n) from sums), (select sum(n) from own)", "3|2")

	// The dump is from an earlier incarnation of the store, and the database has another address.
	s.tenants().view("rebuild", s.file("rolled", sumsSQL+onErased)).Ends(0)
	load := exec.Command("psql", "-X1", "-v", "ON_ERROR_STOP=1", "-f", dump, "-c",
		"update quorate.views set incarnation = 7, erased_last = 7 where name = 'own'", s.url)
	s.must(load.Run())
	one.view("run", s.file("own", strings.ReplaceAll(more+sumsSQL+onErased, "sums", "own"))).Ends(1)
	s.has("select sum(n) from own", "2")
	s.tenants().view("rebuild", s.file("rolled", sumsSQL+onErased),
		"--database", strings.Replace(s.url, "127.0.0.1", "localhost", 1)).Ends(0, "restored from a backup")
}

// aViewThatCannotRunRepeatsItsErasures: its rebuild fails, and then its file has changed.
func aViewThatCannotRunRepeatsItsErasures(s *viewShop) {
	e2e.Needs(s.T, "pg_dump", "psql")
	dump, sql := filepath.Join(s.dir, "dump"), sumsSQL+onErased+onDropped
	restore := func() { s.must(exec.Command("psql", "-X1", "-v", "ON_ERROR_STOP=1", "-f", dump, s.url).Run()) }
	one := s.tenant(1)
	one.add("a A 1", "b A 2")
	one.view("rebuild", s.file("sums", sql)).Ends(0)
	s.must(exec.Command("pg_dump", "--clean", "-f", dump, s.url).Run())
	one.erase("a")
	one.view("rebuild", s.file("sums", sql)).Ends(0)
	one.proves("sums", api.FollowerDone)
	restore()
	one.add(`b A "x"`)
	one.view("rebuild", s.file("sums", sql)).Ends(1, "cannot cast")
	s.has("select sum(n) from sums", "2")

	one.eraseStore()
	changed := "create table more_sums ();\n" + sql
	refused := one.view("run", s.file("sums", changed))
	refused.Ends(1, "has changed since") // it has not acknowledged the erasure, so no proof is wrong
	s.lacks(refused, "restored")
	s.has("select sum(n) from sums", "2")
	run := one.view("run", s.file("sums", sql))
	one.acknowledged("sums")
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
	for verb, says := range map[string]string{"run": "has changed since", "rebuild": "store_not_found"} {
		restore()
		one.view(verb, s.file("sums", changed)).Ends(1, says)
		s.has("select count(*) from sums", "0")
	}
	restore()
	s.sql(`update quorate.views set source = split_part(source, '-- on $dropped', 1)`)
	one.view("run", s.file("sums", sql)).Ends(1, "have erased data")
}

// aRefillKeepsTheMark: the new tables have had no removal of their own.
func aRefillKeepsTheMark(s *viewShop) {
	s.tenant(1).add("a A 1")
	s.tenant(2).add("a A 2")
	file := s.file("refilled", sumsSQL+onDropped)
	run := s.tenants().view("run", file).Says("caught up")
	s.tenant(2).eraseStore()
	s.tenant(2).acknowledged("refilled")
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
	s.sql("create index on sums (n)")
	s.tenants().view("rebuild", file).Ends(0, "the tables stay")
	run = s.tenants().view("run", file).Says("caught up")
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
	s.lacks(run, "restored")
}

// aDumpLeavesATableAndAnID: pg_restore --clean keeps a table that the dump lacks, and a rebuild in a restored
// database gets an id that was in use.
func aDumpLeavesATableAndAnID(s *viewShop) {
	one := s.tenant(1)
	one.add("a A 1")
	run := one.view("run", s.file("sums", `create table sums (n int);
-- on A
do $$ declare t text := (select 'of_' || stream from event); begin
  execute format('create table if not exists %I (n int); insert into %1$I values (1)', t);
end $$;
`)).Says("caught up")
	one.add("b A 1", "b A 1")
	s.gets("select count(*) from of_b", "2")
	s.lacks(run, "own tables")
	s.sql("create table of_c (n int)")
	one.add("c A 1")
	run.Says("the file writes public.of_c")
	s.sql(`update quorate.views set source = replace(source, '(1)', '(2)'), worker = ''`)
	run.Ends(1, "has changed since")
}

func (s *viewShop) proves(name, state string) {
	s.Helper()
	awaitProof(s.T, s.store, name, state)
}

package sinks

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// sumsSQL adds numbers up, which reveals an event that is counted twice. It refuses data that is not a number.
const sumsSQL = `create table sums (store text, stream text, n bigint, primary key (store, stream));
-- on *
insert into sums select store, stream, data::int from event on conflict (store, stream) do update set n = sums.n + excluded.n;
`

const (
	onDropped = "-- on $dropped\ndelete from sums using event where sums.store = event.store;\n"
	onErased  = "-- on $erased\n" +
		"delete from sums using event where sums.store = event.store and quorate.hash(sums.stream) = event.stream;\n"
	// sumsByTenant gives rows such as "1|30, 2|5".
	sumsByTenant = `select split_part(store, '-', 2), sum(n) from sums group by 1 order by 1`
)

func TestViewsOfAPattern(t *testing.T) {
	t.Parallel()
	viewTests(t, map[string]func(*viewShop){
		"follows": patternFollows, "stuck": patternStuck, "parks": patternParks,
		"dropped": patternDropped, "kept": patternWithoutDropped, "erased": patternErased, "rebuilt": patternRebuilt,
		"refused": patternRebuildRefused, "elsewhere": patternOfAnotherCluster, "lost": patternRebuildOfALostErasure,
		"single": viewOfADroppedStore, "typed": viewOfEventsTypedDropped, "rebuild": viewWithOnlyARebuild,
		"underway": viewRebuildOfAnErasedStore, "younger": viewYoungerThanTheBackup,
		"replaced": viewRebuildOfALostErasure,
		"moved":    viewOfAnotherCluster, "unparks": parkedOfErasedStores,
		"ahead": viewsAheadOfARestoredCluster, "alone": viewsAheadOfAMovedStore,
		"afterwards": viewOfAStoreErasedAfterARestore, "unrelated": viewAndUnrelatedRestores,
		"lacking": viewOfAStoreThatTheBackupLacks, "previous": viewAndAnEarlierErasure,
		"dumped": viewsNoticeARestoredDump, "undropped": aStoreThatIsNotDroppedHasLag,
		"loading": aViewWaitsForADumpToLoad, "taken": aNewViewWarnsOfATakenName,
		"marked": aRestoredViewProvesOnlyWhatItRepeats, "rolled": aDumpOfAnotherFileKeepsNoProof,
		"unable": aViewThatCannotRunRepeatsItsErasures, "refilled": aRefillKeepsTheMark,
		"stray": aDumpLeavesATableAndAnID,
	})
}

func aNewViewWarnsOfATakenName(s *viewShop) {
	one := s.tenant(1)
	one.add("a A 1")
	s.must(one.store.Report(s.Context(), "twice", client.Report{Position: 1}))
	s.tenants().view("run", s.file("twice", sumsSQL)).Says("already has a view of this name")
}

func aStoreThatIsNotDroppedHasLag(s *viewShop) {
	s.tenant(1).add("a A 1")
	file := s.file("blocked", sumsSQL+onDropped)
	run := s.tenants().view("run", file).Says("caught up")
	s.sql(`create table notes (store text, stream text, foreign key (store, stream) references sums);
		insert into notes select store, stream from sums`)
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
	s.tenant(1).deleteStore()
	s.tenant(1).add("a A 1", "a A 1")
	run = s.tenants().view("run", file).Says("caught up")
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
	testcluster.Eventually(s.T, "the view reports the store", func() error {
		all, err := s.cl.Followers(s.Context())
		if i := slices.IndexFunc(all, func(f api.FollowerProgress) bool { return f.Name == "blocked" }); err == nil &&
			all[i].Lag != 2 {
			return fmt.Errorf("it is %+v", all[i])
		}
		return err
	})
}

// tenant returns a copy of s for the store NAME-n, and creates that store if it is missing.
func (s *viewShop) tenant(n int) *viewShop {
	one := *s
	one.name = fmt.Sprint(s.name, "-", n)
	if _, err := s.cl.StoreRecord(s.Context(), one.name); err != nil {
		s.c.CreateStore(s.cl, one.name)
	}
	one.store = s.cl.Store(one.name)
	return &one
}

// tenants returns a copy of s with the pattern of its tenants in place of the store, for use with the method
// view.
func (s *viewShop) tenants() *viewShop {
	all := *s
	all.name, all.store = s.name+"-*", nil
	return &all
}

func (s *viewShop) deleteStore() {
	s.Helper()
	_, err := s.cl.DeleteStore(s.Context(), s.name, api.ConfigDeleteRequest{})
	s.must(err)
}

func (s *viewShop) eraseStore() {
	s.Helper()
	_, err := s.cl.EraseStore(s.Context(), s.name, api.StoreEraseRequest{})
	s.must(err)
}

// acknowledged waits until the view has acknowledged the store's last erasure.
func (s *viewShop) acknowledged(view string) {
	s.Helper()
	testcluster.Eventually(s.T, view+" has acknowledged the erasure of "+s.name, func() error {
		res, err := s.cl.StoreErased(s.Context(), s.name, api.StoreErasedRequest{ListOnly: true})
		if err == nil && fmt.Sprint(res.Followers) != "["+view+"]" {
			err = fmt.Errorf("the followers are %v", res.Followers)
		}
		return err
	})
}

func (s *viewShop) quorate(args ...string) { s.c.StartCommand(s.T, nil, args...).Ends(0) }

func patternFollows(s *viewShop) {
	all, file := s.tenants(), s.file("sums", sumsSQL+onDropped)
	all.view("status", "--json").Ends(0, "[]")
	s.add("a A 1000") // this store's name does not match the pattern
	first := all.view("run", file).Says("no store matches", "caught up")
	second := all.view("run", file).Says("standing by")
	s.tenant(1).add("a A 1", "b A 2", "a $dropped 4")
	s.tenant(2).add("a A 5")
	s.tenant(3)
	s.tenant(1).await("sums")
	s.tenant(2).await("sums")
	s.has(sumsByTenant, "1|7, 2|5")
	first.Kill()
	s.tenant(2).add("a A 10")
	s.tenant(2).await("sums")
	s.has(sumsByTenant, "1|7, 2|15")
	all.view("status").Ends(0, "STORES  STUCK  LAG", "sums  running  3       0      0 ")
	s.tenant(2).add("a A 10")
	s.tenant(2).listed("sums", 3, 0)
	second.Signal(syscall.SIGTERM)
	second.Ends(0)

	s.tenant(1).add("a A 1")
	s.tenant(3).add("a A 1", "a A 1")
	all.view("status", "--json").Ends(0, `"state":"stopped"`, `"lag":3`, `"stores":3`)
	for store, want := range map[string]string{
		"follows-3": "is at position 0", "follows": "has no view", "follows-*": "give its name",
	} {
		if _, err := s.try("select quorate.wait_for('" + store + "', 'sums', 1, '10ms')"); err == nil ||
			!strings.Contains(err.Error(), want) {
			s.Errorf("waiting for %s: %v", store, err)
		}
	}
	wider := *all
	wider.name = "follows*"
	wider.view("status").Ends(0, "quorate view status with 'follows-*'")
	s.tenant(3).view("status").Ends(0, "quorate view status with 'follows-*'")
	wider.view("rebuild", file).Ends(1, "already exists", "it belongs to view sums of 'follows-*'")
	wider.view("rebuild", file, "--schema", "wider").Ends(0)
	wider.view("delete", "sums").Ends(0)
	s.tenant(2).listed("sums", 3, 0) // the store still lists the view of the other pattern
	all.view("delete", "sums").Ends(0)
	s.has("select to_regclass('sums'), (select count(*) from quorate.positions)", "|0")
	s.c.StartCommand(s.T, nil, "subscription", "list", "follows-2", "--json").Ends(0, "[]")
}

func patternStuck(s *viewShop) {
	all, port := s.tenants(), fmt.Sprint(testcluster.FreePorts(s.T, 1)[0])
	s.tenant(1).add("a A 1", "a A 2", "a A 77", "a A 4")
	s.tenant(2).add("a A 5")
	s.tenant(3).add("a A 6", `a A "no number"`)
	s.sql("create function allowed(n int) returns bool return n <> 77")
	file := s.file("sums", sumsSQL+"select 1 / allowed(data::int)::int from event;\n"+onDropped)
	all.view("run", file, "--http", "127.0.0.1:"+port).Says("a store is stuck", "caught up")
	s.tenant(2).add("a A 10")
	s.gets(sumsByTenant, "1|3, 2|15, 3|6")
	s.gets("select store from quorate.stuck order by 1", "stuck-1, stuck-3")
	all.view("status").Ends(0, "sums  running  3       2      3 ", "store stuck-1 is stuck since", "position 3",
		"division by zero", "--on-error park")
	all.view("status", "--json").Ends(0, `"stuck_stores":[{"store":"stuck-1"`)
	s.serves(port, "/readyz", 200, "division by zero")
	s.serves(port, "/metrics", 200, `quorate_view_stuck{store="stuck-3",view="sums"} 1`)

	s.tenant(3).deleteStore() // only part of this store's first batch was applied
	s.sql("create or replace function allowed(n int) returns bool return true")
	s.gets(sumsByTenant, "1|84, 2|15")
	s.gets("select store from quorate.stuck", "")
}

func patternParks(s *viewShop) {
	const parked = "select store, position, stream from quorate.parked order by 1, 2"
	one, two := s.tenant(1), s.tenant(2)
	one.add("a A 1", `b A "x"`, "a A 2")
	two.add("a A 5", `b A "x"`, `c A "y"`)
	s.tenants().view("run", s.file("sums", sumsSQL+onDropped), "--on-error", "park").Says("caught up", "of=parks-2")
	s.has(sumsByTenant, "1|3, 2|5")
	s.has(parked, "parks-1|2|b, parks-2|2|b, parks-2|3|c")
	two.erase("b")
	s.gets(parked, "parks-1|2|b, parks-2|3|c")
	two.add("a A 1")
	two.listed("sums", 4, 1)
	two.eraseStore()
	two.acknowledged("sums") // although the file does not follow the erasures of streams
	s.has(parked, "parks-1|2|b")
}

// parkedOfErasedStores: if the view does not handle $dropped, an erased store's rows stay, but its parked
// events are removed.
func parkedOfErasedStores(s *viewShop) {
	const parked = "select v.store, p.store from quorate.parked p join quorate.views v on id = view order by 1, 2"
	one, two := s.tenant(1), s.tenant(2)
	one.add("a A 1", `a A "secret"`)
	two.add(`a A "x"`)
	file := s.file("sums", sumsSQL)
	s.tenants().view("run", file, "--on-error", "park").Says("caught up")
	one.view("run", file, "--on-error", "park", "--name", "one", "--schema", "one").Says("caught up")
	s.has("select count(*) from quorate.parked", "3")
	one.eraseStore()
	s.gets(parked, "unparks-*|unparks-2")
	s.has(sumsByTenant, "1|1")
}

func patternDropped(s *viewShop) {
	all, backup := s.tenants(), filepath.Join(s.dir, "backup")
	file := s.file("sums", sumsSQL+onDropped)
	for n := 1; n <= 6; n++ {
		s.tenant(n).add(fmt.Sprint("a A ", n))
	}
	s.quorate("backup", "dropped-1", backup)
	s.tenant(1).add("a A 100")
	all.view("run", s.file("bare", sumsSQL+"-- on $dropped\ndelete from sums;")).Ends(1, "bare.sql:5", "event.store")
	run := all.view("run", file).Says("caught up")
	s.tenant(2).deleteStore()
	run.Says("gone=dropped-2")
	s.gets(sumsByTenant, "1|101, 3|3, 4|4, 5|5, 6|6")
	s.tenant(2).add("b A 20")
	three := s.tenant(3)
	three.eraseStore()
	three.acknowledged("sums")
	s.has("select count(*) from sums where store = 'dropped-3'", "0")
	s.gets(sumsByTenant, "1|101, 2|20, 4|4, 5|5, 6|6")

	run.Kill()
	s.tenant(1).deleteStore()
	s.quorate("restore", "dropped-1", backup)
	four := s.tenant(4)
	four.eraseStore()
	s.tenant(5).deleteStore()
	s.tenant(5).add("b A 50", "b A 50")
	s.tenant(6).deleteStore()
	all.view("run", file)
	four.acknowledged("sums")
	s.gets(sumsByTenant, "1|1, 2|20, 5|100")
	s.has("select store from quorate.positions order by 1", "dropped-1, dropped-2, dropped-5")
}

func patternWithoutDropped(s *viewShop) {
	all, file := s.tenants(), s.file("sums", sumsSQL+onErased)
	for n := 1; n <= 3; n++ {
		s.tenant(n).add(fmt.Sprint("a A ", n), "b A 10")
	}
	run := all.view("run", file).Says("outlive quorate store erase", "caught up")
	s.quorate("backup", "kept-1", filepath.Join(s.dir, "1"))
	s.quorate("backup", "kept-2", filepath.Join(s.dir, "2"))
	s.tenant(2).add("a A 100")
	s.tenant(2).await("sums")
	for n := 1; n <= 3; n++ {
		s.tenant(n).deleteStore()
	}
	s.quorate("restore", "kept-1", filepath.Join(s.dir, "1"))
	s.quorate("restore", "kept-2", filepath.Join(s.dir, "2"))
	s.tenant(1).add("a A 1000")
	s.gets(sumsByTenant, "1|1011, 2|112, 3|13")
	// At first, the view may be stuck on the restore itself.
	s.gets("select store from quorate.stuck where error like '%older backup%'", "kept-2")
	s.gets("select store from quorate.stuck", "kept-2")
	all.view("status").Ends(0, "restored from an older backup", "quorate view rebuild", "-- on $dropped")
	s.tenant(2).erase("b")
	s.gets(sumsByTenant, "1|1011, 2|102, 3|13")

	all.view("rebuild", file).Ends(0, "from 2 stores")
	s.has(sumsByTenant, "1|1011, 2|2")
	s.tenant(2).add("a A 5")
	s.gets(sumsByTenant, "1|1011, 2|7")
	if n := strings.Count(run.Output(), "outlive"); n != 1 {
		s.Errorf("it has warned %d times", n)
	}
}

func patternErased(s *viewShop) {
	all, file := s.tenants(), s.file("sums", sumsSQL+onErased+onDropped)
	one, two, three := s.tenant(1), s.tenant(2), s.tenant(3)
	one.add("p A 1", "q A 2")
	two.add("p A 10", "q A 20")
	three.add("p A 100", `q A "secret"`, "r A 200")
	run := all.view("run", file).Says("caught up")
	one.erase("p")
	s.gets(sumsByTenant, "1|2, 2|30, 3|100")
	testcluster.Eventually(s.T, "the erasure is acknowledged", func() error {
		info, err := one.store.Subscription("sums").Info(s.Context())
		if err == nil && info.Erasures != api.FollowerDone {
			err = fmt.Errorf("%+v", info)
		}
		return err
	})
	s.gets("select store from quorate.stuck", "erased-3")
	s.sql(`create sequence unstuck;
		create function count_unstuck() returns trigger language plpgsql as 'begin perform nextval(''unstuck''); return null; end';
		create trigger counts after delete on quorate.stuck for each row execute function count_unstuck()`)
	three.erase("p") // a store that is stuck follows erasures too, and stays listed
	s.gets(sumsByTenant, "1|2, 2|30")
	s.has("select is_called from unstuck", "f")
	three.erase("q")
	s.gets(sumsByTenant, "1|2, 2|30, 3|200")
	s.gets("select count(*) from quorate.stuck", "0")
	run.Kill()
	two.erase("q")
	all.view("run", file).Says("caught up")
	s.has(sumsByTenant, "1|2, 2|10, 3|200")
}

// patternRebuilt rebuilds a view through a connection pool. An index that the user added survives, whether
// the tables are refilled or swapped.
func patternRebuilt(s *viewShop) {
	all, file := s.tenants(), s.file("sums", sumsSQL+onDropped)
	all.url = s.pg.StartPool(s.T, s.name, s.name, 3)
	tenants := []*viewShop{s.tenant(1), s.tenant(2), s.tenant(3)}
	run := all.view("run", file).Says("caught up")
	s.sql("create index mine on sums (n)")
	stop := s.countUp(tenants)
	all.view("rebuild", file).Ends(0, "their rows are replaced")
	s.has(miscounted, "")
	all.view("rebuild", s.file("sums", "create table more ();\n"+sumsSQL+onDropped)).Ends(0, "index mine")
	stop()
	run.Says("the view was rebuilt")
	for _, t := range tenants {
		t.await("sums")
	}
	s.has(miscounted, "")
	s.has("select to_regclass('mine'), count(distinct view) from quorate.positions", "mine|1")
}

// miscounted lists the stores whose sum differs from their position. After countUp, the two must be equal.
const miscounted = `select store, position, n from (select p.* from quorate.positions p join quorate.views on id = view where not rebuilding) p
	full join sums using (store) where position is distinct from n`

// countUp appends events with the number 1 to the stores in turn, until stop is called.
func (s *viewShop) countUp(tenants []*viewShop) (stop func()) {
	return s.repeat(5*time.Millisecond, func(i int) error {
		_, err := tenants[i%len(tenants)].store.Append(s.Context(), "a",
			[]api.NewEvent{client.Event("A", 1), client.Event("A", 1)}, client.Any)
		return err
	})
}

func patternRebuildRefused(s *viewShop) {
	all := s.tenants()
	s.tenant(1).add("a A 1", "a A 77", "a A 2")
	s.tenant(2).add("a A 5", "b A 6")
	all.view("run", s.file("sums", sumsSQL+onErased)).Says("caught up")
	strict := s.file("sums", sumsSQL+"select 1 / (data::int - 77) from event;\n"+onErased)
	refused := func() {
		all.view("rebuild", strict).Ends(1, "stuck: refused-1\n", "division by zero", "--allow-stuck")
		s.has(sumsByTenant+" limit 1", "1|80")
	}
	refused()
	all.view("status").Ends(0, "sums (rebuild): store refused-1 is stuck")
	s.tenant(2).erase("b") // the rebuild's tables would otherwise keep this stream
	s.gets("select count(*) from quorate.views", "1")
	refused()
	all.view("rebuild", strict, "--allow-stuck").Ends(0, "resuming the interrupted rebuild", "store refused-1 is stuck")
	s.has(sumsByTenant, "1|1, 2|5")
	all.view("rebuild", strict, "--on-error", "park").Ends(0, "1 event is parked")
	s.has(sumsByTenant, "1|3, 2|5")
}

// patternRebuildOfALostErasure: a kept rebuild repeats no erasure, unless another one has got its number.
func patternRebuildOfALostErasure(s *viewShop) {
	all := s.tenants()
	file := s.file("sums", "create table forgotten (store text);\n"+sumsSQL+onErased+
		"insert into forgotten select store from event;")
	s.tenant(1).add(`a A "x"`)
	for _, n := range []int{2, 3} {
		s.tenant(n).add("a A 5", "b A 6")
		s.tenant(n).erase("b")
	}
	all.view("rebuild", file).Ends(1, "The rebuild is kept")
	s.sql("update quorate.positions set erased_time[3] = 1 where store like '%-3'")
	s.tenant(2).add("a A 1")
	s.tenant(3).add("a A 1")
	all.view("rebuild", file, "--allow-stuck").Ends(0, "resuming the interrupted rebuild")
	s.has("select split_part(store, '-', 2), count(*) from forgotten group by 1 order by 1", "2|1, 3|2")
}

// TestViewOfAPatternAsAUser: roles for the pattern are all that the view needs, no store wakes, and a rebuild
// does not lose the stores that its user cannot see.
func TestViewOfAPatternAsAUser(t *testing.T) {
	t.Parallel()
	g := e2e.StartGuarded(t, 1, e2e.SleepSoon...)
	s, sleep := newViewShop(t, g.Cluster, testcluster.StartPostgres(t), "shop"), e2e.NewSleepers(t, g.Cluster)
	as := func(role api.Role, stores string, args ...string) []string {
		return append(args, "--user", string(role), "--password", g.AddWithToken(t, role, stores))
	}
	all, file := s.tenants(), s.file("sums",
		"create table sums (store text);\n-- on T\ninsert into sums select store from event;\n"+onDropped)
	stores := sleep.CreateMany("shop", 3, api.StoreOptions{})
	all.view("run", as(api.Writer, "shop-*", file)...).Says("caught up").Kill()
	sleep.Write(stores[2])
	sleep.Asleep(stores...)
	wakes := sleep.Metric(g.Nodes[0], "wakes_total")
	all.view("status", as(api.Reader, "shop-*", "--json")...).Ends(0, `"lag":1`, `"stores":3`)
	run := all.view("run", as(api.Writer, "shop-*", file)...).Says("caught up")
	s.has("select count(*) from sums", "4")
	if now := sleep.Metric(g.Nodes[0], "wakes_total"); now != wakes {
		t.Errorf("%d stores have woken", now-wakes)
	}
	all.view("rebuild", as(api.Reader, "shop-0", file)...).Ends(1, "stuck: shop-", "cannot read it",
		"quorate auth grant reader --role reader --store shop-1")
	s.has("select count(*) from sums", "4")
	one := s.tenant(1)
	one.eraseStore()
	one.acknowledged("sums")
	all.view("rebuild", as(api.Reader, "shop-*", file)...).Ends(0, "from 2 stores")

	two := s.tenant(2)
	run.Kill()
	_, err := two.store.ReportView(s.Context(), "sums", api.ViewRequest{Position: 1, Incarnation: 1})
	s.must(err)
	all.view("delete", as(api.Reader, "shop-*", "sums")...).
		Ends(1, "--role admin --store 'shop-*'", "nothing was deleted")
	s.has("select to_regclass('sums')", "sums")

	for n := 10; n < 32; n++ {
		s.tenant(n).add("a A 1")
	}
	all.view("rebuild", as(api.Reader, "shop-*", file)...).Ends(0, "from 24 stores")
	all.view("rebuild", as(api.Reader, "shop-0", file)...).Ends(1, "stuck: shop-10, shop-11, ", " and 3 more")
	all.view("status", as(api.Reader, "shop-*")...).Ends(0, "sums (rebuild): 23 stores are stuck")
	allowed := all.view("rebuild", as(api.Reader, "shop-0", file, "--allow-stuck")...).Ends(0, "23 stores are stuck")
	if strings.Contains(allowed.Output(), "stuck=0") {
		t.Error(allowed.Output())
	}
}

// TestViewOfAPatternThroughKills counts the events of several stores with two processes, while those
// processes, a rebuild and the database are killed.
func TestViewOfAPatternThroughKills(t *testing.T) {
	t.Parallel()
	s := newViewShop(t, testcluster.Start(t, 1), testcluster.StartPostgres(t), "shop")
	var tenants []*viewShop
	for n := range 8 {
		tenants = append(tenants, s.tenant(n))
	}
	// The pause makes many kills hit an open transaction.
	all, file := s.tenants(), s.file("sums",
		sumsSQL+"select pg_sleep(0.002) from event where time > clock_timestamp() - interval '0.1 s';")
	start := func() *testcluster.Command { return all.view("run", file, "--timeout", "1m") }
	workers := []*testcluster.Command{start().Says("caught up"), start()}
	stop := s.countUp(tenants)
	for i := range 12 {
		time.Sleep(rand.N(100 * time.Millisecond)) // picks a random moment
		switch w := &workers[i%2]; {
		case i == 4:
			s.pg.Crash()
			s.must(s.pg.Start())
		case i == 9:
			rebuild := all.view("rebuild", file)
			time.Sleep(rand.N(300 * time.Millisecond))
			rebuild.Kill()
			s.has(miscounted, "")
			all.view("rebuild", file).Ends(0)
		case !(*w).Running():
			t.Fatalf("a process has ended by itself:\n%s", (*w).Output())
		default:
			(*w).Kill()
			*w = start()
		}
		tenants[i%len(tenants)].await("sums")
		s.has(miscounted, "")
	}
	stop()
	for _, one := range tenants {
		one.await("sums")
	}
	s.has(miscounted, "")
}

package sinks

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func patternOfAnotherCluster(s *viewShop) {
	file := s.file("sums", sumsSQL+onDropped)
	s.tenant(1).add("a A 1")
	s.tenant(2).add("a A 2")
	s.tenants().view("rebuild", file).Ends(0)
	s.c = testcluster.Start(s.T, 1)
	s.cl = s.c.Client()
	s.tenant(1).add("a A 10") // same incarnation and position as in the first cluster
	s.tenant(2).deleteStore()
	s.tenants().view("run", file).Ends(1, "another cluster")
	s.has(sumsByTenant, "1|1, 2|2")
	s.sql("select quorate.wait_for('" + s.name + "-1', 'sums', 1)") // a wrong --server has no lasting effect
	s.tenants().view("rebuild", file).Ends(0)
	s.tenants().view("run", file).Says("caught up")
	s.has(sumsByTenant, "1|10")
}

const peopleOfStoresSQL = `create table people (store text, id text);
-- on *
insert into people select store, stream from event;
-- on $erased
delete from people using event where people.store = event.store and quorate.hash(people.id) = event.stream;
-- on $dropped
delete from people using event where people.store = event.store and event.position = 0;`

// moveToNewCluster points the shop and its tenant at an empty cluster.
func (s *viewShop) moveToNewCluster(t *viewShop) {
	s.c = testcluster.Start(s.T, 1)
	s.cl = s.c.Client()
	t.c, t.cl, t.store = s.c, s.cl, s.cl.Store(t.name)
}

func viewsAheadOfARestoredCluster(s *viewShop) { viewsAheadOfABackup(s, "--all") }
func viewsAheadOfAMovedStore(s *viewShop)      { viewsAheadOfABackup(s, s.name+"-1") }

// viewsAheadOfABackup: views that are younger than the backup stop, and nothing claims that they follow. Back in their
// own cluster, they continue.
func viewsAheadOfABackup(s *viewShop, what string) {
	one, all := s.file("one", peopleOfStoresSQL), s.file("all", peopleOfStoresSQL)
	backup := filepath.Join(s.dir, "backup")
	s.moveToNewCluster(s)
	t, own := s.tenant(1), s.c
	t.add("a A 1")
	s.quorate("backup", what, backup)
	t.add("b A 1")
	t.view("rebuild", one, "--schema", "one").Ends(0)
	s.tenants().view("rebuild", all).Ends(0)

	s.moveToNewCluster(t)
	s.quorate("restore", what, backup)
	t.erase("a")
	t.view("run", one).Ends(1, "another cluster")
	s.tenants().view("run", all).Ends(1, "another cluster")
	s.has("select id from one.people", "b")
	t.proves("one", api.FollowerUnknown)
	t.proves("all", api.FollowerOwing)
	waitFor := func(view string) string {
		return fmt.Sprintf("select quorate.wait_for('%s', '%s', 2, '0s')", t.name, view)
	}
	for _, view := range []string{"one", "all"} {
		if _, err := s.try(waitFor(view)); !strings.Contains(fmt.Sprint(err), "earlier store") {
			s.Errorf("waiting for view %s at a position that was given out again: %v", view, err)
		}
	}

	s.c, t.c = own, own
	t.view("run", one).Says("caught up")
	s.tenants().view("run", all).Says("caught up")
	s.sql(waitFor("one"))
	s.sql(waitFor("all"))
}

// viewOfAStoreErasedAfterARestore: the view's first start in the restored cluster comes after the erasure.
func viewOfAStoreErasedAfterARestore(s *viewShop) {
	file, backup := s.file("people", peopleOfStoresSQL), filepath.Join(s.dir, "backup")
	s.moveToNewCluster(s)
	t := s.tenant(1)
	t.add("a A 1")
	s.quorate("backup", "--all", backup)
	t.view("rebuild", file).Ends(0)
	s.moveToNewCluster(t)
	s.quorate("restore", "--all", backup)
	t.eraseStore()
	t.view("run", file)
	t.acknowledged("people")
	s.has("select id from people", "")
}

// viewOfAStoreThatTheBackupLacks: the operator creates the store again, in order to repeat its erasures.
func viewOfAStoreThatTheBackupLacks(s *viewShop) {
	file, backup := s.file("people", peopleOfStoresSQL), filepath.Join(s.dir, "backup")
	s.moveToNewCluster(s)
	s.tenant(2).add("a A 1")
	s.quorate("backup", "--all", backup)
	t := s.tenant(1)
	t.deleteStore()
	s.c.CreateStore(s.cl, t.name) // a higher incarnation than it will have
	t.add("a A 1")
	t.view("rebuild", file).Ends(0)
	s.moveToNewCluster(t)
	s.quorate("restore", "--all", backup)
	s.c.CreateStore(s.cl, t.name)
	t.add("a A 1")
	t.erase("a")
	t.view("run", file).Ends(1, "another cluster")
	t.proves("people", api.FollowerUnknown)
	t.eraseStore()
	t.view("run", file)
	t.acknowledged("people")
	s.has("select id from people", "")
}

// viewAndAnEarlierErasure: the restored cluster has the erasure of an earlier store, and lacks the view's.
func viewAndAnEarlierErasure(s *viewShop) {
	file, backup := s.file("people", peopleOfStoresSQL), filepath.Join(s.dir, "backup")
	s.moveToNewCluster(s)
	s.tenant(2).add("a A 1")
	t := s.tenant(1)
	t.add("a A 1")
	run := t.view("run", file).Says("caught up")
	t.eraseStore()
	t.acknowledged("people")
	s.quorate("backup", "--all", backup)
	s.tenant(1).add("b A 1")
	s.gets("select id from people", "b")
	run.Kill()
	s.moveToNewCluster(t)
	s.quorate("restore", "--all", backup)
	t.view("run", file).Ends(1, "another cluster")
	s.has("select id from people", "b")
}

// viewAndUnrelatedRestores: another cluster's store has the view's name, and is from a backup of the same incarnation
// number. But that was another store's, or a third cluster's.
func viewAndUnrelatedRestores(s *viewShop) {
	file := s.file("people", peopleSQL)
	ofOtherStore, ofOtherCluster := filepath.Join(s.dir, "store"), filepath.Join(s.dir, "cluster")
	s.add("a A 1", "a A 2")
	s.view("rebuild", file).Ends(0)
	other := s.tenant(1)
	other.add("a A 1")
	s.quorate("backup", other.name, ofOtherStore)
	s.moveToNewCluster(s)
	s.c.CreateStore(s.cl, s.name)
	s.add("a A 1")
	s.quorate("backup", s.name, ofOtherCluster)
	for _, backup := range []string{ofOtherStore, ofOtherCluster} {
		s.moveToNewCluster(s)
		s.quorate("restore", s.name, backup)
		s.erase("a")
		s.view("run", file).Ends(1)
		s.has("select count(*) > 0 from people", "t")
	}
}

// viewOfAnotherCluster: the view can move to another cluster only if that cluster has a copy of the store.
func viewOfAnotherCluster(s *viewShop) {
	file, backup := s.file("sums", sumsSQL+onDropped), filepath.Join(s.dir, "backup")
	refused := func() {
		s.view("run", file).Ends(1, "another cluster")
		s.has("select n from sums", "1")
	}
	s.add("a A 1")
	s.view("rebuild", file).Ends(0)
	plain := s.file("plain", sumsSQL+onErased)
	s.view("rebuild", plain, "--schema", "plain").Ends(0)
	s.quorate("backup", s.name, backup)
	s.moveToNewCluster(s)
	refused() // the other cluster has no such store
	s.c.CreateStore(s.cl, s.name)
	s.add("b A 10", "a A 10")
	refused()
	s.erase("a")
	s.view("run", plain).Ends(1, "another cluster")
	s.has("select n from plain.sums", "1")
	s.eraseStore()
	refused()

	s.moveToNewCluster(s)
	s.quorate("restore", s.name, backup)
	s.view("run", file).Says("caught up")
	s.has("select n from sums", "1")
	s.deleteStore()
	s.gets("select n from sums", "")
}

func viewOfADroppedStore(s *viewShop) {
	const sums = "select coalesce(sum(n), 0), (select count(*) from quorate.parked) from sums"
	file := s.file("sums", sumsSQL+onDropped)
	create := func(events ...string) { s.c.CreateStore(s.cl, s.name); s.add(events...) }
	s.add("a A 1", `a A "x"`)
	run := s.view("run", file, "--on-error", "park").Says("caught up")
	s.has(sums, "1|1")
	s.deleteStore()
	s.gets(sums, "0|0")
	create("a A 2")
	s.gets(sums, "2|0")
	s.eraseStore()
	s.acknowledged("sums")
	s.has(sums, "0|0")
	create("a A 3")
	s.gets(sums, "3|0")

	run.Kill()
	s.eraseStore()
	create("a A 4", "a A 4")
	run = s.view("run", file)
	s.acknowledged("sums")
	s.gets(sums, "8|0")
	run.Kill()
	s.eraseStore()
	s.view("run", file)
	s.acknowledged("sums")
	s.has(sums, "0|0")
	s.view("run", file, "--name", "other").Ends(1, "store_not_found")
}

// viewWithOnlyARebuild: the view has stopped at its first event, so only an interrupted rebuild has rows.
func viewWithOnlyARebuild(s *viewShop) {
	file := s.file("people", peopleSQL+"\n-- on $dropped\ndelete from people;")
	s.add(`a A "none"`, "b A 2")
	s.view("run", file).Ends(1, "position 1")
	reader := s.connect("begin; table people")
	s.view("rebuild", file, "--on-error", "park").Says("readers hold").Kill()
	reader.Close(s.Context())
	s.has(leftOversSQL, "2")
	s.eraseStore()
	s.view("run", file)
	s.acknowledged("people")
	s.has(leftOversSQL, "0")
}

// viewRebuildOfAnErasedStore: the rebuild ends, and a deleted view can leave the proof. An open psql is no restore.
func viewRebuildOfAnErasedStore(s *viewShop) {
	file := s.file("people", peopleSQL)
	s.add("a A 1")
	s.view("rebuild", file).Ends(0)
	s.connect("set application_name = psql; begin; table people")
	rebuild := s.view("rebuild", file).Says("readers hold")
	s.eraseStore()
	s.lacks(rebuild.Ends(1, "store_not_found"), "restored")
	s.has(leftOversSQL, "0")
	s.sql("select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'psql' and usename = user")
	s.view("delete", "people").Ends(0, "awaits a follower of this name") // another database may have it too
	s.c.StartCommand(s.T, nil, "store", "erased", s.name, "--followers", "--wait", "0s").Ends(1, "people")
	s.quorate("store", "create", s.name) // a later store of the name makes no difference
	s.quorate("subscription", "delete", s.name, "people")
	s.acknowledged("people")
}

// viewYoungerThanTheBackup: the restored store does not list the view, whose tables stay in use.
func viewYoungerThanTheBackup(s *viewShop) {
	backup := filepath.Join(s.dir, "backup")
	s.add("a A 1")
	s.quorate("backup", s.name, backup)
	s.add("b A 2")
	run := s.view("run", s.file("people", peopleSQL)).Says("caught up")
	s.deleteStore()
	s.quorate("restore", s.name, backup)
	run.Ends(1, "older backup")
	s.erase("a")
	s.proves("people", api.FollowerUnknown)
}

// viewRebuildOfALostErasure: an interrupted rebuild has followed an erasure that was lost, and another has its number.
func viewRebuildOfALostErasure(s *viewShop) {
	file := s.file("people", peopleSQL)
	s.add("a A 1")
	s.view("run", file).Says("caught up")
	s.connect("begin; table people")
	s.view("rebuild", file).Says("readers hold").Kill()
	s.sql("update quorate.views set erased_incarnation = incarnation, erased = 1, " +
		"erased_time = array[incarnation, 1, 1] where rebuilding")
	s.gets("select count(*) from quorate.views join pg_stat_activity on pid = worker_pid where rebuilding", "0")
	s.erase("a")
	s.gets(leftOversSQL, "0")
}

// viewOfEventsTypedDropped: "-- on $dropped" also selects ordinary events of that type, as in 0.3.0. Their
// position distinguishes them from the store's deletion, which has position 0.
func viewOfEventsTypedDropped(s *viewShop) {
	const seen = "select position from seen order by 1 desc"
	s.add("a A 1", "a $dropped 2")
	s.view("run", s.file("seen", "create table seen (position bigint);\n-- on $dropped\n"+
		"insert into seen select position from event;\n")).Says("caught up")
	s.has(seen, "2")
	s.deleteStore()
	s.gets(seen, "2, 0")
}

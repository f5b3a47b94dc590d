package sinks

import (
	"fmt"
	"strings"
	"testing"
)

// TestViewsWithinTheLocks has a server of its own, since it uses up the locks that all sessions share.
func TestViewsWithinTheLocks(t *testing.T) {
	t.Parallel()
	viewTests(t, map[string]func(*viewShop){
		"temporary": viewWithTemporaryTables, "one": viewOutOfLocks, "many": patternOutOfLocks,
	})
}

// addStreams appends one event to each of the streams s0, s1, …
func (s *viewShop) addStreams(n int) {
	lines := make([]string, n)
	for i := range lines {
		lines[i] = fmt.Sprintf("s%d A 1", i)
	}
	s.add(lines...)
}

func (s *viewShop) eraseStreams(n int) {
	for i := range n {
		s.erase(fmt.Sprint("s", i))
	}
}

func viewWithTemporaryTables(s *viewShop) {
	file := s.file("sizes", "create table seen (tx bigint);\n-- on A\ncreate temp table scratch ();\n"+
		"insert into seen values (txid_current());")
	const sizes = "select sum(n), max(n) from (select count(*) n from seen group by tx) t"
	s.addStreams(250)
	s.view("rebuild", file).Ends(0)
	s.has(sizes, "250|200")
	s.view("delete", "sizes").Ends(0)

	for i := range 3 {
		s.tenant(i).addStreams(110)
	}
	s.tenants().view("rebuild", file).Ends(0)
	s.has(sizes, "330|110")
}

// takeLocks is a statement that takes so many locks that the server can run it only about ten times in
// one transaction.
const takeLocks = "select count(pg_advisory_xact_lock(hashtext(store || stream), i)) from event, " +
	"generate_series(1, 1000) i;\n"

const outOfLocks = "the view takes fewer events at a time"

func viewOutOfLocks(s *viewShop) {
	s.addStreams(40)
	getsThrough(s, s, "40", "10")
}

// patternOutOfLocks uses small stores that need too many locks together, and one store that needs too
// many on its own.
func patternOutOfLocks(s *viewShop) {
	for i := range 8 {
		s.tenant(i).addStreams(8)
	}
	big := s.tenant(8)
	big.addStreams(40)
	getsThrough(s.tenants(), big, "104", "74")
}

// getsThrough makes a view read a backlog of events, and then a backlog of 30 erasures in a store.
func getsThrough(s, store *viewShop, rows, rowsLeft string) {
	file := s.file("sums", sumsSQL+takeLocks+onErased+takeLocks)
	catchUp := func(rows string) {
		s.Helper()
		run := s.view("run", file).Says(outOfLocks)
		s.gets("select sum(n) from sums", rows)
		run.Says("caught up").Kill()
		if out := run.Output(); strings.Contains(out, "trying again") {
			s.Errorf("the view has started over:\n%s", out)
		}
	}
	catchUp(rows)
	store.eraseStreams(30)
	catchUp(rowsLeft)
	s.has("select greatest(max(erased), (select max(erased) from quorate.positions)) from quorate.views", "30")
}

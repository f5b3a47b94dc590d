//go:build !race

package recovery

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
)

var five = []string{"n1~a", "n2~b", "n3~c", "n4~d", "n5~e"}

// has returns the survey of a disk whose replicas' logs end with these entries: first that of config, then
// those of the stores s1, s2 and so on. A zero entry means that the disk has no such replica.
func has(disk string, members []string, ends ...raftnode.EntryID) *Survey {
	s := &Survey{
		Format:   surveyFormat,
		Disk:     disk,
		Plan:     cluster.Plan{Cluster: "c", Members: members},
		Position: uint64(len(ends) - 1),
	}
	for i, end := range ends {
		group := wal.GroupID{Store: uint64(i), Incarnation: 1}
		if i > 0 {
			s.Stores = append(s.Stores, Store{Name: fmt.Sprint("s", i), Group: group, Members: members})
		}
		if end.Index > 0 {
			s.Replicas = append(s.Replicas, Replica{Group: group, Term: end.Term, Last: end, Voters: members})
		}
	}
	return s
}

func at(term, index uint64) raftnode.EntryID { return raftnode.EntryID{Index: index, Term: term} }

func with(s *Survey, change func(*Survey)) *Survey {
	change(s)
	return s
}

func TestDecide(t *testing.T) {
	mark := func(i int) func(*Survey) { return func(s *Survey) { s.Replicas[i].Marked = "a bit is wrong" } }
	wreck := func(i int) func(*Survey) {
		return func(s *Survey) { s.Replicas[i] = Replica{Group: s.Replicas[i].Group, Broken: "the log is gone"} }
	}
	of := func(i int, voters ...string) func(*Survey) { return func(s *Survey) { s.Replicas[i].Voters = voters } }
	learn := func(s *Survey) *Survey { // makes n2 a learner of the config store
		s.Replicas[0].Voters, s.Replicas[0].Learners = []string{"n1~a", "n3~c", "n4~d", "n5~e"}, []string{"n2~b"}
		return s
	}
	tried := func(s *Survey) { s.Replicas[1].Unmarked = true }
	joins := func(s *Survey) { s.Replicas[1].Joining, s.Replicas[1].Voters = true, s.Stores[0].Members }
	movedFrom := func(first ...string) func(*Survey) {
		return func(s *Survey) { s.Stores[0].Members, s.Stores[0].Moved, s.Stores[0].Left = first, true, first[:1] }
	}
	left := func(last raftnode.EntryID) func(*Survey) {
		return func(s *Survey) { s.Moved = []Moved{{Group: s.Stores[0].Group, Folder: "removed/1", Last: last}} }
	}
	wrote := func(at time.Duration) func(*Survey) { // sets when the last event of s1 was written
		return func(s *Survey) {
			if len(s.Moved) > 0 {
				s.Moved[0].Written = at.Microseconds()
			} else {
				s.Replicas[1].Written = at.Microseconds()
			}
		}
	}
	cutShort := func(wholeLog bool) func(*Survey) {
		return func(s *Survey) { s.Replicas[1].Broken, s.Replicas[1].WholeLog = "its state is cut short", wholeLog }
	}
	// Sets the last position of s1, and whether the replica is damaged.
	events := func(position uint64, damaged bool) func(*Survey) {
		return func(s *Survey) {
			if len(s.Moved) > 0 {
				s.Moved[0].Position, s.Moved[0].Damaged = position, damaged
			} else {
				s.Replicas[1].Position = position
			}
		}
	}
	three := five[2:]
	old := func(disk string) *Survey {
		return with(has(disk, five, at(2, 9)), func(s *Survey) {
			s.Plan.Recovery = cluster.Recovery{Count: 1, Lost: five[2:]}
		})
	}
	for _, row := range []struct {
		name    string
		surveys []*Survey
		lost    []string
		want    string // the changes, each as "store: disk index/term voters"; or a part of the error
	}{
		{"the newer term wins, though its log is shorter",
			[]*Survey{has("n1~a", five, at(2, 9), at(2, 90)), has("n2~b", five, at(2, 9), at(3, 8))}, three,
			"config: n1~a 10/3 n1~a n2~b; s1: n2~b 9/4 n1~a n2~b"},
		{"then the longer log", []*Survey{has("n1~a", five, at(2, 9)), has("n2~b", five, at(2, 10))},
			three, "config: n2~b 11/3 n1~a n2~b"},
		{"a term that was only heard of is not used", []*Survey{
			has("n1~a", five, at(2, 9)), with(has("n2~b", five, at(2, 8)), func(s *Survey) { s.Replicas[0].Term = 7 }),
		}, three, "config: n1~a 10/8 n1~a n2~b"},
		{"names do", []*Survey{has("n5~e", five, at(2, 9))},
			[]string{"n1", "n2", "n3", "n4"}, "config: n5~e 10/3 n5~e"},
		{"a store that has its majority is left alone", []*Survey{
			has("n1~a", five, at(2, 9), at(2, 9)),
			with(has("n2~b", five, at(2, 9), at(2, 9)), of(1, "n1~a", "n2~b", "n3~c")),
		}, three, "config: n1~a 10/3 n1~a n2~b; s1: n1~a 10/3 n1~a n2~b"},
		{"by the best log's members", []*Survey{
			with(has("n1~a", five, at(2, 9), at(2, 9)), of(1, "n1~a", "n2~b", "n3~c")),
			has("n2~b", five, at(2, 9), at(2, 8)),
		}, three, "config: n1~a 10/3 n1~a n2~b; kept 1"},
		{"a member that has nothing of a store yet",
			[]*Survey{has("n1~a", five, at(2, 9), at(2, 9)), has("n2~b", five, at(2, 9))}, three,
			"config: n1~a 10/3 n1~a n2~b; s1: n1~a 10/3 n1~a n2~b"},
		{"config says which stores there are",
			[]*Survey{has("n1~a", five, at(2, 9), at(2, 9)), has("n2~b", five, at(3, 9))}, three,
			"config: n2~b 10/4 n1~a n2~b; unlisted 1-1 on n1~a"},
		{"a store without a replica", []*Survey{has("n1~a", five, at(2, 9), at(0, 0), at(1, 1))}, five[1:],
			"config: n1~a 10/3 n1~a; s2: n1~a 2/2 n1~a; gone s1"},
		{"one that its members are about to open", []*Survey{
			with(has("n1~a", five, at(2, 9), at(0, 0)), func(s *Survey) { s.Stores[0].Members = five[:3] }),
			has("n2~b", five, at(2, 9)),
		}, three, "config: n1~a 10/3 n1~a n2~b; kept 1"},
		{"a damaged replica is none",
			[]*Survey{has("n1~a", five, at(2, 9), at(2, 9)), with(has("n2~b", five, at(2, 9), at(2, 9)), mark(1))},
			three, "config: n1~a 10/3 n1~a n2~b; s1: n1~a 10/3 n1~a aside: n2~b"},
		{"unless it has more",
			[]*Survey{has("n1~a", five, at(2, 9), at(2, 5)), with(has("n2~b", five, at(2, 9), at(2, 9)), mark(1))},
			three, "config: n1~a 10/3 n1~a n2~b; s1: n2~b 10/3 n2~b learns: n1~a; damaged s1"},
		{"which is tried once", []*Survey{
			has("n1~a", five, at(2, 9), at(2, 5)), with(with(has("n2~b", five, at(2, 9), at(2, 9)), mark(1)), tried),
		}, three, "config: n1~a 10/3 n1~a n2~b; s1: n1~a 6/3 n1~a aside: n2~b; newer s1"},
		{"a store whose copy has not begun",
			[]*Survey{with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom("n3~c"))},
			five[1:3], "config: n1~a 10/3 n1~a; gone s1"},
		{"or has not ended", []*Survey{with(with(has("n1~a", five[:3], at(2, 9), at(1, 2)), movedFrom("n3~c")), joins)},
			five[1:3], "config: n1~a 10/3 n1~a; s1: n1~a 3/2 n1~a; partial s1"},
		{"a replica that has moved away comes back", []*Survey{
			with(with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom("n1~a")), left(at(2, 7))),
			has("n2~b", five[:3], at(2, 9)),
		}, five[2:3], "s1: n1~a 8/3 n1~a from removed/1; kept 1"},
		{"also where a stale one still counts its vote", []*Survey{
			with(with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom(five[:3]...)), left(at(2, 7))),
			has("n2~b", five[:3], at(2, 9), at(2, 3)),
		}, five[2:3], "s1: n1~a 8/3 n1~a n2~b from removed/1; kept 1"},
		{"but not in the place of a newer one", []*Survey{
			with(with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom(five[:3]...)), left(at(2, 7))),
			has("n2~b", five[:3], at(2, 9), at(2, 8)),
		}, five[2:3], "s1: n2~b 9/3 n2~b; kept 1"},
		{"nor of one with a later event, whatever its term", []*Survey{
			with(with(with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom(five[:3]...)), left(at(5, 30))),
				wrote(time.Hour)),
			with(has("n2~b", five[:3], at(2, 9), at(3, 8)), wrote(time.Hour+time.Minute)),
		}, five[2:3], "s1: n2~b 9/4 n2~b; kept 1; forked s1"},
		{"unless the leaders' clocks explain that", []*Survey{
			with(with(with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom(five[:3]...)), left(at(5, 30))),
				wrote(time.Hour)),
			with(has("n2~b", five[:3], at(2, 9), at(3, 8)), wrote(time.Hour+time.Second)),
		}, five[2:3], "s1: n1~a 31/6 n1~a n2~b from removed/1; kept 1"},
		{"of two that have moved away, the later event counts first", []*Survey{
			with(with(with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom("n3~c")), left(at(5, 30))),
				wrote(time.Hour)),
			with(with(has("n2~b", five[:3], at(2, 9), at(0, 0)), left(at(3, 8))), wrote(2*time.Hour)),
		}, five[2:3], "s1: n2~b 9/4 n2~b from removed/1; kept 1"},
		{"it replaces one that cannot be opened", []*Survey{
			with(with(has("n1~a", five[:2], at(2, 9), at(0, 0)), movedFrom("n1~a")), left(at(2, 7))),
			with(has("n2~b", five[:2], at(2, 9), at(2, 8)), wreck(1)),
		}, nil, "s1: n1~a 8/3 n1~a from removed/1 aside: n2~b; kept 1; newer s1"},
		{"a state that cannot be opened is rebuilt from a whole log", []*Survey{
			has("n1~a", five, at(2, 9), at(2, 5)), with(has("n2~b", five, at(2, 9), at(2, 9)), cutShort(true)),
		}, three, "config: n1~a 10/3 n1~a n2~b; s1: n2~b 10/3 n1~a n2~b rebuilt"},
		{"without one, the loss is named", []*Survey{
			has("n1~a", five, at(2, 9), at(2, 5)), with(has("n2~b", five, at(2, 9), at(2, 9)), cutShort(false)),
		}, three, "config: n1~a 10/3 n1~a n2~b; s1: n1~a 6/3 n1~a aside: n2~b; newer s1"},
		{"a damaged replica that has moved away loses to one with the same events", []*Survey{
			with(with(with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom(five[:3]...)), left(at(2, 9))),
				events(5, true)),
			with(has("n2~b", five[:3], at(2, 9), at(2, 7)), events(5, false)),
		}, five[2:3], "s1: n2~b 8/3 n2~b; kept 1"},
		{"also if that has moved away too", []*Survey{
			with(with(with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom("n3~c")), left(at(3, 9))),
				events(5, true)),
			with(with(has("n2~b", five[:3], at(2, 9), at(0, 0)), left(at(2, 7))), events(5, false)),
		}, five[2:3], "s1: n2~b 8/3 n2~b from removed/1; kept 1"},
		{"with more events it is the only voter", []*Survey{
			with(with(with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom(five[:3]...)), left(at(2, 9))),
				events(6, true)),
			with(has("n2~b", five[:3], at(2, 9), at(2, 7)), events(5, false)),
		}, five[2:3], "s1: n1~a 10/3 n1~a learns: n2~b from removed/1; kept 1; damaged s1"},
		{"a disk that has left the cluster is lost",
			[]*Survey{with(with(has("n1~a", five[:1], at(2, 9), at(2, 9)), of(1, "n1~a", "n2~b")), func(s *Survey) {
				s.Gone = five[1:2]
			})}, nil, "s1: n1~a 10/3 n1~a; kept 1"},
		{"and its name does not mean its successor", []*Survey{
			with(with(has("n1~a", []string{"n1~a", "n2~new"}, at(2, 9), at(2, 9)), of(1, "n1~a", "n2~b")),
				func(s *Survey) { s.Gone = five[1:2] }), has("n2~new", []string{"n1~a", "n2~new"}, at(2, 9)),
		}, []string{"n2"}, "s1: n1~a 10/3 n1~a; kept 1"},
		{"a store that has moved needs all surveys",
			[]*Survey{with(has("n1~a", five, at(2, 9), at(2, 9)), movedFrom(five...))},
			[]string{"n5"}, "n2, n3, n4: neither lost nor surveyed"},
		{"the only lost store is named", []*Survey{
			with(has("n1~a", five[:3], at(2, 9), at(0, 0)), movedFrom("n3~c")), has("n2~b", five[:3], at(2, 9)),
		}, five[2:3], "has a copy of s1"},
		{"two damaged replicas", []*Survey{
			with(has("n1~a", five, at(2, 9), at(2, 5)), mark(1)), with(has("n2~b", five, at(2, 9), at(2, 9)), mark(1)),
		}, three, "config: n1~a 10/3 n1~a n2~b; s1: n2~b 10/3 n2~b aside: n1~a; damaged s1"},
		{"one that cannot be opened never is", []*Survey{
			with(has("n1~a", five, at(2, 9), at(2, 5)), wreck(1)),
			with(has("n2~b", five, at(2, 9), at(2, 9)), wreck(1)),
		}, three, "config: n1~a 10/3 n1~a n2~b; gone s1"},
		{"damage alone takes a majority", []*Survey{
			has("n1~a", five[:3], at(2, 9), at(2, 9)), with(has("n2~b", five[:3], at(2, 9), at(2, 9)), mark(1)),
			with(has("n3~c", five[:3], at(2, 9), at(2, 9)), wreck(1)),
		}, nil, "s1: n1~a 10/3 n1~a aside: n2~b n3~c; kept 1; newer s1"},
		{"learners stay learners", []*Survey{learn(has("n1~a", five, at(2, 9))), has("n2~b", five, at(2, 8))},
			three, "config: n1~a 10/3 n1~a learns: n2~b"},
		{"but for the one with the best log",
			[]*Survey{learn(has("n1~a", five, at(2, 8))), learn(has("n2~b", five, at(2, 9)))},
			three, "config: n2~b 10/3 n1~a n2~b"},
		{"an entry of a recovery with an old survey does not count", []*Survey{
			has("n1~a", five, at(2, 12)), with(has("n2~b", five, at(3, 10)), func(s *Survey) {
				s.Replicas[0].Before, s.Replicas[0].Voters = at(2, 9), five[:2]
				s.Plan.Recovery = cluster.Recovery{Count: 1, Lost: three}
			}),
		}, three, "config: n1~a 13/4 n1~a n2~b"},

		{"nothing is lost", []*Survey{has("n1~a", five, at(2, 9))}, []string{"n5"},
			"nothing is lost: every store has a majority without n5; start the nodes that are left"},
		{"nor when all is surveyed", []*Survey{has("n1~a", five[:2], at(2, 9)), has("n2~b", five[:2], at(2, 9))},
			nil, "nothing is lost"},
		{"a member of whom nothing is known", []*Survey{has("n1~a", five, at(2, 9))},
			three, "n2: neither lost nor surveyed"},
		{"an unknown name", []*Survey{has("n1~a", five, at(2, 9))}, []string{"n9"},
			`no member is named "n9"; the members are n1, n2, n3, n4, n5`},
		{"two clusters", []*Survey{
			has("n1~a", five, at(2, 9)), with(has("n2~b", five, at(2, 9)), func(s *Survey) { s.Plan.Cluster = "d" }),
		}, three, "are of two clusters"},
		{"two surveys of one disk", []*Survey{has("n1~a", five, at(2, 9)), has("n1~a", five, at(2, 10))}, five[1:],
			"there are two surveys of n1~a, which differ"},
		{"a lost disk with a survey", []*Survey{has("n1~a", five, at(2, 9)), has("n2~b", five, at(2, 9))}, five[1:],
			"n2~b is listed as lost, but there is a survey"},
		{"a disk that was declared lost", []*Survey{
			with(has("n1~a", five, at(2, 9)), func(s *Survey) {
				s.Plan.Recovery = cluster.Recovery{Count: 1, Lost: five[1:]}
			}), has("n2~b", five, at(2, 9)),
		}, three, "n2~b was declared lost in an earlier recovery"},
		{"two that were recovered without each other", []*Survey{
			with(has("n1~a", five, at(2, 9)), func(s *Survey) {
				s.Plan.Recovery = cluster.Recovery{Count: 1, Lost: five[1:]}
			}),
			with(has("n2~b", five, at(2, 9)), func(s *Survey) {
				s.Plan.Recovery = cluster.Recovery{Count: 1, Lost: []string{"n1~a", "n3~c", "n4~d", "n5~e"}}
			}),
		}, three, "n2~b was recovered without another disk that has a survey"},
		{"lost ones continue without the others", []*Survey{old("n3~c"), old("n4~d"), old("n5~e")},
			five[:2], "kept 1; knows 2 [n1~a n2~b]"},
		{"or only some of them", []*Survey{old("n3~c")}, slices.Concat(five[:2], five[3:]),
			"config: n3~c 10/3 n3~c; knows 2 [n1~a n2~b n4~d n5~e]"},
		{"no config", []*Survey{with(has("n1~a", five, at(2, 9)), wreck(0))}, five[1:],
			"no disk that is left has a replica of the store config"},
	} {
		t.Run(row.name, func(t *testing.T) {
			d, err := Decide(row.surveys, row.lost)
			if err != nil {
				if !strings.Contains(err.Error(), row.want) {
					t.Fatalf("got the error %v\nwant %s", err, row.want)
				}
				return
			}
			if got := say(d); got != row.want {
				t.Fatalf("got  %s\nwant %s", got, row.want)
			}
		})
	}
}

func say(d *Decision) string {
	var all []string
	for _, c := range d.Changes {
		all = append(all, fmt.Sprintf("%s: %s %d/%d %s",
			c.Name, c.On, c.Entry.Index, c.Entry.Term, strings.Join(c.Voters, " ")))
		if len(c.Learners) > 0 {
			all[len(all)-1] += " learns: " + strings.Join(c.Learners, " ")
		}
		if c.Rebuild {
			all[len(all)-1] += " rebuilt"
		}
		if c.From != nil {
			all[len(all)-1] += " from " + c.From.Folder
		}
		if len(c.SetAside) > 0 {
			all[len(all)-1] += " aside: " + strings.Join(c.SetAside, " ")
		}
	}
	if d.Kept > 0 {
		all = append(all, fmt.Sprint("kept ", d.Kept))
	}
	for what, stores := range map[string][]string{
		"gone ": d.Gone, "damaged ": d.Damaged, "newer ": d.Newer, "partial ": d.Partial, "forked ": d.Forked,
	} {
		if len(stores) > 0 {
			all = append(all, what+strings.Join(stores, " "))
		}
	}
	for _, u := range d.Unlisted {
		all = append(all, fmt.Sprint("unlisted ", u.Group, " on ", u.On))
	}
	if d.Recovery.Count > 1 {
		all = append(all, fmt.Sprint("knows ", d.Recovery.Count, " ", d.Recovery.Lost))
	}
	return strings.Join(all, "; ")
}

// n2 was recovered and started before n1. It has given a new store the id of a store that the cluster has
// forgotten but n1 still has.
func TestALateDiskKeepsNoReplicaOfAForgottenStore(t *testing.T) {
	early := with(has("n2~b", five, at(3, 12), at(1, 1)), func(s *Survey) {
		s.Replicas[0].Voters, s.Replicas[1].Voters, s.Stores[0].Members = five[:2], five[1:2], five[1:2]
		s.Replicas[1].Group.Store, s.Stores[0].Group.Store, s.Position = 6, 6, 6
		s.Plan.Recovery = cluster.Recovery{Count: 1, Lost: five[2:], NextID: 6}
	})
	late := with(has("n1~a", five, at(2, 9), at(2, 9)), func(s *Survey) { s.Replicas[1].Group.Store = 6 })
	d, err := Decide([]*Survey{late, early}, five[2:])
	if err != nil {
		t.Fatal(err)
	}
	if want := []Unlisted{{late.Replicas[1].Group, "n1~a"}}; !slices.Equal(d.Unlisted, want) ||
		slices.ContainsFunc(d.Changes, func(c Change) bool { return c.Name == "s1" }) || d.Recovery.NextID != 6 {
		t.Errorf("%+v", d)
	}
}

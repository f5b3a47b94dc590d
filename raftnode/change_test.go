//go:build !race

package raftnode

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// A group whose leader follows the rule comes to what is wanted, whatever happens between two steps, and an acknowledged entry never has too few copies that vote.
func TestTheRuleEnds(t *testing.T) {
	type replica struct{ has, down, damaged bool } // has: everything that is committed
	steps, worst := 0, 0
	handovers, demotions, refused := 0, 0, 0
	for seed := range 20_000 {
		r := rand.New(rand.NewPCG(uint64(seed), 7))
		nodes := 3 + r.IntN(5)
		disk := make([]string, nodes)
		all := map[string]*replica{}
		gone := map[string]bool{}
		for i := range disk {
			disk[i] = fmt.Sprintf("n%d~0", i)
			all[disk[i]] = &replica{}
		}
		pick := func(n int) (ids []string) {
			for _, i := range r.Perm(nodes)[:n] {
				ids = append(ids, disk[i])
			}
			return ids
		}
		size := []int{1, 2, 3, 3, 3, 5}[r.IntN(6)]
		size = min(size, nodes)
		voters, learners := pick(size), []string{}
		for _, id := range voters {
			all[id].has = true
		}
		wantNames := r.Perm(nodes)[:min([]int{1, 2, 3, 3, 5}[r.IntN(5)], nodes)]
		wanted := func() (ids []string) {
			for _, i := range wantNames {
				ids = append(ids, disk[i])
			}
			return ids
		}
		alive := func(id string) bool { p := all[id]; return !gone[id] && !p.down && !p.damaged }
		canLead := func(id string) bool { return alive(id) && all[id].has && slices.Contains(voters, id) }
		leads := func() string { // an election, if a majority is there
			n := 0
			for _, id := range voters {
				if alive(id) {
					n++
				}
			}
			if n < majority(len(voters)) {
				return ""
			}
			for _, i := range r.Perm(len(voters)) {
				if canLead(voters[i]) {
					return voters[i]
				}
			}
			return ""
		}
		leader := leads()
		var trace []string
		faults := r.IntN(4)
		for n := 0; ; n++ {
			if n > 200 {
				t.Fatalf("seed %d does not end: want %v, voters %v, learners %v\n%v", seed, wanted(), voters, learners, trace)
			}
			if faults > 0 && r.IntN(4) == 0 { // something happens, but never so that the majority is lost
				faults--
				id := voters[r.IntN(len(voters))]
				left := 0
				for _, v := range voters {
					if v != id && alive(v) && all[v].has {
						left++
					}
				}
				if left >= majority(len(voters)) {
					i := slices.Index(disk, id)
					switch r.IntN(4) {
					case 0:
						if i >= 0 { // the disk is lost, and replaced
							gone[id] = true
							disk[i] = fmt.Sprintf("n%d~%d", i, n+1)
							all[disk[i]] = &replica{}
							trace = append(trace, "lost "+id)
						}
					case 1:
						all[id].damaged = true
						trace = append(trace, "damaged "+id)
					case 2:
						all[id].down = true
						trace = append(trace, "down "+id)
					case 3:
						wantNames = r.Perm(nodes)[:min([]int{1, 3, 3, 5}[r.IntN(4)], nodes)]
						trace = append(trace, fmt.Sprint("want ", wanted()))
					}
				}
			}
			if leader == "" || !canLead(leader) || r.IntN(8) == 0 {
				if leader = leads(); leader == "" {
					for _, p := range all { // everybody that is down comes back, as operators see to
						p.down = false
					}
					if leader = leads(); leader == "" {
						t.Fatalf("seed %d: the majority is lost: voters %v\n%v", seed, voters, trace)
					}
				}
			}
			c := next(situation{
				self: leader, voters: voters, learners: learners, wanted: wanted(), gone: func(id string) bool { return gone[id] },
				resigns: func(id string) bool { return !gone[id] && !all[id].down && all[id].damaged },
				asks:    func(id string) bool { return !gone[id] && !all[id].down && !all[id].damaged },
				sound:   func(id string) bool { return alive(id) && all[id].has },
			})
			trace = append(trace, fmt.Sprint(leader, " ", c))
			if c.kind != noChange && c.id == leader {
				t.Fatalf("seed %d: a leader changes itself\n%v", seed, trace)
			}
			switch c.kind {
			case remove, demote:
				voters = slices.DeleteFunc(voters, func(v string) bool { return v == c.id })
				learners = slices.DeleteFunc(learners, func(v string) bool { return v == c.id })
				all[c.id].has, all[c.id].damaged = false, false // it is told, and forgets
				if c.kind == demote {
					demotions++
					learners = append(learners, c.id)
				}
			case letIn:
				learners = append(learners, c.id)
			case promote:
				if !all[c.id].has {
					t.Fatal("a vote without the log")
				}
				voters = append(voters, c.id)
				learners = slices.DeleteFunc(learners, func(v string) bool { return v == c.id })
			case yield:
				handovers++
				leader = c.id
			}
			copies := 0
			for _, id := range voters {
				if all[id].has && !gone[id] && !all[id].damaged {
					copies++
				}
			}
			if copies < majority(len(voters)) {
				t.Fatalf("seed %d: %d of %d voters have what is committed\n%v", seed, copies, len(voters), trace)
			}
			for _, id := range learners {
				if alive(id) && r.IntN(2) == 0 {
					all[id].has = true
				}
			}
			steps++
			if c.kind != noChange {
				continue
			}
			w := wanted()
			slices.Sort(w)
			v := slices.Sorted(slices.Values(voters))
			if slices.Equal(w, v) && len(learners) == 0 && faults == 0 && !slices.ContainsFunc(v, func(id string) bool { return all[id].damaged }) {
				worst = max(worst, n)
				break
			}
			if faults == 0 { // what is down comes back in time
				refused++
				for _, id := range slices.Sorted(maps.Keys(all)) {
					all[id].down = false
				}
			}
		}
	}
	t.Logf("%d steps, %d at most for one group; %d hand-overs, %d demotions, %d times it had to wait", steps, worst, handovers, demotions, refused)
}

// A replica that gives up its vote may be open, and have all there is, until it is told that it has none.
func TestWhoResignsIsNotPromoted(t *testing.T) {
	all := []string{"n1", "n2", "n3"}
	yes, no := func(string) bool { return true }, func(string) bool { return false }
	s := situation{self: "n1", voters: all[:2], learners: all[2:], wanted: all, gone: no, asks: no, resigns: func(id string) bool { return id == "n3" }, sound: yes}
	if c := next(s); c != (change{}) {
		t.Errorf("%v", c)
	}
	if s.resigns = no; next(s) != (change{promote, "n3"}) {
		t.Errorf("%v, once it asks to be let in", next(s))
	}
}

// A store that moves within two zones gives up the voter of the zone that has just got a new one.
func TestAZoneGivesUpItsSecondVoter(t *testing.T) {
	no := func(string) bool { return false }
	for self, want := range map[string]change{"c1": {remove, "b1"}, "a1": {remove, "b1"}, "b1": {yield, "c1"}} {
		got := next(situation{
			self: self, voters: []string{"a1", "b1", "c1", "b2"}, wanted: []string{"a2", "b2", "c1"},
			gone: no, resigns: no, asks: no, sound: func(string) bool { return true }, zone: func(id string) string { return id[:1] },
		})
		if got != want {
			t.Errorf("at %s: %v, want %v", self, got, want)
		}
	}
}

//go:build !race

package raftnode

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// A group whose leader follows the membership rule reaches the wanted configuration, whatever happens between
// two steps, and an acknowledged entry is never on too few voters.
func TestTheRuleEnds(t *testing.T) {
	type replica struct{ has, down, damaged bool } // has: it holds all committed entries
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
		leads := func() string { // holds an election, if a majority is up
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
		var pending []change // changes that the leader has decided on but not yet made
		zones := 1 + r.IntN(4)
		zone := func(id string) string { return fmt.Sprint(int(id[1]) % zones) }
		faults := r.IntN(4)
		for n := 0; ; n++ {
			if n > 200 {
				t.Fatalf("seed %d does not end: want %v, voters %v, learners %v\n%v",
					seed, wanted(), voters, learners, trace)
			}
			if faults > 0 && r.IntN(4) == 0 { // a fault, but never one that loses the majority
				faults--
				pending = nil // treat a fault between two changes as if it came after both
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
				pending = nil
				leader = leads()
				if leader == "" {
					for _, p := range all { // operators restart every node that is down
						p.down = false
					}
					leader = leads()
					if leader == "" {
						t.Fatalf("seed %d: the majority is lost: voters %v\n%v", seed, voters, trace)
					}
				}
			}
			decided := next(situation{
				zone: zone, self: leader, voters: voters, learners: learners, wanted: wanted(),
				gone:    func(id string) bool { return gone[id] },
				resigns: func(id string) bool { return !gone[id] && !all[id].down && all[id].damaged },
				asks:    func(id string) bool { return !gone[id] && !all[id].down && !all[id].damaged },
				sound:   func(id string) bool { return alive(id) && all[id].has },
			})
			if len(pending) == 0 {
				pending = append(decided, change{})[:max(len(decided), 1)]
			}
			c := pending[0]
			pending = pending[1:]
			trace = append(trace, fmt.Sprint(leader, " ", c))
			if c.kind != noChange && c.id == leader {
				t.Fatalf("seed %d: a leader changes itself\n%v", seed, trace)
			}
			switch c.kind {
			case remove, demote:
				voters = slices.DeleteFunc(voters, func(v string) bool { return v == c.id })
				learners = slices.DeleteFunc(learners, func(v string) bool { return v == c.id })
				all[c.id].has, all[c.id].damaged = false, false // the replica is notified, and drops its data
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
			if slices.Equal(w, v) && len(learners) == 0 && faults == 0 &&
				!slices.ContainsFunc(v, func(id string) bool { return all[id].damaged }) {
				worst = max(worst, n)
				break
			}
			if faults == 0 { // nodes that are down come back eventually
				refused++
				for _, id := range slices.Sorted(maps.Keys(all)) {
					all[id].down = false
				}
			}
		}
	}
	t.Logf("%d steps, %d at most for one group; %d hand-overs, %d demotions, %d times it had to wait",
		steps, worst, handovers, demotions, refused)
}

// A replica that gives up its vote may stay open and up to date until it learns that it has lost the vote.
func TestWhoResignsIsNotPromoted(t *testing.T) {
	all := []string{"n1", "n2", "n3"}
	yes, no := func(string) bool { return true }, func(string) bool { return false }
	s := situation{
		self:     "n1",
		voters:   all[:2],
		learners: all[2:],
		wanted:   all,
		gone:     no,
		asks:     no,
		resigns:  func(id string) bool { return id == "n3" },
		sound:    yes,
	}
	if c := next(s); c != nil {
		t.Errorf("%v", c)
	}
	s.resigns = no
	if !slices.Equal(next(s), []change{{promote, "n3"}}) {
		t.Errorf("%v, once it asks to be let in", next(s))
	}
}

// A store that moves within two zones removes the old voter of the zone that has just gained a new one.
func TestAZoneGivesUpItsSecondVoter(t *testing.T) {
	no := func(string) bool { return false }
	for self, want := range map[string]change{"c1": {remove, "b1"}, "a1": {remove, "b1"}, "b1": {yield, "c1"}} {
		got := next(situation{
			self: self, voters: []string{"a1", "b1", "c1", "b2"}, wanted: []string{"a2", "b2", "c1"},
			gone: no, resigns: no, asks: no, sound: func(string) bool { return true },
			zone: func(id string) string { return id[:1] },
		})
		if !slices.Equal(got, []change{want}) {
			t.Errorf("at %s: %v, want %v", self, got, want)
		}
	}
}

// mover follows the membership rule for a group in which nothing fails. Its servers are named after their zones.
type mover struct {
	situation
	copied []string // the learners that have caught up
}

func (m *mover) survives(voters []string, zone string) bool {
	return count(voters, func(id string) bool { return id[:1] != zone }) >= majority(len(voters))
}

func (m *mover) apply(c change) {
	switch c.kind {
	case letIn:
		m.learners = with(m.learners, c.id)
	case yield:
		m.self = c.id
	default:
		m.situation = m.after(c)
	}
}

// Whenever the leader waits during a move, the group can survive the loss of any zone whose loss it survives
// both before and after the move. Between two consecutive changes, the leader is outside such a zone.
func TestAMoveKeepsEveryZoneDispensable(t *testing.T) {
	servers := strings.Fields("a1 a2 a3 b1 b2 b3 c1 c2 c3 d1")
	no, windows := func(string) bool { return false }, 0
	for seed := range 30_000 {
		r := rand.New(rand.NewPCG(uint64(seed), 8))
		pick := func() (ids []string) {
			for _, i := range r.Perm(len(servers))[:[]int{1, 3, 3, 3, 5, 5, 7}[r.IntN(7)]] {
				ids = append(ids, servers[i])
			}
			return ids
		}
		first, m := pick(), new(mover)
		m.situation = situation{
			self: first[0], voters: first, wanted: pick(), gone: no, resigns: no,
			zone:  func(id string) string { return id[:1] },
			asks:  func(string) bool { return true },
			sound: func(id string) bool { return slices.Contains(first, id) || slices.Contains(m.copied, id) },
		}
		exposed := func() string {
			for _, zone := range []string{"a", "b", "c", "d"} {
				if m.survives(first, zone) && m.survives(m.wanted, zone) && !m.survives(m.voters, zone) {
					return zone
				}
			}
			return ""
		}
		for round := 0; len(m.learners) > 0 || !m.converged(); round++ {
			steps := next(m.situation)
			for i, c := range steps {
				m.apply(c)
				zone := exposed()
				if zone != "" && (i == len(steps)-1 || m.self[:1] == zone) {
					t.Fatalf("from %v to %v: after %v, the voters %v of leader %s need zone %s",
						first, m.wanted, steps[:i+1], m.voters, m.self, zone)
				}
				if zone != "" {
					windows++
				}
			}
			if len(m.learners) > 0 && r.IntN(2) == 0 {
				m.copied = with(m.copied, m.learners[r.IntN(len(m.learners))])
			}
			if round > 500 {
				t.Fatalf("from %v to %v: it does not get past %v and %v", first, m.wanted, m.voters, m.learners)
			}
		}
		if !slices.Equal(slices.Sorted(slices.Values(m.voters)), slices.Sorted(slices.Values(m.wanted))) {
			t.Fatalf("from %v to %v: it ends with %v", first, m.wanted, m.voters)
		}
	}
	if windows == 0 {
		t.Error("no move had two voters of four in one zone")
	}
}

func TestTheOrderOfChanges(t *testing.T) {
	for name, c := range map[string]struct {
		self, voters, learners, wanted, down string
		want                                 []change
		converged                            bool
	}{
		"the leader that is to go hands over first": {"a1", "a1 b1 c1", "a2",
			"a2 b1 c1", "", []change{{yield, "b1"}}, false},
		"its successor exchanges the votes": {"b1", "a1 b1 c1", "a2", "a2 b1 c1",
			"", []change{{promote, "a2"}, {remove, "a1"}}, false},
		"a silent voter of another zone stays": {"c1", "a1 b1 c1", "a2", "a2 b2 c1",
			"b1", []change{{promote, "a2"}, {remove, "a1"}}, false},
		"the only replica hands over at once": {"a1", "a1", "b1", "b1",
			"", []change{{promote, "b1"}, {yield, "b1"}}, false},
		"one replica does not become two of three": {"a1", "a1", "b1", "a1 b1 c1", "c1", nil, true},
		"unless the third disk is lost": {"a1", "a1", "b1",
			"a1 b1 lost", "lost", []change{{promote, "b1"}}, false},
		"a lost learner makes room": {"a1", "a1 b1", "lost", "b1 c1 lost", "lost", []change{{remove, "lost"}}, false},
		"one replica becomes three": {"a1", "a1", "b1 c1", "a1 b1 c1",
			"", []change{{promote, "b1"}, {promote, "c1"}}, false},
		"three replicas wait for their successor": {"a1", "a1 b1 c1", "", "d1", "d1", nil, true},
	} {
		no, up := func(string) bool { return false }, func(id string) bool { return id != c.down }
		s := situation{
			self: c.self, voters: strings.Fields(c.voters), learners: strings.Fields(c.learners),
			wanted: strings.Fields(c.wanted), gone: no, resigns: no, asks: up, sound: up,
			zone: func(id string) string { return id[:1] },
			lost: func(id string) bool { return id == "lost" },
		}
		if got := next(s); !slices.Equal(got, c.want) || s.converged() != c.converged {
			t.Errorf("%s: %v, converged: %v", name, got, s.converged())
		}
	}
}

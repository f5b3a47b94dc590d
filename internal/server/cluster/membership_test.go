package cluster

import (
	"reflect"
	"strings"
	"testing"

	"github.com/quorate/quorate/configsvc"
)

// TestDecide: operators' requests to a cluster of a, b and c, and their results.
func TestDecide(t *testing.T) {
	roster := configsvc.FoundersRoster([]string{"a~1", "b~1", "c~1"})
	with := func(change func(r *configsvc.Roster)) configsvc.Roster {
		r := roster.Clone()
		r.Level = configsvc.Level
		change(&r)
		return r
	}
	as := with(func(*configsvc.Roster) {})
	replaced := with(func(r *configsvc.Roster) { r.Remove("c"); r.Add("c", "c~2") })
	cLeaves := with(func(r *configsvc.Roster) { r.Find("c").Leaving = true })
	drained := with(func(r *configsvc.Roster) { r.Find("a").Drained = true })
	old := func(h *Hello) { h.Level = 0 }
	able := func(h *Hello) { h.Level = configsvc.Level }
	plan := planOf([]string{"a~1", "b~1", "c~1"})
	member := func(id string, more ...func(*Hello)) Hello {
		return hello(id, append([]func(*Hello){in(Formed, plan), able}, more...)...)
	}
	b, c, fresh := member("b~1"), member("c~1"), hello("d~1", able)
	rows := []struct {
		name       string
		roster     configsvc.Roster
		up         []Hello
		verb, node string
		lost       bool
		want       string // the nodes' disks afterwards, with their state; or part of the refusal
	}{
		{"a new node", as, []Hello{b, c, fresh}, "add", "d", false, "a~1 b~1 c~1 d~1"},
		{"nobody waits", as, []Hello{b, c}, "add", "d", false, "no new node d is connected; start it"},
		{"it is there", as, []Hello{b, c}, "add", "c", false, "a~1 b~1 c~1"},
		{"a removal is taken back", cLeaves, []Hello{b, c}, "add", "c", false, "a~1 b~1 c~1"},
		{"two of one name", as, []Hello{b, c, fresh, hello("d~2", able)},
			"add", "d", false, "two new nodes are named d"},
		{"an old build", as, []Hello{b, c, hello("d~1", old)}, "add", "d", false, "too old"},
		{"a roster of level 0, and a member is down", with(func(r *configsvc.Roster) { r.Level = 0 }),
			[]Hello{b, fresh}, "add", "d", false, "a~1 b~1 c~1 d~1"},
		{"a new disk, added", as, []Hello{b, hello("c~2", able)}, "add", "c", false, "quorate cluster replace c"},
		{"a new disk", as, []Hello{b, hello("c~2", able)}, "replace", "c", false, "a~1 b~1 c~2"},
		{"the old disk is up", as, []Hello{b, c, hello("c~2", able)}, "replace",
			"c", false, "is up; there is nothing to replace"},
		{"it was replaced", replaced, []Hello{b, member("c~2")}, "replace", "c", false, "a~1 b~1 c~2"},
		{"an unknown node", as, []Hello{b, c}, "replace", "d", false, "its nodes are a, b, c"},
		{"a node that is up", as, []Hello{b, c}, "remove", "c", false, "a~1 b~1 c~1 leaving"},
		{"a node that is down", as, []Hello{b}, "remove", "c", false, "remove c --lost"},
		{"a node that is down and leaves already", cLeaves, []Hello{b}, "remove", "c", false, "a~1 b~1 c~1 leaving"},
		{"it is kept", cLeaves, []Hello{b}, "add", "c", false, "a~1 b~1 c~1"},
		{"it is lost", cLeaves, []Hello{b}, "remove", "c", true, "a~1 b~1"},
		// The node's next disk may just be starting.
		{"it was replaced, and is down", replaced, []Hello{b}, "replace", "c", false, "no new node c is connected"},
		{"a new disk during maintenance", with(func(r *configsvc.Roster) { r.Find("c").Drained = true }),
			[]Hello{b, hello("c~2", able)}, "replace", "c", false, "a~1 b~1 c~2 drained"},
		{"maintenance that has begun, and nobody else could lead", with(func(r *configsvc.Roster) {
			r.Find("a").Drained, r.Find("b").Leaving, r.Find("c").Drained = true, true, true
		}), []Hello{b, c}, "drain", "c", false, "a~1 drained b~1 leaving c~1 drained"},
		{"a lost disk", as, []Hello{b}, "remove", "c", true, "a~1 b~1"},
		{"not lost", as, []Hello{b, c}, "remove", "c", true, "is up, so it is not lost"},
		{"it was removed", with(func(r *configsvc.Roster) { r.Remove("c") }),
			[]Hello{b}, "remove", "c", false, "a~1 b~1"},
		{"maintenance", as, []Hello{b, c}, "drain", "c", false, "a~1 b~1 c~1 drained"},
		{"maintenance of all", drained, []Hello{b, c}, "drain", "b", false, "a~1 drained b~1 drained c~1"},
		{"of the last one", with(func(r *configsvc.Roster) { r.Find("a").Drained, r.Find("b").Leaving = true, true }),
			[]Hello{b, c}, "drain", "c", false, "no other node could lead"},
		{"the end of it", drained, []Hello{b, c}, "undrain", "a", false, "a~1 b~1 c~1"},
		{"not of a removal", cLeaves, []Hello{b, c}, "undrain", "c", false, "to keep it: quorate cluster add c"},
		{"another verb", as, []Hello{b, c}, "paint", "c", false, "cluster.write.paint"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			heard := make(map[string]seen)
			for _, h := range r.up {
				heard[h.ServerID] = seen{hello: h, up: true}
			}
			if _, up := heard["c~1"]; !up {
				heard["c~1"] = seen{hello: c}
			}
			next := r.roster.Clone()
			var got []string
			if err := decide(&next, r.verb, r.node, r.lost, member("a~1"), heard); err != nil {
				got = []string{err.Error()}
				if !strings.Contains(got[0], r.want) {
					t.Errorf("refused with %q, want %q", got[0], r.want)
				}
				return
			}
			if next.Level < 1 {
				t.Errorf("the roster stays at level %d", next.Level)
			}
			for _, n := range next.Nodes {
				got = append(got, n.ServerID)
				if n.Drained {
					got = append(got, "drained")
				}
				if n.Leaving {
					got = append(got, "leaving")
				}
			}
			if strings.Join(got, " ") != r.want {
				t.Errorf("got %q, want %q", got, r.want)
			}
		})
	}
}

// An operator's repeated request is reported as already done, whatever has happened to the node meanwhile.
func TestDecideTwice(t *testing.T) {
	plan := planOf([]string{"a~1", "b~1", "c~1"})
	able := func(h *Hello) { h.Level = configsvc.Level }
	member := func(id string) seen { return seen{hello: hello(id, in(Formed, plan), able), up: true} }
	down := func(s seen) seen { s.up = false; return s }
	states := map[string]func(r *configsvc.Roster){
		"as it was formed": func(*configsvc.Roster) {},
		"leaving":          func(r *configsvc.Roster) { r.Find("c").Leaving = true },
		"drained":          func(r *configsvc.Roster) { r.Find("c").Drained = true },
		"both":             func(r *configsvc.Roster) { r.Find("c").Leaving, r.Find("c").Drained = true, true },
		"gone":             func(r *configsvc.Roster) { r.Remove("c") },
	}
	done := 0
	for state, change := range states {
		for _, up := range []bool{true, false} {
			for _, waiting := range []bool{true, false} { // whether a new disk of the node is waiting
				for _, verb := range []string{"add", "remove", "remove --lost", "replace", "drain", "undrain"} {
					r := configsvc.FoundersRoster(plan.Members)
					r.Level = configsvc.Level
					change(&r)
					heard := map[string]seen{"b~1": member("b~1"), "c~1": member("c~1")}
					if !up {
						heard["c~1"] = down(heard["c~1"])
					}
					if waiting {
						heard["c~2"] = seen{hello: hello("c~2", able), up: true}
					}
					verb, lost := strings.CutSuffix(verb, " --lost")
					if decide(&r, verb, "c", lost, member("a~1").hello, heard) != nil {
						continue
					}
					done++
					if r.Find("c") != nil && r.Find("c").ServerID == "c~2" {
						heard["c~2"] = member("c~2")
					}
					for _, then := range []string{"up", "down"} {
						// the request may refer to a newer disk that has sent no hello yet.
						if then == "down" && verb == "replace" {
							continue
						}
						if then == "down" {
							for _, id := range []string{"c~1", "c~2"} {
								if s, known := heard[id]; known && s.hello.State == Formed {
									heard[id] = down(s)
								}
							}
						}
						again := r.Clone()
						if err := decide(&again, verb, "c", lost, member("a~1").hello, heard); err != nil ||
							!reflect.DeepEqual(again, r) {
							t.Errorf("%s %v of a node that is %s (up: %v, a new disk waits: %v), asked again "+
								"when it is %s: %v\n%+v\n%+v", verb, lost, state, up, waiting, then, err, r, again)
						}
					}
				}
			}
		}
	}
	if done < 50 {
		t.Errorf("only %d of the commands were carried out", done)
	}
}

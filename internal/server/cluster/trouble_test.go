package cluster

import (
	"strings"
	"testing"
	"time"
)

func uses(prefix string) func(*Hello) { return func(h *Hello) { h.Prefix = prefix } }

func TestTroubleOf(t *testing.T) {
	p, other := planOf([]string{"a~1", "b~1", "c~1"}), planOf([]string{"d~1", "e~1", "f~1"})
	small, large := planOf([]string{"d~1", "e~1"}), planOf([]string{"d~1", "e~1", "f~1", "g~1", "h~1"})
	self := hello("a~1", in(Formed, p), uses("es"))
	rows := []struct {
		name    string
		self    Hello
		others  []Hello
		foreign bool
		reason  string // part of the reason; empty if there is no trouble
	}{
		{"alone", self, nil, false, ""},
		{"its own cluster", self,
			[]Hello{hello("b~1", in(Formed, p), uses("es")), hello("c~1", in(Formed, p), uses("es"))}, false, ""},
		{"members that are behind", self, []Hello{hello("b~1", in(Prepared, p))}, false, ""},
		{"a new disk", self, []Hello{hello("c~2", uses("events"))}, false, ""},
		{"a promise to another cluster is none yet", self, []Hello{hello("d~1", in(Prepared, other))}, false, ""},
		{"another cluster", self,
			[]Hello{hello("b~1", in(Formed, p)), hello("d~1", in(Formed, other)), hello("e~1", in(Formed, other))},
			true, "node d () of the cluster " + other.Cluster + " (d, e, f) is connected to this one, " +
				p.Cluster + " (a, b, c)"},
		{"a smaller part of another, such as a left-over disk", self,
			[]Hello{hello("b~1", in(Formed, p)), hello("d~1", in(Formed, other))}, false, ""},
		{"to which this one is the left-over", self,
			[]Hello{hello("d~1", in(Formed, other)), hello("e~1", in(Formed, other))},
			true, "move its data directory away"},
		{"a larger one", self, []Hello{hello("d~1", in(Formed, large))},
			true, "node d () of the cluster " + large.Cluster},
		{"a smaller one, which refuses requests itself", self, []Hello{hello("d~1", in(Formed, small))}, false, ""},
		{"a smaller one and another", self, []Hello{hello("d~1", in(Formed, small)), hello("e~1", in(Formed, other))},
			true, "node e () of the cluster " + other.Cluster},
		{"a smaller one, and another prefix",
			self, []Hello{hello("b~1", in(Formed, p), uses("events")), hello("d~1", in(Formed, small))},
			false, "node b uses --prefix events"},
		{"of nodes of the same names", self, []Hello{hello("a~2", in(Formed, planOf([]string{"a~2", "b~2", "c~2"})))},
			true, "node a () of the cluster"},
		{"a node that is not formed waits instead", hello("a~1", in(Prepared, p)),
			[]Hello{hello("d~1", in(Formed, other))}, false, ""},
		{"another prefix", self, []Hello{hello("b~1", in(Formed, p), uses("events"))}, false,
			"node b uses --prefix events and this node, a, uses es"},
		{"another prefix, of a smaller part", self,
			[]Hello{hello("b~1", in(Formed, p), uses("events")), hello("c~1", in(Formed, p), uses("es"))}, false, ""},
		{"a node that does not say its prefix", self, []Hello{hello("b~1", in(Formed, p))}, false, ""},
		{"both: the worse", self, []Hello{
			hello("b~1", in(Formed, p), uses("events")),
			hello("d~1", in(Formed, other)), hello("e~1", in(Formed, other)),
		}, true, "is connected"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			got := troubleOf(r.self, r.others)
			if got.foreign != r.foreign || (got.reason == "") != (r.reason == "") ||
				!strings.Contains(got.reason, r.reason) {
				t.Fatalf("got %+v\nwant %q, of another cluster: %v", got, r.reason, r.foreign)
			}
			if smaller := strings.Contains(r.name, "smaller") && !r.foreign; (got.warning != "") != smaller {
				t.Errorf("the warning is %q", got.warning)
			}
		})
	}
}

func TestNodesWithOtherAdmins(t *testing.T) {
	admins := func(keys ...string) func(*Hello) { return func(h *Hello) { h.Admins = AdminsMark(keys) } }
	p := planOf([]string{"a~1", "b~1", "c~1", "d~1"})
	self := hello("a~1", in(Formed, p), admins("UA", "UB"))
	same, none, older := hello("b~1", in(Formed, p), admins("UB", "UA", "UA")), hello("c~1", in(Formed, p), admins()),
		hello("d~1", in(Formed, p))
	if got := troubleOf(self, []Hello{same, older, hello("x~1", admins("UX"))}); got != (trouble{}) {
		t.Errorf("with the same keys, an older build and a stranger: %+v", got)
	}
	got := troubleOf(self, []Hello{same, none, older})
	if want := "the --admin keys of c are not those of a, "; !strings.HasPrefix(got.admins, want) || got.reason != "" {
		t.Errorf("got %+v\nwant %s", got, want)
	}
}

// When two clusters are connected, either all nodes of one cluster refuse requests, or all nodes of both. The
// nodes reach the same decision, whichever of them are up.
func TestOneOfTwoClustersGoesOn(t *testing.T) {
	ids := [][]string{{"a~1", "b~1", "c~1", "d~1", "e~1"}, {"f~1", "g~1", "h~1"}}
	plans := []Plan{planOf(ids[0]), planOf(ids[1])}
	for there := [2]int{1, 1}; there[0] <= 5; there[1]++ {
		if there[1] > 3 {
			there = [2]int{there[0] + 1, 0}
			continue
		}
		var all []Hello
		for i, n := range there {
			for _, id := range ids[i][:n] {
				all = append(all, hello(id, in(Formed, plans[i])))
			}
		}
		refuse := [2]int{}
		for i, self := range all {
			if got := troubleOf(self, append(append([]Hello{}, all[:i]...), all[i+1:]...)); got.foreign {
				side := 0
				if self.Plan.equal(plans[1]) {
					side = 1
				}
				refuse[side]++
			}
		}
		want := [2]int{there[0], 0} // the nodes of the first cluster refuse
		if there[0] >= 3 && there[0] >= there[1] || there[0] < 3 && there[1] < 2 && there[0] >= there[1] {
			want = [2]int{0, there[1]}
		}
		if refuse != want {
			t.Errorf("%v nodes are there, and %v refuse, want %v", there, refuse, want)
		}
	}
}

// TestTroubleEnds: trouble ends when the node that causes it sends a goodbye, or is silent for so long that
// it counts as gone.
func TestTroubleEnds(t *testing.T) {
	now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	_, d := formedAt(t, &now)
	stranger := hello("d~1", in(Formed, planOf([]string{"d~1", "e~1", "f~1"})))
	leaving := stranger
	leaving.Leaving = true
	for name, end := range map[string]func(){
		"it says goodbye": func() { d.hear(leaving) },
		"it is not heard": func() { now = now.Add(downAfter + 1); d.age(); d.look() },
	} {
		if why := d.Foreign(); why != "" {
			t.Fatalf("%s: before, there is %q", name, why)
		}
		d.hear(stranger)
		if d.Foreign() == "" || d.Trouble() != d.Foreign() {
			t.Errorf("%s: a node of another cluster is heard, and there is %q, %q", name, d.Trouble(), d.Foreign())
		}
		end()
		if d.Trouble() != "" || d.Foreign() != "" {
			t.Errorf("%s: then there is still %q", name, d.Trouble())
		}
	}
	d.hear(hello("b~1", in(Formed, planOf(threeIDs)), uses("events")))
	d.cfg.Prefix = "es"
	if d.Trouble() != "" {
		t.Error("a node that does not say its prefix has another")
	}
	d.look()
	if d.Trouble() == "" || d.Foreign() != "" {
		t.Errorf("another prefix: %q, %q", d.Trouble(), d.Foreign())
	}
}

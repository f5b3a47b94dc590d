package overview

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

func calm() Situation {
	s := Situation{
		Self:    "n1",
		Limits:  Thresholds,
		Facts:   map[string]Facts{},
		Clocks:  map[string]time.Duration{"n2": time.Second, "n3": -time.Second},
		Watched: &Watched{Moved: map[string]int{}},
	}
	for _, name := range []string{"n1", "n2", "n3"} {
		s.Nodes = append(s.Nodes, api.NodeInfo{Name: name, Up: true, Version: "0.2.0"})
		s.Facts[name] = Facts{Free: 50, Total: 100, Certificates: []Certificate{{"server.pem", noon.AddDate(1, 0, 0)}}}
	}
	for _, l := range led("n1", 2) {
		s.Leaders = append(s.Leaders, l.StoreLeader)
	}
	return s
}

func (a *alarms) at(s Situation, now time.Time) (raised, cleared []api.Alert) {
	s.Now = now
	return a.look(&s)
}

// TestAlerts: each kind of alert is raised by its cause, after its delay, and says what to do.
func TestAlerts(t *testing.T) {
	rows := map[string]struct {
		change func(*Situation)
		after  time.Duration
		says   string
	}{
		api.AlertNodeLost: {func(s *Situation) { s.Nodes[2].Up = false },
			10 * time.Minute, "quorate cluster replace n3"},
		api.AlertNoLeader: {func(s *Situation) { s.Leaders[0].Leader, s.Leaders[0].Since = "", noon },
			30 * time.Second, "no writes are accepted"},
		api.AlertUnderReplicated: {func(s *Situation) { s.Shortage.Under = []string{"n1-0"} },
			10 * time.Minute, "fewer failures"},
		api.AlertDamaged: {func(s *Situation) { s.Facts["n2"] = Facts{Damaged: []string{"orders"}} },
			30 * time.Second, "quorate health"},
		api.AlertDisk: {func(s *Situation) { s.Facts["n2"] = Facts{Free: 5, Total: 100} }, 0, "free space"},
		api.AlertBehind: {func(s *Situation) { s.Facts["n2"] = Facts{Behind: []string{"orders"}} },
			time.Minute, "disk and network"},
		api.AlertMigration: {func(s *Situation) { s.Watched.Moved["n1-0"] = 4 }, 0, "leadership keeps moving"},
		api.AlertVersions:  {func(s *Situation) { s.Nodes[1].Version = "0.1.0" }, 24 * time.Hour, "0.1.0 and 0.2.0"},
		api.AlertFull: {func(s *Situation) { s.Facts["n2"] = Facts{Full: true} },
			5 * time.Second, "refuse appends"},
		api.AlertDiffering: {func(s *Situation) { s.Facts["n2"] = Facts{Differing: []string{"orders"}} },
			30 * time.Second, "stop writing"},
		api.AlertTrouble: {func(s *Situation) { s.Facts["n2"] = Facts{Trouble: "it runs twice"} },
			30 * time.Second, "it runs twice"},
		api.AlertHub: {func(s *Situation) { s.Facts["n2"] = Facts{Hub: "refused"} }, time.Minute, "refused"},
		api.AlertClocks: {func(s *Situation) {
			s.Clocks = map[string]time.Duration{"n2": time.Second, "n3": -2 * time.Hour}
		}, 0, "2h0m0s behind"},
		api.AlertZone: {func(s *Situation) {
			s.Nodes[0].Zone, s.Nodes[1].Zone = "a", "a"
			s.Watched.Risks = []api.ZoneRisk{{Zone: "a", Stores: 1, First: []string{"orders"}}}
		}, 10 * time.Minute, "the loss of zone a would stop 1 store (orders)"},
		api.AlertZoneMissing: {func(s *Situation) {
			s.Nodes[1].Zone, s.Nodes[1].ZoneMissing = "b", true
		}, 30 * time.Second, "--zone b"},
		api.AlertBackup: {func(s *Situation) {
			const day = 86400_000
			s.Watched.Backups = []api.BackupStatus{
				{Store: "once", Since: noon.AddDate(-1, 0, 0)},
				{Store: "orders", EveryMS: day, Since: noon.Add(-37 * time.Hour)},
				{Store: "weekly", EveryMS: 7 * day, Since: noon.AddDate(0, 0, -8)},
			}
		}, 0, "store orders has had no good backup"},
		api.AlertErasure: {func(s *Situation) {
			s.Facts["n1"] = Facts{Unacked: []UnackedErasure{
				{"orders", "crm", noon.Add(-2 * time.Hour)},
				{"young", "crm", noon.Add(-time.Minute)},
			}}
			s.Facts["n2"] = Facts{Unacked: []UnackedErasure{{"orders", "crm", noon.Add(-2 * time.Hour)}}}
		}, sureAfter, "crm of store orders has owed an erasure"},
		api.AlertFollower: {func(s *Situation) {
			s.Watched.Followers = []api.Follower{
				{Name: "crm", Stores: "t-*", Seen: noon.Add(-2 * time.Hour)},
				{Name: "running", Seen: noon.Add(time.Hour)},
			}
		}, sureAfter, "crm, which follows t-*, has not reported"},
		api.AlertVerification: {func(s *Situation) {
			const day = 86400_000
			s.Nodes[0].Verified = noon.AddDate(-1, 0, 0) // this node does not verify its replicas periodically
			s.Nodes[1].Verified, s.Nodes[1].VerifyEveryMS = noon.AddDate(0, 0, -46), 30*day
			s.Nodes[2].Verified, s.Nodes[2].VerifyEveryMS = noon.AddDate(0, 0, -40), 30*day
		}, 0, "quorate verify --all"},
		api.AlertCertificate: {func(s *Situation) {
			s.Facts["n2"] = Facts{
				Certificates: []Certificate{{"ca.pem", noon.AddDate(1, 0, 0)}, {"server.pem", noon.AddDate(0, 0, 13)}},
			}
		}, 0, "server.pem ends"},
		api.AlertConcentration: {func(s *Situation) {
			for _, l := range led("n1", 30) {
				s.Leaders = append(s.Leaders, l.StoreLeader)
			}
		}, 10 * time.Minute, "cluster balance --plan"},
	}
	for _, kind := range api.AlertKinds {
		r, ok := rows[kind]
		if !ok {
			t.Errorf("no row for %s", kind)
			continue
		}
		t.Run(kind, func(t *testing.T) {
			var a alarms
			if raised, _ := a.at(calm(), noon); len(raised) > 0 {
				t.Fatalf("when all is well: %+v", raised)
			}
			s := calm()
			r.change(&s)
			raised, _ := a.at(s, noon)
			if r.after > 0 && len(raised) > 0 {
				t.Fatalf("raised at once: %+v", raised)
			}
			a.at(s, noon.Add(ElectionTime))
			more, _ := a.at(s, noon.Add(r.after+ElectionTime))
			// A lost node raises other kinds of alerts too.
			raised = slices.DeleteFunc(append(raised, more...), func(x api.Alert) bool { return x.Kind != kind })
			if len(raised) != 1 || raised[0].Kind != kind || !strings.Contains(raised[0].Text, r.says) ||
				raised[0].Subject == "" || raised[0].Threshold == 0 || raised[0].Value == 0 {
				t.Fatalf("raised %+v", raised)
			}
			if told := Summarize([]Problem{{Alert: raised[0]}}, 3); len(told) != 1 ||
				told[0].Title == strings.ReplaceAll(kind, "_", " ") || !strings.HasSuffix(raised[0].Text, told[0].Run) {
				t.Errorf("people are told %+v", told)
			}
			next := alarms{Since: a.Since, Raised: slices.Clone(a.Raised)} // another node takes over as the watcher
			if again, cleared := next.at(s, noon.Add(r.after+3*time.Second)); len(again)+len(cleared) > 0 {
				t.Errorf("told twice: %v, %v", again, cleared)
			}
			if _, cleared := next.at(calm(), noon.Add(r.after+4*time.Second)); len(cleared) == 0 ||
				len(next.Raised) > 0 {
				t.Errorf("cleared %v, left %v", cleared, next.Raised)
			}
		})
	}
}

// TestAlertsOfANodeThatIsSilent: an alert that a node has reported about itself is neither cleared nor raised
// again when another node starts to watch, or when the node restarts. It is cleared when the node is lost.
func TestAlertsOfANodeThatIsSilent(t *testing.T) {
	var a alarms
	s := calm()
	s.Facts["n2"] = Facts{Full: true}
	a.at(s, noon)
	if raised, _ := a.at(s, noon.Add(time.Minute)); len(raised) != 1 {
		t.Fatalf("raised %+v", raised)
	}
	delete(s.Facts, "n2")
	if raised, cleared := a.at(s, noon.Add(2*time.Minute)); len(raised)+len(cleared) > 0 || len(a.Raised) != 1 {
		t.Errorf("raised %+v, cleared %+v, left %+v", raised, cleared, a.Raised)
	}
	s.Nodes[1].Up, s.Nodes[1].Seen, s.Facts["n2"] = false, noon.Add(2*time.Minute), Facts{Full: true}
	if _, cleared := a.at(s, noon.Add(3*time.Minute)); len(cleared) > 0 {
		t.Errorf("cleared by a restart: %+v", cleared)
	}
	if _, cleared := a.at(s, noon.Add(12*time.Minute)); len(cleared) != 1 {
		t.Errorf("cleared %+v", cleared)
	}
}

// TestALostNodeKeepsItsTime: a node that has just begun to watch knows since when another node has been down.
// A node that was paused does not consider all the others lost.
func TestALostNodeKeepsItsTime(t *testing.T) {
	var a alarms
	s := calm()
	s.Nodes[2].Up, s.Nodes[2].Seen = false, noon.Add(-time.Hour)
	if raised, _ := a.at(s, noon); len(raised) > 0 {
		t.Errorf("raised at once %+v", raised)
	}
	if raised, _ := a.at(s, noon.Add(sureAfter)); len(raised) == 0 || !raised[0].Since.Equal(noon.Add(-time.Hour)) {
		t.Errorf("raised %+v", raised)
	}
}

// After a recovery, the advice for a lost disk is to replace it, and not to start it again.
func TestADiskThatWasDeclaredLostIsToBeReplaced(t *testing.T) {
	s := calm()
	s.Nodes[1].Up, s.Nodes[2].Up = false, false
	s.GivenUp = []string{s.Nodes[1].Name, s.Nodes[2].Name}
	var advised []string
	s.down(func(_, node string, _ []string, text, run string) *Problem {
		if strings.Contains(text, "with an empty one") && run == "quorate cluster replace "+node {
			advised = append(advised, node)
		}
		return new(Problem)
	})
	if !slices.Equal(advised, s.GivenUp) {
		t.Errorf("a new disk is advised for %v, want %v", advised, s.GivenUp)
	}
}

// TestView: a copy of the leadership table that receives only changes equals a copy that receives everything.
// A request with a forgotten revision returns the whole table.
func TestView(t *testing.T) {
	v, copied := newLeadershipTable(), newLeadershipTable()
	v.begin(3)
	var last api.Revision
	for i := range 50 {
		l := api.StoreLeader{
			Store:   string(rune('a' + i%7)),
			Leader:  []string{"n1", "n2", ""}[i%3],
			Term:    uint64(i),
			Members: []string{"n1", "n2"},
		}
		l.Dropped = i%11 == 10
		v.set(l)
		if i%4 == 0 {
			res := v.get(&last)
			if last.N > 0 && !res.Changes {
				t.Fatalf("after %+v all is told", last)
			}
			copied.copyFrom(res)
			last = res.Revision
		}
	}
	copied.copyFrom(v.get(&last))
	want, got := v.get(nil), copied.get(nil)
	if !slices.EqualFunc(want.Stores, got.Stores, func(a, b api.StoreLeader) bool {
		return same(a, b) && a.Elections == b.Elections
	}) || want.Revision != got.Revision {
		t.Errorf("the copy has %+v\nwanted      %+v", got, want)
	}
	for _, old := range []api.Revision{{Term: 2, N: 1}, {Term: 4, N: 1}, {Term: 3, N: 1000}} {
		if res := v.get(&old); res.Changes {
			t.Errorf("after %+v only changes are told", old)
		}
	}
	v.begin(4)
	if res := v.get(&got.Revision); res.Changes || len(res.Stores) != len(want.Stores) {
		t.Errorf("after the one that watches is another one: %+v", res)
	}
}

func TestASingleZoneIsNoAlert(t *testing.T) {
	s := Situation{
		Nodes:   []api.NodeInfo{{Name: "n1", Zone: "a"}, {Name: "far", Zone: "b", Reader: true}},
		Watched: &Watched{Risks: []api.ZoneRisk{{Zone: "a", Config: true}}},
	}
	if slices.ContainsFunc(s.Problems(), func(p Problem) bool { return p.Kind == api.AlertZone }) {
		t.Error("it is one")
	}
}

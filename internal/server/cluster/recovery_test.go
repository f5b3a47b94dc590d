package cluster

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/disk"
)

// without returns the plan of a cluster that was recovered without some disks.
func without(p Plan, lost ...string) Plan {
	p.Recovery = Recovery{Count: 1, Lost: lost}
	return p
}

func TestTroubleAfterARecovery(t *testing.T) {
	p := planOf([]string{"a~1", "b~1", "c~1"})
	again := without(p, "a~1")
	again.Recovery.Count = 2
	rows := []struct {
		name            string
		self, other     Hello
		reason, warning string // part of each text; empty for none
	}{
		{"both know", hello("a~1", in(Formed, without(p, "c~1"))), hello("b~1", in(Formed, without(p, "c~1"))), "", ""},
		{"a lost disk comes back", hello("c~1", in(Formed, p)), hello("a~1", in(Formed, without(p, "c~1"))),
			"start it with an empty one, and let the new disk in with quorate cluster replace c", ""},
		{"… and is heard", hello("a~1", in(Formed, without(p, "c~1"))), hello("c~1", in(Formed, p)), "",
			"node c runs with the disk c~1, which was declared lost"},
		{"… and has learnt it", hello("a~1", in(Formed, without(p, "c~1"))),
			hello("c~1", in(Formed, without(p, "c~1"))), "", "node c runs with the disk c~1"},
		{"it knows without being told", hello("c~1", in(Formed, without(p, "c~1"))), hello("d~1"),
			"c~1, which was declared lost: its data is outdated", ""},
		{"a disk on which the command was not run",
			hello("b~1", in(Formed, p)), hello("a~1", in(Formed, without(p, "c~1"))),
			"run the same quorate recover … --accept-loss on its data directory", ""},
		{"… and is heard", hello("a~1", in(Formed, without(p, "c~1"))), hello("b~1", in(Formed, p)), "",
			"node b does not know that the cluster was recovered"},
		{"each without the other", hello("a~1", in(Formed, without(p, "b~1", "c~1"))),
			hello("b~1", in(Formed, without(p, "a~1", "c~1"))), "a and b were each recovered without the other", ""},
		{"a later recovery is right", hello("a~1", in(Formed, without(p, "b~1", "c~1"))),
			hello("b~1", in(Formed, again)), "a~1, which was declared lost, says b", ""},
		{"and goes on", hello("b~1", in(Formed, again)), hello("a~1", in(Formed, without(p, "b~1", "c~1"))),
			"", "node a runs with the disk a~1"},
		{"the new disk of a lost node", hello("a~1", in(Formed, without(p, "c~1"))), hello("c~2"), "", ""},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			got := recoveryTrouble(r.self, []Hello{r.other})
			if (got.reason == "") != (r.reason == "") || !strings.Contains(got.reason, r.reason) ||
				(got.warning == "") != (r.warning == "") || !strings.Contains(got.warning, r.warning) {
				t.Fatalf("got %+v\nwant %q, and the warning %q", got, r.reason, r.warning)
			}
			if got.foreign != (r.reason != "") {
				t.Error("who must not serve refuses requests")
			}
		})
	}
}

// TestRecoverOnDisk: a recovered node starts with the recovery, announces it, and does not count the lost disks.
func TestRecoverOnDisk(t *testing.T) {
	now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	dir, p := t.TempDir(), planOf([]string{"a~1", "b~1", "c~1"})
	if _, err := PlanOnDisk(dir, "a~1"); err == nil || !strings.Contains(err.Error(), "belongs to no cluster yet") {
		t.Errorf("a blank disk: %v", err)
	}
	if err := disk.WriteJSON(filepath.Join(dir, clusterFile),
		clusterState{Format: 1, State: Formed, Plan: p}); err != nil {
		t.Fatal(err)
	}
	if raw, err := os.ReadFile(filepath.Join(dir, clusterFile)); err != nil ||
		strings.Contains(string(raw), "recovery") {
		t.Errorf("a cluster that was never recovered says %s", raw)
	}
	load := func() *Directory {
		t.Helper()
		d, err := Load(Config{Dir: dir, Name: "a", ServerID: "a~1", Now: func() time.Time { return now }})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	before := load()
	if err := RecoverOnDisk(dir, "a~1", Recovery{Count: 1, Lost: []string{"c~1"}}); err != nil {
		t.Fatal(err)
	}
	if plan, err := PlanOnDisk(dir, "a~1"); err != nil || plan.Recovery.Count != 1 || !plan.equal(p) {
		t.Errorf("the disk says %+v: %v", plan, err)
	}
	d := load()
	if !slices.Equal(d.Members(), []string{"a~1", "b~1"}) || len(before.Members()) != 3 {
		t.Errorf("the members are %v, before %v", d.Members(), before.Members())
	}
	if d.ClusterID() != before.ClusterID() || before.HandshakeID() != before.ClusterID() ||
		d.HandshakeID() == before.HandshakeID() {
		t.Errorf("cluster %s, in the handshake %s; before %s and %s",
			d.ClusterID(), d.HandshakeID(), before.ClusterID(), before.HandshakeID())
	}
	raw, err := json.Marshal(d.hello())
	var told Hello
	if err != nil || json.Unmarshal(raw, &told) != nil || !told.Plan.Recovery.Equal(d.disk.Plan.Recovery) {
		t.Errorf("it tells %s: %v", raw, err)
	}
	for _, back := range []bool{false, true} {
		if back {
			d.hear(hello("c~1", in(Formed, p)))
		}
		members, _ := d.Nodes()
		if c := members[2]; len(members) != 3 || c.Up || !strings.Contains(c.Note, "was declared lost") {
			t.Errorf("the lost node, heard: %v: %+v", back, c)
		}
	}
}

// TestALostDiskRemembers: a node that learns at its start that its disk was declared lost refuses forever, even
// when no node reports the loss any more. A node that has served for a while may be right, and then continues.
func TestALostDiskRemembers(t *testing.T) {
	for name, late := range map[string]bool{"at its start": false, "later": true} {
		t.Run(name, func(t *testing.T) {
			now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
			s, d := formedAt(t, &now)
			d.look()
			before := d.HandshakeID()
			if late {
				now = now.Add(learnFor + time.Second)
			}
			b := hello("b~1", in(Formed, without(d.disk.Plan, "a~1", "c~1")))
			d.hear(b)
			if !strings.Contains(d.Foreign(), "quorate cluster replace a") {
				t.Errorf("it hears it, and refuses because of %q; it says %+v", d.Foreign(), d.hello())
			}
			b.Leaving = true
			d.hear(b)
			if refuses := d.Foreign() != ""; refuses == late {
				t.Errorf("b is gone, and it refuses: %v", refuses)
			}
			if same := d.HandshakeID() == before; same != late {
				t.Errorf("it speaks Raft with its old peers: %v", same)
			}
			if late {
				return
			}
			again, err := Load(s.cfg)
			if err != nil {
				t.Fatal(err)
			}
			again.look()
			if again.Foreign() == "" || !again.IsFormed() {
				t.Error("after a restart it has forgotten it")
			}
		})
	}
}

// A disk that a recovery has left out may have changes of the roster that the recovered cluster never had.
func TestOnlyRecoveredDisksPassOnTheirRoster(t *testing.T) {
	recovered := Recovery{Count: 1, Lost: []string{"c~1"}}
	for _, row := range []struct {
		sender   string
		recovery Recovery
		adopted  bool
	}{
		{"c~1", Recovery{}, false}, {"c~1", recovered, false}, {"b~1", Recovery{}, false}, {"b~1", recovered, true},
		{"b~1", Recovery{Count: 2, Lost: []string{"a~1", "c~1"}}, false}, // b may have been recovered by mistake
	} {
		d, receive := upgraded(t, nil)
		d.disk.Plan.Recovery = recovered
		roster := configsvc.FoundersRoster(threeIDs)
		roster.Epoch, roster.Level = 5, configsvc.Level
		h := ofRelease(row.sender, api.Version, configsvc.Level)
		h.Roster, h.Plan.Recovery = &roster, row.recovery
		receive(h)
		if d.IsUpgraded() != row.adopted {
			t.Errorf("%+v: the roster is %+v", row, d.roster)
		}
	}
}

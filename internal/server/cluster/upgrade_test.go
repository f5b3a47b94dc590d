package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/raftnode"
)

// ofRelease returns the hello of a formed member of threeIDs.
func ofRelease(serverID, version string, level int) Hello {
	return Hello{
		Name: serverID[:1], ServerID: serverID, Version: version, Level: level, State: Formed, Plan: planOf(threeIDs),
	}
}

// upgraded returns the directory of a~1 in a cluster that an earlier release has formed, and a function that
// passes a hello to it.
func upgraded(t *testing.T, onFatal func(error)) (*Directory, func(Hello)) {
	d, err := Load(Config{Dir: t.TempDir(), Name: "a", ServerID: "a~1", OnFatal: onFatal})
	if err != nil {
		t.Fatal(err)
	}
	d.disk.State, d.disk.Plan = Formed, planOf(threeIDs)
	close(d.formed)
	return d, func(h Hello) {
		if !d.refuse(h) {
			d.hear(h)
		}
	}
}

func finish(d *Directory) {
	r := configsvc.FoundersRoster(threeIDs)
	r.Epoch, r.Level = 1, configsvc.Level
	d.SetRoster(r)
}

func TestANewClusterHasNoUpgradeToFinish(t *testing.T) {
	b, stations := formThree(t)
	stations[2].stop()
	stations[2].start(t, b)
	for _, s := range stations {
		if u, err := s.Upgrade(), s.CheckUpgraded("it"); u != nil || err != nil || s.FormedAt() != configsvc.Level {
			t.Errorf("%s: %+v, %v, formed at level %d", s.cfg.Name, u, err, s.FormedAt())
		}
	}
}

func TestAClusterThatIsFormedWithAnOlderNodeIsUnfinished(t *testing.T) {
	var all []Hello
	for i, id := range threeIDs {
		h := ofRelease(id, api.Version, configsvc.Level-i/2)
		h.State, h.Expect = Prepared, 3
		all = append(all, h)
	}
	if s := next(all[0], all[1:]); s.state != Formed || s.plan.Level != 0 {
		t.Errorf("%+v", s)
	}
}

func TestNewFeaturesWaitForTheEndOfAnUpgrade(t *testing.T) {
	d, receive := upgraded(t, nil)
	waits := func(old, down []string) {
		t.Helper()
		if u := d.Upgrade(); u == nil || !slices.Equal(u.Old, old) || !slices.Equal(u.Down, down) {
			t.Fatalf("the upgrade is %+v; want %v old and %v down", u, old, down)
		}
		if err := d.CheckUpgraded("it"); !errors.Is(err, api.ErrFeature) ||
			!strings.Contains(err.Description, "quorate cluster upgrade finish") {
			t.Errorf("a new feature: %v", err)
		}
	}
	receive(ofRelease("b~1", "0.4.0", 2))
	waits([]string{"b"}, []string{"c"})
	receive(ofRelease("b~1", api.Version, configsvc.Level))
	receive(ofRelease("c~1", api.Version, configsvc.Level))
	waits(nil, nil)
	finish(d)
	if u, err := d.Upgrade(), d.CheckUpgraded("it"); u != nil || err != nil {
		t.Errorf("afterwards: %+v, %v", u, err)
	}
}

// After a restart, a node that is paused or down may still lead stores with the previous release.
func TestAPeerThatWasNotHeardMayBeOld(t *testing.T) {
	d, receive := upgraded(t, nil)
	receive(ofRelease("b~1", api.Version, configsvc.Level))
	if !d.HasOldPeers() {
		t.Error("c counts as upgraded before it is heard")
	}
	receive(ofRelease("c~1", api.Version, configsvc.Level))
	if d.HasOldPeers() {
		t.Error("a peer counts as old, although all are upgraded")
	}
}

func TestPeersThatAreTooOld(t *testing.T) {
	for _, row := range []struct {
		version  string
		level    int
		finished bool
		refused  bool
	}{
		{"0.3.0", 2, false, true}, {"0.4.0", 2, false, false}, {"0.4.0", 2, true, true},
		{"0.10.0", configsvc.Level + 1, true, false}, {"1.0.0", configsvc.Level + 1, true, false},
	} {
		exits := false
		d, receive := upgraded(t, func(error) { exits = true })
		d.SetRoster(configsvc.FoundersRoster(threeIDs))
		if row.finished {
			finish(d)
		}
		check := func(refused bool) {
			t.Helper()
			members, _ := d.Nodes()
			_, err := d.Resolve("b~1")
			if b := members[1]; b.Up == refused || (b.Note != "") != refused || (err != nil) != refused ||
				(d.Refusal("b~1") != nil) != refused {
				t.Errorf("%+v: the node is %+v, and its address: %v", row, b, err)
			}
		}
		receive(ofRelease("b~1", api.Version, configsvc.Level))
		receive(ofRelease("b~1", row.version, row.level))
		receive(ofRelease("b~1", row.version, row.level))
		check(row.refused)
		if exits != row.refused {
			t.Errorf("%+v: the node exits: %t", row, exits)
		}
		receive(ofRelease("b~1", api.Version, configsvc.Level))
		check(false)
	}
}

// A node exits only if a member that is too old may still be serving. Other old nodes are merely excluded.
func TestOldNodesThatDoNoHarm(t *testing.T) {
	d, receive := upgraded(t, func(err error) { t.Errorf("the node exits: %v", err) })
	receive(ofRelease("c~1", "0.3.0", 2)) // the configuration is not read yet, and may show that c was removed
	d.SetRoster(configsvc.FoundersRoster(threeIDs))
	goneBack := ofRelease("c~1", "0.3.0", 2)
	goneBack.Apart, goneBack.Back = true, true
	receive(goneBack)
	d.disk.Plan.Recovery.Lost = []string{"c~1"}
	receive(ofRelease("c~1", "0.3.0", 2))

	waiting := Hello{Name: "x", ServerID: "x~1", Version: "0.3.0", Level: 2}
	receive(waiting)
	if _, err := blank("x", new(configsvc.Roster), d.hello(), d.heard()); !errors.Is(err, api.ErrBadRequest) ||
		!strings.Contains(err.Description, "0.3.0") {
		t.Errorf("adding an old node: %v", err)
	}

	running, copied := ofRelease("b~1", api.Version, configsvc.Level), ofRelease("b~1", "0.3.0", 2)
	running.Disk, copied.Disk, copied.Apart = &LogEnd{Process: 1}, &LogEnd{Process: 2}, true
	receive(running)
	receive(copied)
	if err := d.Refusal("b~1"); err != nil {
		t.Errorf("an old copy of its disk has shut a running node out: %v", err)
	}
}

// Raft's probes detect a dead node before its hellos are overdue.
func TestANodeThatHasJustDiedHoldsTheUpgradeUp(t *testing.T) {
	d, receive := upgraded(t, nil)
	d.past.apart = false
	d.cfg.Reach = func(id string) raftnode.Reach {
		if id == "c~1" {
			return raftnode.Reach{Known: true, Last: time.Now(), Missed: []string{"a~1", "b~1"}}
		}
		return raftnode.Reach{Known: true, Last: time.Now()}
	}
	receive(ofRelease("b~1", api.Version, configsvc.Level))
	receive(ofRelease("c~1", api.Version, configsvc.Level))
	if u := d.Upgrade(); !slices.Equal(u.Down, []string{"c"}) {
		t.Errorf("%+v", u)
	}
}

// A node of 0.4.0 adopts and forwards the roster even of a disk that was declared lost, so its roster is not
// trusted.
func TestAnOlderNodeCannotFinishTheUpgrade(t *testing.T) {
	d, receive := upgraded(t, nil)
	h := ofRelease("b~1", "0.4.0", 2)
	h.Roster = new(configsvc.FoundersRoster(threeIDs))
	h.Roster.Epoch, h.Roster.Level = 1, configsvc.Level
	if receive(h); d.IsUpgraded() {
		t.Error("the upgrade counts as finished")
	}
}

package overview

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// outage returns what n1 knows of a thousand stores when the two other nodes are down.
func outage() Situation {
	s := Situation{Now: noon, Self: "n1", Limits: Thresholds, Own: &Own{}, Facts: map[string]Facts{"n1": {}},
		Nodes: []api.NodeInfo{
			{Name: "n1", Up: true},
			{Name: "n2", Note: "only n1 says so"},
			{Name: "n3", Note: "only n1 says so"},
		}}
	for i := range 1000 {
		s.Leaders = append(s.Leaders, api.StoreLeader{Store: fmt.Sprintf("s%03d", i), Since: noon.Add(-time.Minute)})
	}
	s.Leaders[0].Store = api.ConfigStore
	return s
}

// TestAnOutageInOneLine: the summary names the dead nodes first, and then a few of the many stores.
func TestAnOutageInOneLine(t *testing.T) {
	s := outage()
	h := s.Health()
	want := "2 of 3 nodes are down: n2, n3 (only n1 says so); the config store has no leader: too few members are " +
		"up; 1,000 stores without a leader: config, s001, s002, s003, s004, s005, s006, s007, s008, s009 and 990 more"
	if h.Summary != want {
		t.Errorf("got  %s\nwant %s", h.Summary, want)
	}
	if h.Ready || !slices.Equal(h.Down, []string{"n2", "n3"}) ||
		h.Problems["no_leader"] != 1000 || len(h.Stores) != 1000 {
		t.Errorf("got %v, %v, %v and %d stores", h.Ready, h.Down, h.Problems, len(h.Stores))
	}
	if raw, err := json.Marshal(Short(h)); err != nil || len(raw) > 2500 || len(h.Stores) != 1000 {
		t.Errorf("%v; the short form has %d bytes; %d stores are left", err, len(raw), len(h.Stores))
	}
}

// TestHealthOfManyStores: the reply fits into a message even when a hundred thousand stores are leaderless.
func TestHealthOfManyStores(t *testing.T) {
	s := outage()
	for i := range 100_000 {
		s.Leaders = append(s.Leaders,
			api.StoreLeader{Store: fmt.Sprintf("tenant-%06d", i), Since: noon.Add(-time.Minute)})
	}
	h := s.Health()
	if raw, err := json.Marshal(h); err != nil || len(raw) > api.MaxPayload || h.Problems["no_leader"] != 101_000 {
		t.Errorf("%v; the answer has %d bytes and counts %v", err, len(raw), h.Problems)
	}
}

// TestTell: a node's one-line summary of itself, and whether it is ready.
func TestTell(t *testing.T) {
	rows := map[string]struct {
		change func(*Situation)
		ready  bool
		says   string
	}{
		"all is well": {func(*Situation) {}, true, ""},
		"it stops":    {func(s *Situation) { s.Own.Unready = "the node is stopping" }, false, "the node is stopping"},
		"one is down": {func(s *Situation) { s.Nodes[1].Up = false }, true, "1 of 3 nodes is down: n2"},
		"no leader":   {func(s *Situation) { s.Leaders[0].Leader = "" }, true, "1 store without a leader: n1-0"},
		"an election": {func(s *Situation) { s.Leaders[0].Leader, s.Leaders[0].Since = "", s.Now }, true, ""},
		"a misfit":    {func(s *Situation) { s.Own.Warnings = []string{"n2 does not fit"} }, true, "n2 does not fit"},
		"two misfits": {func(s *Situation) { s.Own.Warnings = []string{"n2 does not fit", "nor does n3"} },
			true, "n2 does not fit; nor does n3"},
		"replicas move": {func(s *Situation) { s.Nodes[1].Copying = 5 }, true, ""},
		"a node waits":  {func(s *Situation) { s.Own.Strangers = []api.NodeInfo{{Name: "n4"}} }, true, ""},
		"it runs twice": {func(s *Situation) { s.Facts["n1"] = Facts{Trouble: "n1 runs twice"} },
			false, "n1 cannot serve: n1 runs twice"},
		"it was taken out": {
			func(s *Situation) { s.Facts["n1"] = Facts{Trouble: "it was taken out"}; s.Nodes = s.Nodes[1:] },
			false, "n1 cannot serve: it was taken out",
		},
		"the hub is away": {func(s *Situation) { s.Facts["n1"] = Facts{Hub: "refused", HubSince: noon} }, true,
			"No connection to the hub from n1: it does not serve the hub's clients: refused"},
		"a damaged store": {func(s *Situation) {
			s.Facts["n1"] = Facts{Damaged: []string{"b"}}
			s.Own.Why = map[string]string{"b": "bad sum"}
		}, false, "1 replica not open: that of store b, bad sum; Damaged replicas on n1: b"},
		"an upgrade": {func(s *Situation) { s.Nodes[1].Version = "0.3.0" }, true, ""},
		"others' troubles": {func(s *Situation) {
			s.Raised = []api.Alert{{Kind: api.AlertDisk, Subject: "n2", Text: "make room"}}
		}, true, "Disk nearly full on n2: make room"},
	}
	for name, r := range rows {
		s := calm()
		s.Now, s.Own, s.Watched, s.Facts = noon.Add(time.Hour), &Own{}, nil, map[string]Facts{"n1": {}}
		r.change(&s)
		if h := s.Health(); h.Ready != r.ready || h.Summary != r.says || h.Ready != (h.Reason == "") {
			t.Errorf("%s: ready %v, %q\n%+v", name, h.Ready, h.Summary, h)
		}
	}
}

// TestClocks: the node whose clock is off is named, whichever node checks.
func TestClocks(t *testing.T) {
	s := calm()
	for self, clocks := range map[string]map[string]time.Duration{
		"n1": {"n2": 0, "n3": 2 * time.Hour}, "n2": {"n1": 0, "n3": 2 * time.Hour},
		"n3": {"n1": -2 * time.Hour, "n2": -2 * time.Hour},
	} {
		s.Self, s.Clocks = self, clocks
		all := s.Problems()
		if len(all) != 1 || all[0].Kind != api.AlertClocks || all[0].Subject != "n3" ||
			!strings.Contains(all[0].Text, "2h0m0s ahead") {
			t.Errorf("%s says %+v", self, all)
		}
	}
}

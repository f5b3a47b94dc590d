package overview

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// onePlan is a Placer that always has a replica to move.
type onePlan struct{ unplaced }

func (onePlan) Plan([]string, func(uint64) bool) []api.ReplicaMove {
	return []api.ReplicaMove{{Store: "orders", To: []string{"n2"}}}
}

// An operator's request covers a node that reports only afterwards, but not one that starts much later.
func TestBalanceCoversANodeThatHasYetToReport(t *testing.T) {
	var settings api.ClusterSettings
	s := &Service{cfg: Config{
		Placer: onePlan{}, Now: func() time.Time { return noon },
		Settings: func() api.ClusterSettings { return settings },
		Nodes:    func() []api.NodeInfo { return []api.NodeInfo{{Name: "n2", Up: true}} },
	}}
	m := &mover{s: s, w: newWatcher(), wish: make(chan struct{}, 1)}
	waits := func(started time.Duration) bool {
		m.w.nodes["n2"] = &watched{facts: Facts{Started: noon.Add(started)}}
		_, hindrance := m.targets(false)
		return strings.Contains(hindrance, "they begin in")
	}
	m.balance(&api.BalanceResponse{Planned: true})
	if !waits(-time.Second) {
		t.Error("a plan has ended the waiting time")
	}
	settings.Balance = api.BalanceOff
	m.balance(&api.BalanceResponse{})
	settings.Balance = api.BalanceOn
	if !waits(-time.Second) {
		t.Error("a request while balancing was off has ended the waiting time")
	}
	clear(m.w.nodes)
	m.balance(&api.BalanceResponse{})
	for started, want := range map[time.Duration]bool{-time.Second: false, time.Second: false, time.Minute: true} {
		if got := waits(started); got != want {
			t.Errorf("started %v after the request: replicas wait: %v, want %v", started, got, want)
		}
	}
}

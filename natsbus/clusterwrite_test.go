package natsbus

import (
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

func TestThresholdsArePrintedWithoutExponents(t *testing.T) {
	w := memberWrite{verb: "set"}
	w.set.Thresholds = map[string]float64{api.AlertErasure: 20 * 86400, api.AlertNoLeader: 0.5}
	want := []string{
		"the threshold of the alert " + api.AlertErasure + " is 1728000",
		"the threshold of the alert " + api.AlertNoLeader + " is 0.5",
	}
	if got := w.steps(&configsvc.Roster{}, &configsvc.Roster{}, effect{}); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

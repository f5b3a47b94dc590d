package cli

import "testing"

func TestThreshold(t *testing.T) {
	for typed, want := range map[string]float64{
		"disk_nearly_full=80": 80, "disk-nearly-full = 80%": 80, "concentration=1.5": 1.5,
		"node_lost=5m": 300, "NODE_LOST=600": 600,
	} {
		if kind, value, err := threshold(typed); err != nil || value != want || kind == "" {
			t.Errorf("%s: %s = %v, %v; want %v", typed, kind, value, err, want)
		}
	}
	for _, typed := range []string{"", "disk_nearly_full", "node_lost=", "node_lost=soon", "node_lost=inf"} {
		if kind, value, err := threshold(typed); err == nil {
			t.Errorf("%q is taken as %s = %v", typed, kind, value)
		}
	}
}

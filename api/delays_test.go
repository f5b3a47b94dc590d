package api

import (
	"fmt"
	"strings"
	"testing"
)

func TestDelays(t *testing.T) {
	for text, want := range map[string]string{
		`5`: "[5]", ` [0, 7776000000]`: "[0 7776000000]", `null`: "[]",
		`"1h"`: "later_ms needs", `1.5`: "later_ms needs", `[]`: "later_ms needs",
		`-1`: "out of range", `7776000001`: "out of range", `[1,2,3]`: "3 delays for 2 positions",
	} {
		var r SubscriptionNackRequest
		err := Unmarshal([]byte(`{"positions":[1,2],"later_ms":`+text+`}`), &r)
		if err == nil {
			err = r.Check()
		}
		got := fmt.Sprint(r.LaterMS)
		if err != nil {
			got = err.Description
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

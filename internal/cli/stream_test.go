package cli

import (
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/quorate/quorate/api"
)

func TestLongMaxAgesArePrintedAsTheyAre(t *testing.T) {
	for seconds, want := range map[uint64]string{
		200 * 365 * 24 * 3600: "that is 73000d", api.MaxMaxAge: "9486720000s",
	} {
		var out strings.Builder
		w := tabwriter.NewWriter(&out, 0, 0, 1, ' ', 0)
		printStream(w, &api.StreamState{MaxAge: seconds})
		w.Flush()
		if !strings.Contains(out.String(), want) {
			t.Errorf("%d seconds: want %q in\n%s", seconds, want, &out)
		}
	}
}

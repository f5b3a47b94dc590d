package client

import (
	"bytes"
	"log"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

func TestAWarningIsLoggedOnce(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	const warning = "probably a mistake"
	warned.Delete(warning)
	for range 2 {
		reply, err := understood[api.AppendResponse]([]byte(`{"type":"t","warning":"`+warning+`"}`), nil)
		if err != nil || reply.Warning != warning {
			t.Fatal(reply, err)
		}
	}
	if got := logged.String(); strings.Count(got, "WARN quorate: "+warning) != 1 {
		t.Errorf("the log has %q", got)
	}
}

package clients

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// appendsTogether: each of several appends in one request is answered as if it were sent alone, and retrying
// the request retries each append.
func appendsTogether(t *testing.T, c *testcluster.Cluster, nc *nats.Conn) {
	rows := []struct{ stream, body string }{ // * stands for the prefix of a run's streams and ids
		{"*.a", `"expected_version":-1,"events":[{"id":"*-1","type":"A","data":{"n":1}},{"id":"*-2","type":"B"}]}`},
		// This append is refused, because the previous one was written.
		{"*.a", `"expected_version":-1,"events":[{"id":"*-3","type":"A"}]}`},
		{"*.a", `"expected_version":1,"events":[{"id":"*-4","type":"A"}]}`},
		// This append is a retry.
		{"*.a", `"expected_version":-1,"events":[{"id":"*-1","type":"A","data":{"n":1}},{"id":"*-2","type":"B"}]}`},
		{"*.a", `"events":[{"id":"*-1","type":"C"}]}`},
		{"", `"events":[{"id":"*-5","stream":"*.b","type":"A"},{"id":"*-6","stream":"*.c","type":"A"}],"conditions":[{"stream":"*.a","version":2}]}`},
		{"", `"events":[{"id":"*-7","stream":"*.b","type":"A"}],"conditions":[{"stream":"*.a","version":0},{"stream":"*.b","version":0}]}`},
		{"*.d", `"events":[{"type":""}]}`},
		{"*.d", `"evnets":[]}`},
		{"*.d", `"events":[{"id":"*-8","type":"A"}]}`},
	}
	positions := regexp.MustCompile(`"(first_)?position":\d+`)
	same := func(raw []byte, run string) string {
		return positions.ReplaceAllString(strings.ReplaceAll(string(raw), run, "*"), `"position"`)
	}
	var want []string
	for _, row := range rows {
		subject := strings.TrimSuffix("es.orders.write.append."+row.stream, ".")
		m := e2e.RequestMsg(t, nc, strings.ReplaceAll(subject, "*", "alone"),
			strings.ReplaceAll("{"+row.body, "*", "alone"))
		want = append(want, same(m.Data, "alone"))
	}
	var appends []string
	for _, row := range rows {
		stream := ""
		if row.stream != "" {
			stream = fmt.Sprintf(`"stream":%q,`, row.stream)
		}
		appends = append(appends, "{"+stream+row.body)
	}
	payload := strings.ReplaceAll(`{"appends":[`+strings.Join(appends, ",")+`]}`, "*", "together")
	res, failed := e2e.Request[api.AppendsResponse](t, nc, "es.orders.write.appends", payload)
	if failed != nil || len(res.Results) != len(rows) {
		t.Fatalf("%+v, %v", res, failed)
	}
	for i, raw := range res.Results {
		if got := same(raw, "together"); got != want[i] {
			t.Errorf("%s to %q is answered\n%s, alone\n%s", rows[i].body, rows[i].stream, got, want[i])
		}
	}
	for _, n := range c.Nodes {
		again, failed := e2e.Request[api.AppendsResponse](t, n.Connect(), "es.orders.write.appends", payload)
		if failed != nil || len(again.Results) != len(rows) {
			t.Fatalf("again: %+v, %v", again, failed)
		}
		for i, raw := range again.Results {
			var before, now api.AppendResponse
			if err := errors.Join(json.Unmarshal(res.Results[i], &before), json.Unmarshal(raw, &now)); err != nil {
				t.Fatal(err)
			}
			if (before.Error == nil) != (now.Error == nil) ||
				before.Error == nil && (!now.Duplicate || now.Position != before.Position) {
				t.Errorf("append %d again at %s: %s, the first time %s", i, n.Name, raw, res.Results[i])
			}
		}
	}
}

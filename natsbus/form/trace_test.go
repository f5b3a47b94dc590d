package form

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

const (
	parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	other  = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
)

func metadataOf(t *testing.T, e api.NewEvent) map[string]string {
	t.Helper()
	if len(e.Metadata) == 0 {
		return nil
	}
	var m map[string]string
	if err := json.Unmarshal(e.Metadata, &m); err != nil {
		t.Fatalf("%v: %s", err, e.Metadata)
	}
	return m
}

// Whatever the trace headers hold, the event is written (W3C Trace Context, "Processing Model").
func TestTraceHeadersRefuseNothing(t *testing.T) {
	long, entry := strings.Repeat("c", 600), func(key string, n int) string {
		return key + "=" + strings.Repeat("v", n-len(key)-1)
	}
	fits := strings.Join([]string{
		entry("a", 100), entry("b", 100), entry("c", 100), entry("d", 100), entry("e", 100),
	}, ",")
	for name, row := range map[string]struct{ header, want map[string][]string }{
		"repeated tracestate, in its order (RFC 9110, 5.3)": {
			map[string][]string{"traceparent": {parent}, "tracestate": {"a=1,b=2", "c=3"}},
			map[string][]string{"traceparent": {parent}, "tracestate": {"a=1,b=2,c=3"}}},
		"long entries go first (tracestate Limits)": {
			map[string][]string{"traceparent": {parent}, "tracestate": {entry("x", 129), fits}},
			map[string][]string{"traceparent": {parent}, "tracestate": {fits}}},
		"then those at the end (tracestate Limits)": {
			map[string][]string{"traceparent": {parent}, "tracestate": {entry("z", 100), fits}},
			map[string][]string{"traceparent": {parent}, "tracestate": {entry("z", 100) + "," + fits[:403]}}},
		"tabs around entries (OWS)": {map[string][]string{"tracestate": {"a=1,\tb=2"}},
			map[string][]string{"tracestate": {"a=1,b=2"}}},
		"a traceparent as long as none": {map[string][]string{"traceparent": {long}, "tracestate": {"a=1"}}, nil},
		"a later version, which may be longer (Versioning of traceparent)": {
			map[string][]string{"traceparent": {"01" + parent[2:] + "-more"}},
			map[string][]string{"traceparent": {"01" + parent[2:] + "-more"}}},
		"two parents": {map[string][]string{"traceparent": {parent, other}, "tracestate": {"a=1"}}, nil},
		"the same parent twice": {map[string][]string{"traceparent": {parent}, "Traceparent": {parent}},
			map[string][]string{"traceparent": {parent}}},
		"a state of another parent": {map[string][]string{
			"ce-traceparent": {parent}, "ce-type": {"T"}, "traceparent": {other}, "tracestate": {"a=1"},
		}, map[string][]string{"traceparent": {parent}}},
		"correlation is kept whole": {map[string][]string{"correlation-id": {long}, "causation-id": {"a\tb"}},
			map[string][]string{"correlation-id": {long}, "causation-id": {"a\tb"}}},
		"correlation that is no UTF-8": {map[string][]string{"correlation-id": {"\xfc"}}, nil},
		"what is empty is as if not there": {
			map[string][]string{"traceparent": {""}, "tracestate": {""}, "correlation-id": {""}}, nil,
		},
	} {
		data := `{"events":[{"type":"T"}]}`
		if row.header["ce-type"] != nil {
			data = ""
		}
		a, _, err := decodeAppend(received(row.header, data), "s")
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		want := map[string]string{}
		for k, v := range row.want {
			want[k] = v[0]
		}
		if got := metadataOf(t, a.Events[0]); !maps.Equal(got, want) {
			t.Errorf("%s:\ngot  %v\nwant %v", name, got, want)
		}
	}
}

// Trace headers are stored with each event of an append as far as limits allow. They never cause the refusal
// of an append that would fit without them.
func TestTraceHeadersKeepToLimits(t *testing.T) {
	header := nats.Header{"Correlation-Id": {strings.Repeat("c", 500)}}
	events := func(n int) string { return `{"events":[` + strings.Repeat(`{"type":"A"},`, n-1) + `{"type":"A"}]}` }
	large := func(n int) string {
		return fmt.Sprintf(`{"events":[{"type":"A","data":"%s"},{"type":"A"}]}`, strings.Repeat("d", n-2))
	}
	for _, row := range []struct {
		name   string
		data   string
		limits api.Limits
		with   []int // for each of the first events, 1 if it has the trace and 0 if not
	}{
		{"three", events(3), api.Limits{}, []int{1, 1, 1}},
		{"ten thousand: five megabytes", events(api.MaxAppendEvents), api.Limits{}, []int{1, 0, 0}},
		{"an event as large as one may be", large(api.MaxEventData), api.Limits{}, []int{0, 1}},
		{"the store's events are small", events(2), api.Limits{MaxEventBytes: 400}, []int{0, 0}},
		{"the store's appends are small", events(3), api.Limits{MaxAppendBytes: 1000}, []int{1, 0, 0}},
		{"and smaller still", events(3), api.Limits{MaxAppendBytes: 400}, []int{0, 0, 0}},
	} {
		r := &Request{
			Msg: received(header, row.data), Subject: api.Subject{Store: "orders", Name: "s"}, Limits: row.limits,
		}
		a, added, err := r.readAppend()
		if err == nil {
			err = a.Check()
		}
		if err != nil {
			t.Errorf("%s: %v", row.name, err)
			continue
		}
		if (r.Warning == WarnNoCause) != slices.Contains(row.with, 0) {
			t.Errorf("%s: the warning is %q", row.name, r.Warning)
		}
		sum := 0
		for i := range a.Events {
			sum += len(a.Events[i].Metadata)
			if i < len(row.with) && len(metadataOf(t, a.Events[i])) != row.with[i] {
				t.Errorf("%s: event %d has %s", row.name, i, a.Events[i].Metadata)
			}
		}
		if added != sum {
			t.Errorf("%s: %d bytes were added, %d are counted", row.name, sum, added)
		}
	}
}

func TestTwoParentsOfOneTraceKeepTheFirst(t *testing.T) {
	for second, want := range map[string]string{"00-a-c-01": "00-a-b-01", "00-x-b-01": ""} {
		got := traceOf(Lower(nats.Header{"traceparent": {"00-a-b-01", second}}))["traceparent"]
		if got != want {
			t.Errorf("with %s, %q is kept, want %q", second, got, want)
		}
	}
}

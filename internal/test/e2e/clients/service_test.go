package clients

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/micro"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestServiceStats: `nats micro stats` counts requests, errors and the time until they are answered
// (NATS' ADR-32, "STATS").
func TestServiceStats(t *testing.T) {
	t.Parallel()
	const wait = 200 * time.Millisecond
	c := testcluster.Start(t, 1)
	nc := c.Connect()
	c.CreateStore(c.Client(), "orders")
	before := endpointStats(t, c)
	for _, r := range []struct{ subject, payload, failed string }{
		{"es.orders.write.append.a", `{"events":[{"type":"A"}]}`, ""},
		{"es.orders.write.append.a", `{"events":[{"type":"A"}],"expected_version":7}`, api.ErrWrongVersion.Name},
		// No node has this store.
		{"es.nobody.write.append.a", `{"events":[{"type":"A"}]}`, api.ErrStoreNotFound.Name},
		{"es.orders.read.all", `{"after":1,"wait_ms":200}`, ""},
		{"es.orders.read.stream.none", ``, api.ErrStreamNotFound.Name},
	} {
		switch _, failed := e2e.Request[api.Reply](t, nc, r.subject, r.payload); {
		case failed == nil && r.failed != "", failed != nil && failed.Name != r.failed:
			t.Fatalf("%s: %v", r.subject, failed)
		}
	}
	after := endpointStats(t, c)
	for name, want := range map[string]struct {
		requests, errors int
		last             string
		took             time.Duration
	}{
		"write":     {3, 2, "404:" + api.ErrStoreNotFound.Name, 0},
		"read-near": {2, 1, "404:" + api.ErrStreamNotFound.Name, wait},
	} {
		b, a := before[name], after[name]
		if a.NumRequests-b.NumRequests != want.requests || a.NumErrors-b.NumErrors != want.errors ||
			!strings.HasPrefix(a.LastError, want.last) {
			t.Errorf("%s: before %+v\nafter %+v", name, b, a)
		}
		if took := a.ProcessingTime - b.ProcessingTime; took <= want.took ||
			a.AverageProcessingTime != a.ProcessingTime/time.Duration(a.NumRequests) {
			t.Errorf("%s: %v were added, and the average is %v of %d",
				name, took, a.AverageProcessingTime, a.NumRequests)
		}
	}
}

func endpointStats(t *testing.T, c *testcluster.Cluster) map[string]*micro.EndpointStats {
	t.Helper()
	m, err := c.Connect().Request("$SRV.STATS."+api.ServiceName, nil, e2e.RequestTimeout)
	if err != nil {
		t.Fatal(err)
	}
	var s micro.Stats
	if err := json.Unmarshal(m.Data, &s); err != nil {
		t.Fatal(err)
	}
	all := map[string]*micro.EndpointStats{}
	for _, e := range s.Endpoints {
		all[e.Name] = e
	}
	return all
}

package node_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/stores/replica"
)

func nested(levels int) string { return strings.Repeat("[", levels) + strings.Repeat("]", levels) }

// connect returns a plain NATS connection to a node.
func (c *cluster) connect(i int) *nats.Conn {
	c.t.Helper()
	nc, err := nats.Connect("nats://" + c.cfgs[i].Listen)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(nc.Close)
	return nc
}

// must sends a request, and returns the reply unless it is a refusal.
func must(t *testing.T, nc *nats.Conn, subject, payload string) []byte {
	t.Helper()
	m, err := nc.Request(subject, []byte(payload), testcluster.Patience)
	if err != nil {
		t.Fatalf("%s: %v", subject, err)
	}
	if refused := m.Header.Get(api.HeaderError); refused != "" {
		t.Fatalf("%s: %s", subject, refused)
	}
	return m.Data
}

// Whatever a store accepts, encoding/json can decode in every reply.
func TestDeepData(t *testing.T) {
	c := start(t, 1)
	nc := c.connect(0)
	must(t, nc, "es.config.write.put.deep", "")
	for _, row := range []struct {
		subject, payload string
		header           nats.Header
	}{
		{"append.a", `{"events":[{"type":"T","data":%}]}`, nil},
		{"append.a", `%`, nats.Header{"ce-type": {"T"}}},
		{"append.a", `{"specversion":"1.0","type":"T","data":%}`, nil},
		{"append.a", `[{"type":"T","data":%}]`, nats.Header{"content-type": {"application/cloudevents-batch+json"}}},
		{"snapshot.a", `{"version":0,"data":%}`, nil},
		{"snapshot.a", `{"version":1,"data":1,"metadata":{"a":#}}`, nil},
	} {
		for levels, want := range map[int]*api.Error{api.MaxDepth: nil, api.MaxDepth + 1: api.ErrBadRequest} {
			payload := strings.NewReplacer("%", nested(levels), "#", nested(levels-1)).Replace(row.payload)
			m, err := nc.RequestMsg(&nats.Msg{
				Subject: "es.deep.write." + row.subject, Header: row.header, Data: []byte(payload),
			}, testcluster.Patience)
			if err != nil {
				t.Fatal(err)
			}
			if got := form.ErrorOf(m.Data); (got == nil) != (want == nil) || got != nil && !errors.Is(got, want) {
				t.Errorf("%s with %d levels: %.200s", row.payload, levels, m.Data)
			}
		}
	}
	must(t, nc, "es.deep.write.append.a", `{"events":[{"type":"T","data":"`+nested(20_000)+`"},{"type":"T","data":[`+
		strings.Repeat("[],", 20_000)+`1]}]}`)
	var page api.ReadResponse
	if err := json.Unmarshal(must(t, nc, "es.deep.read.stream.a", `{"snapshot":true,"from":0}`), &page); err != nil ||
		len(page.Events) != 6 {
		t.Fatalf("%d events, %v", len(page.Events), err)
	}
	for _, e := range page.Events {
		if e.Data == nil {
			t.Errorf("event %d is not JSON", e.Position)
		}
	}

	// Append an event that a node of 0.3.0 would accept.
	s, _ := c.nodes[0].Stores().Get("deep")
	deep := []byte(nested(10_000))
	if _, err := replica.Await(func(done replica.Done) *api.Error {
		return s.Begin(&replica.Append{
			Stream: "b", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", Data: deep}},
		}, done)
	}); err != nil {
		t.Fatal(err)
	}
	must(t, nc, "es.deep.write.subscription.create.s", `{"after":6}`)
	check := func(subject, payload string) {
		var got struct{ Events []api.Event }
		err := json.Unmarshal(must(t, nc, "es.deep."+subject, payload), &got)
		if err != nil || len(got.Events) != 1 || !bytes.Equal(got.Events[0].Body(), deep) {
			t.Errorf("%s: %d events, %v", subject, len(got.Events), err)
		}
	}
	check("read.all", `{"after":6}`)
	check("read.stream.b", "")
	check("read.event", `{"position":7}`)
	check("write.subscription.fetch.s", `{"wait_ms":20000}`)
	must(t, nc, "es.deep.write.subscription.nack.s", `{"positions":[7],"park":true}`)
	check("read.parked.s", "")
}

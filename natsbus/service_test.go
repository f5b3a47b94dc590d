package natsbus

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/micro"

	"github.com/quorate/quorate/api"
)

// shape lists the fields of a JSON document and the kinds of their values. The fields of an array are those
// of its elements.
func shape(v any, at string, into map[string]string) {
	switch v := v.(type) {
	case map[string]any:
		into[at] = "object"
		for k, field := range v {
			if at != ".metadata" && at != ".endpoints[].data" {
				shape(field, at+"."+k, into)
			}
		}
	case []any:
		into[at] = "array"
		for _, element := range v {
			shape(element, at+"[]", into)
		}
	default:
		into[at] = fmt.Sprintf("%T", v)
	}
}

// The service replies like a service of nats.go's package micro: NATS' ADR-32, "Discovery and Status".
func TestServiceAnswersAsMicroDoes(t *testing.T) {
	b := alone(t)
	own, err := startService(b.node, "c", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	// AddService also validates the version.
	theirs, err := micro.AddService(b.Server.Clients.Conn, micro.Config{
		Name: "theirs", Version: api.Version, StatsHandler: func(*micro.Endpoint) any { return map[string]any{} },
	})
	if err == nil {
		err = theirs.AddEndpoint("read", micro.HandlerFunc(func(micro.Request) {}),
			micro.WithEndpointMetadata(map[string]string{}))
	}
	if err != nil {
		t.Fatal(err)
	}
	own.endpoints[0].tally.add(3*time.Millisecond, nil)
	own.endpoints[0].tally.add(time.Millisecond, api.ErrStreamNotFound)
	for _, verb := range []string{"PING", "INFO", "STATS"} {
		ask := func(of string) map[string]string {
			m, err := b.Server.Clients.Request("$SRV."+verb+of, nil, 5*time.Second)
			if err != nil {
				t.Fatalf("%s%s: %v", verb, of, err)
			}
			var v any
			if err := json.Unmarshal(m.Data, &v); err != nil {
				t.Fatal(err)
			}
			fields := map[string]string{}
			shape(v, "", fields)
			return fields
		}
		want := ask(".theirs")
		for _, of := range []string{".quorate", ".quorate." + own.identity.ID} {
			if got := ask(of); !maps.Equal(got, want) {
				t.Errorf("%s%s:\ngot  %v\nwant %v",
					verb, of, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
			}
		}
		ask("") // answered by whichever node is first
	}
	read := own.stats().Endpoints[0]
	if read.NumRequests != 2 || read.NumErrors != 1 ||
		read.ProcessingTime != 4*time.Millisecond || read.AverageProcessingTime != 2*time.Millisecond ||
		!strings.HasPrefix(read.LastError, "404:stream_not_found: ") {
		t.Errorf("%+v", read)
	}
	if err := own.stop(); err != nil {
		t.Error(err)
	}
}

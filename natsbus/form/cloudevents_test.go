package form

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

func received(header nats.Header, data string) *nats.Msg {
	return &nats.Msg{Subject: "es.orders.write.append.s", Header: header, Data: []byte(data)}
}

// decodeAppend decodes an append to the stream, for a store without limits of its own.
func decodeAppend(m *nats.Msg, stream string) (*replica.Append, int, *api.Error) {
	return (&Request{Msg: m, Asked: m.Subject, Subject: api.Subject{Store: "orders", Name: stream}}).readAppend()
}

// TestDecodeAppend covers the three forms of an append.
func TestDecodeAppend(t *testing.T) {
	one := func(expected int64, e api.NewEvent) *replica.Append {
		return &replica.Append{Stream: "s", Expected: expected, Events: []api.NewEvent{e}}
	}
	for _, row := range []struct {
		name   string
		header nats.Header
		data   string
		want   *replica.Append
		err    *api.Error
	}{
		{"JSON", nil, `{"events":[{"type":"T","data": [1, 2]}],"expected_version":3}`,
			one(3, api.NewEvent{Type: "T", Data: json.RawMessage("[1, 2]")}), nil},
		{"JSON without expectation", nil, `{"events":[{"type":"T"}]}`, one(-2, api.NewEvent{Type: "T"}), nil},
		{"JSON, data null", nil, `{"events":[{"type":"T","data":null,"metadata":null}]}`,
			one(-2, api.NewEvent{Type: "T", Data: json.RawMessage("null")}), nil},
		{"expectation in the header", nats.Header{"Expected-Version": {"-1"}}, `{"events":[{"type":"T"}]}`,
			one(-1, api.NewEvent{Type: "T"}), nil},
		{"two expectations", nats.Header{"Expected-Version": {"-1"}},
			`{"events":[{"type":"T"}],"expected_version":2}`, nil, api.ErrBadRequest},
		{"Nats-Msg-Id", nats.Header{"Nats-Msg-Id": {"m1"}}, `{"events":[{"type":"T"}]}`,
			one(-2, api.NewEvent{ID: "m1", Type: "T"}), nil},
		{"Nats-Msg-Id and an id", nats.Header{"Nats-Msg-Id": {"m1"}}, `{"events":[{"id":"i","type":"T"}]}`,
			one(-2, api.NewEvent{ID: "i", Type: "T"}), nil},
		{"lists of tags in several headers",
			nats.Header{"ce-type": {"T"}, "ce-id": {"i"}, "Tags": {`["a"]`, `["b", "c"]`}}, `{"x":1}`,
			one(-2, api.NewEvent{ID: "i", Type: "T", Data: json.RawMessage(`{"x":1}`), Tags: []string{"a", "b", "c"}}),
			nil},
		{"tags in several headers", nats.Header{"ce-type": {"T"}, "ce-id": {"i"}, "Tags": {"a", "b, c"}}, `{"x":1}`,
			one(-2, api.NewEvent{ID: "i", Type: "T", Data: json.RawMessage(`{"x":1}`), Tags: []string{"a", "b", "c"}}),
			nil},
		{"binary", nats.Header{
			"ce-type": {"T"}, "ce-id": {"i"}, "ce-specversion": {"1.0"}, "ce-source": {"/s"}, "Tags": {"a, b"},
		}, `{"x":1}`,
			one(-2, api.NewEvent{
				ID: "i", Type: "T", Data: json.RawMessage(`{"x":1}`), Tags: []string{"a", "b"},
				Metadata: json.RawMessage(`{"ce-source":"/s"}`),
			}), nil},
		{"binary, any case", nats.Header{"Ce-Type": {"T"}}, ``, one(-2, api.NewEvent{Type: "T"}), nil},
		{"binary, bytes", nats.Header{"ce-type": {"T"}},
			"\xff", one(-2, api.NewEvent{Type: "T", DataBase64: []byte("\xff")}), nil},
		{"binary, text", nats.Header{"ce-type": {"T"}}, "tea [2]",
			one(-2, api.NewEvent{Type: "T", DataBase64: []byte("tea [2]")}), nil},
		{"binary, bytes that begin like JSON", nats.Header{"ce-type": {"T"}}, "[\x00\x00\x00\xff",
			one(-2, api.NewEvent{Type: "T", DataBase64: []byte("[\x00\x00\x00\xff")}), nil},
		{"binary, with a byte-order mark", nats.Header{"ce-type": {"T"}}, "\xef\xbb\xbf{\"a\":1}\r\n",
			one(-2, api.NewEvent{Type: "T", Data: json.RawMessage(`{"a":1}`)}), nil},
		{"binary, meant as JSON", nats.Header{"ce-type": {"T"}}, "{total:12}", nil, api.ErrBadRequest},
		{"binary, said to be JSON", nats.Header{"ce-type": {"T"}, "content-type": {"application/json; charset=utf-8"}},
			"tea", nil, api.ErrBadRequest},
		{"binary, said to be some JSON", nats.Header{"ce-type": {"T"}, "content-type": {"application/vnd.shop+json"}},
			`{"a":1,}`, nil, api.ErrBadRequest},
		{"binary, said to be text", nats.Header{"ce-type": {"T"}, "content-type": {"text/plain"}}, "{total:12}",
			one(-2, api.NewEvent{
				Type: "T", DataBase64: []byte("{total:12}"), Metadata: json.RawMessage(`{"content-type":"text/plain"}`),
			}), nil},
		{"structured, bytes that look like JSON", nil, `{"specversion":"1.0","type":"T","data_base64":"e2E6MX0="}`,
			one(-2, api.NewEvent{Type: "T", DataBase64: []byte("{a:1}")}), nil},
		{"structured, bytes that are JSON", nil, `{"specversion":"1.0","type":"T","data_base64":"eyJhIjoxfQ=="}`,
			one(-2, api.NewEvent{Type: "T", Data: json.RawMessage(`{"a":1}`)}), nil},
		{"structured, bytes that would change as JSON",
			nil, `{"specversion":"1.0","type":"T","data_base64":"eyJhIjogMX0K"}`,
			one(-2, api.NewEvent{Type: "T", DataBase64: []byte("{\"a\": 1}\n")}), nil},
		{"structured, bytes said to be JSON",
			nil, `{"specversion":"1.0","type":"T","datacontenttype":"application/json","data_base64":"e2E6MX0="}`,
			nil, api.ErrBadRequest},
		{"structured, with a byte-order mark", nil, "\xef\xbb\xbf" + `{"specversion":"1.0","type":"T","data":1}`,
			one(-2, api.NewEvent{Type: "T", Data: json.RawMessage(`1`)}), nil},
		{"binary, JSON that is text", nats.Header{"ce-type": {"T"}, "content-type": {"text/plain"}}, "12",
			one(-2, api.NewEvent{
				Type: "T", DataBase64: []byte("12"), Metadata: json.RawMessage(`{"content-type":"text/plain"}`),
			}), nil},
		{"binary, the media type as an attribute",
			nats.Header{"ce-type": {"T"}, "ce-datacontenttype": {"text/plain"}}, "[1,   2]",
			one(-2, api.NewEvent{
				Type: "T", DataBase64: []byte("[1,   2]"), Metadata: json.RawMessage(`{"content-type":"text/plain"}`),
			}), nil},
		{"structured, what is null is not there", nil,
			`{"specversion":"1.0","type":"T","id":"i","time":null,"dataschema":null,"tags":null,"data":{"x":1},"data_base64":null}`,
			one(-2, api.NewEvent{ID: "i", Type: "T", Data: json.RawMessage(`{"x":1}`)}), nil},
		{"structured, the type is null", nil, `{"specversion":"1.0","type":null}`, nil, api.ErrBadRequest},
		{"binary without a type", nats.Header{"ce-id": {"i"}}, ``, nil, api.ErrBadRequest},
		{"structured", nats.Header{"content-type": {"application/cloudevents+json; charset=UTF-8"}},
			`{"specversion":"1.0","type":"T","id":"i","source":"/s","data":{"x":1}}`,
			one(-2, api.NewEvent{
				ID: "i", Type: "T", Data: json.RawMessage(`{"x":1}`), Metadata: json.RawMessage(`{"ce-source":"/s"}`),
			}), nil},
		{"structured, bytes", nats.Header{"content-type": {StructuredMode}},
			`{"specversion":"1.0","type":"T","data_base64":"/w=="}`,
			one(-2, api.NewEvent{Type: "T", DataBase64: []byte("\xff")}), nil},
		{"what caused it", nats.Header{"Traceparent": {"00-a-b-01"}, "Correlation-Id": {"c1"}},
			`{"events":[{"type":"T"},{"type":"T","metadata": {"by":"x","correlation-id":7} }]}`,
			&replica.Append{Stream: "s", Expected: -2, Events: []api.NewEvent{
				{Type: "T", Metadata: json.RawMessage(`{"traceparent":"00-a-b-01","correlation-id":"c1"}`)},
				{Type: "T", Metadata: json.RawMessage(`{"by":"x","correlation-id":7,"traceparent":"00-a-b-01"}`)}}},
			nil},
		{"binary, what caused it", nats.Header{
			"ce-type": {"T"}, "ce-traceparent": {"00-a-b-01"}, "traceparent": {"00-c-d-01"},
			"ce-causationid": {"i0"}, "ce-tags": {"a"},
		}, ``,
			one(-2, api.NewEvent{
				Type:     "T",
				Tags:     []string{"a"},
				Metadata: json.RawMessage(`{"traceparent":"00-a-b-01","causation-id":"i0"}`),
			}), nil},
		{"what caused it is too long", nats.Header{"tracestate": {strings.Repeat("x", api.MaxTraceHeader+1)}},
			`{"events":[{"type":"T"}]}`, one(-2, api.NewEvent{Type: "T"}), nil},
		{"what caused it, no object", nats.Header{"traceparent": {"t"}}, `{"events":[{"type":"T","metadata":[1]}]}`,
			one(-2, api.NewEvent{Type: "T", Metadata: json.RawMessage("[1]")}), nil},
		{"structured without a header", nil,
			` {"specversion":"1.0","type":"T","id":"i","correlationid":"c1","tags":"a, b","other":5}`,
			one(-2, api.NewEvent{
				ID:       "i",
				Type:     "T",
				Tags:     []string{"a", "b"},
				Metadata: json.RawMessage(`{"ce-other":"5","correlation-id":"c1"}`),
			}), nil},
		{"JSON that mentions it", nil, `{"events":[{"type":"T","data":{"specversion":"1.0"}}]}`,
			one(-2, api.NewEvent{Type: "T", Data: json.RawMessage(`{"specversion":"1.0"}`)}), nil},
		{"structured, text", nats.Header{"content-type": {StructuredMode}},
			`{"specversion":"1.0","type":"T","datacontenttype":"text/plain","data":"a \"b\""}`,
			one(-2, api.NewEvent{
				Type: "T", DataBase64: []byte(`a "b"`), Metadata: json.RawMessage(`{"content-type":"text/plain"}`),
			}), nil},
		{"structured, a JSON string of another JSON type (JSON format 1.0.2, 3.1.1)", nil,
			`{"specversion":"1.0","type":"T","datacontenttype":"text/json","data":"a"}`,
			one(-2, api.NewEvent{
				Type: "T", Data: json.RawMessage(`"a"`), Metadata: json.RawMessage(`{"content-type":"text/json"}`),
			}), nil},
		{"structured, as the NATS binding 1.0.3 has it (3)", nats.Header{"Content-Type": {"Application/CloudEvents"}},
			`{"specversion":"1.0","type":"T"}`, one(-2, api.NewEvent{Type: "T"}), nil},
		{"batched (JSON format 1.0.2, 4)", nats.Header{"content-type": {BatchedMode + "; charset=utf-8"}},
			`[{"specversion":"1.0","type":"T","id":"a","data":1},{"specversion":"1.0","type":"U","id":"b","region":"eu"}]`,
			&replica.Append{Stream: "s", Expected: -2, Events: []api.NewEvent{
				{ID: "a", Type: "T", Data: json.RawMessage("1")},
				{ID: "b", Type: "U", Metadata: json.RawMessage(`{"ce-region":"eu"}`)}}}, nil},
		{"batched, no array", nats.Header{"content-type": {BatchedMode}},
			`{"specversion":"1.0","type":"T"}`, nil, api.ErrBadRequest},
		{"batched, one has no type", nats.Header{"content-type": {BatchedMode}},
			`[{"specversion":"1.0","type":"T"},{"specversion":"1.0"}]`, nil, api.ErrBadRequest},
		{"another format", nats.Header{"content-type": {"application/cloudevents+avro"}}, `x`, nil, api.ErrBadRequest},
		{"binary, a CloudEvent of another format as data",
			nats.Header{"ce-type": {"T"}, "content-type": {"application/cloudevents+avro"}}, "x",
			one(-2, api.NewEvent{
				Type:       "T",
				DataBase64: []byte("x"),
				Metadata:   json.RawMessage(`{"content-type":"application/cloudevents+avro"}`),
			}), nil},
		{"binary, media type in upper case (RFC 2045, 5.1)",
			nats.Header{"ce-type": {"T"}, "content-type": {"APPLICATION/JSON"}}, `{"x":1}`,
			one(-2, api.NewEvent{
				Type:     "T",
				Data:     json.RawMessage(`{"x":1}`),
				Metadata: json.RawMessage(`{"content-type":"APPLICATION/JSON"}`),
			}), nil},
		{"binary, a parameter that is none: the type counts",
			nats.Header{"ce-type": {"T"}, "content-type": {"application/json; charset"}}, `{"x":1}`,
			one(-2, api.NewEvent{
				Type:     "T",
				Data:     []byte(`{"x":1}`),
				Metadata: json.RawMessage(`{"content-type":"application/json; charset"}`),
			}), nil},
		{"structured, a parameter that is none", nats.Header{"content-type": {StructuredMode + "; charset"}},
			`{"specversion":"1.0","type":"T"}`, one(-2, api.NewEvent{Type: "T"}), nil},
		{"binary, values are as they were sent",
			nats.Header{"ce-type": {"T"}, "ce-a": {"100%"}, "ce-b": {"a%20b"}, "ce-c": {`ü "x" y`}}, ``,
			one(-2, api.NewEvent{
				Type: "T", Metadata: json.RawMessage(`{"ce-a":"100%","ce-b":"a%20b","ce-c":"ü \"x\" y"}`),
			}), nil},
		{"structured, data twice", nats.Header{"content-type": {StructuredMode}},
			`{"specversion":"1.0","type":"T","data":1,"data_base64":"/w=="}`, nil, api.ErrBadRequest},
		{"structured, another version", nats.Header{"content-type": {StructuredMode}},
			`{"specversion":"0.3","type":"T"}`, nil, api.ErrBadRequest},
		{"structured, another version in camel case", nats.Header{"content-type": {StructuredMode}},
			`{"specVersion":"V1","type":"T","data":{"value":"e30="}}`, nil, api.ErrBadRequest},
		{"structured, data in camel case", nats.Header{"content-type": {StructuredMode}},
			`{"specVersion":"1.0","type":"T","data":null,"dataBase64":"e30="}`, nil, api.ErrBadRequest},
		{"structured, no type", nats.Header{"content-type": {StructuredMode}},
			`{"specversion":"1.0"}`, nil, api.ErrBadRequest},
		{"structured, no JSON", nats.Header{"content-type": {StructuredMode}}, `x`, nil, api.ErrBadRequest},
	} {
		got, _, err := decodeAppend(received(row.header, row.data), "s")
		switch {
		case row.err != nil && !errors.Is(err, row.err):
			t.Errorf("%s: got error %v, want %s", row.name, err, row.err.Name)
		case row.err == nil && (err != nil || !reflect.DeepEqual(got, row.want)):
			t.Errorf("%s: got %+v (%v), want %+v", row.name, got, err, row.want)
		}
	}
}

// TestDecodeAppendWithoutAStream: events name their own streams, and options that concern a single
// stream are refused.
func TestDecodeAppendWithoutAStream(t *testing.T) {
	n := int64(4)
	want := &replica.Append{
		Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", Stream: "a"}},
		Conditions: []api.Condition{
			{Stream: "b", Version: &n},
			{Query: &api.Query{Items: []api.QueryItem{{Tags: []string{"x"}}}}, After: 7},
		},
	}
	got, _, err := decodeAppend(received(nil, `{"events":[{"type":"T","stream":"a"}],"conditions":[{"stream":"b","version":4},{"query":{"items":[{"tags":["x"]}]},"after":7}]}`), "")
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v (%v), want %+v", got, err, want)
	}
	// Another node gets the same append, with its ids.
	raw, merr := Payload(got)
	if merr != nil || got.Events[0].ID == "" {
		t.Fatal(merr)
	}
	if again, _, err := decodeAppend(received(nil, string(raw)), ""); err != nil || !reflect.DeepEqual(again, got) {
		t.Errorf("forwarded it is %+v (%v), want %+v", again, err, got)
	}
	for _, row := range []struct {
		name   string
		header nats.Header
		data   string
		want   *api.Error
	}{
		{"expected version", nil, `{"events":[{"type":"T","stream":"a"}],"expected_version":-2}`, api.ErrBadRequest},
		{"expected version in the header", nats.Header{"Expected-Version": {"1"}},
			`{"events":[{"type":"T","stream":"a"}]}`, api.ErrBadRequest},
		{"CloudEvent", nats.Header{"ce-type": {"T"}}, `1`, api.ErrBadName},
		{"structured CloudEvent", nats.Header{"content-type": {StructuredMode}},
			`{"specversion":"1.0","type":"T"}`, api.ErrBadName},
	} {
		if _, _, err := decodeAppend(received(row.header, row.data), ""); !errors.Is(err, row.want) {
			t.Errorf("%s: got %v, want %s", row.name, err, row.want.Name)
		}
	}
}

// TestForwardedCloudEvents: a forwarded append carries the source and time of a CloudEvent, in fields that
// even a node of the first release knows.
func TestForwardedCloudEvents(t *testing.T) {
	a, _, err := decodeAppend(received(nats.Header{
		"ce-type": {"T"}, "ce-id": {"1"}, "ce-source": {"/a"}, "ce-time": {"2015-01-02T03:04:05Z"},
	}, `20`), "s")
	if err != nil {
		t.Fatal(err)
	}
	const want = `{"events":[{"id":"1","type":"T","data":20,"metadata":{"ce-source":"/a","ce-time":"2015-01-02T03:04:05Z"}}],"expected_version":-2}`
	if raw, err := Payload(a); err != nil || string(raw) != want {
		t.Errorf("got %s (%v), want %s", raw, err, want)
	}
}

// TestLiveHeaders: an event that was appended as a CloudEvent is published as the same CloudEvent, and
// metadata cannot break out of its header.
func TestLiveHeaders(t *testing.T) {
	h := EventHeaders(api.Subjects{}, "orders", &api.Event{
		Position: 9, Version: 3, Stream: "s", ID: "i", Type: "T", Data: json.RawMessage("1"), Tags: []string{"a", "b"},
		Metadata: json.RawMessage(`{"ce-source":"/shop","ce-subject":"x","ce-position":"77","ce-bad":"a\r\nNats-Msg-Id: 1","other":"y","ce-n":5,"ce-Region":"eu","ce-ID":"x","ce-my_ext":"x","traceparent":"00-a-b-01","correlation-id":"c1","causation-id":"a\r\nb"}`),
	})
	want := nats.Header{
		"ce-specversion": {"1.0"}, "ce-id": {"i"}, "ce-type": {"T"}, "ce-time": {"0001-01-01T00:00:00.000000Z"},
		"ce-source": {"/shop"}, "ce-subject": {"s"}, "ce-version": {"3"}, "ce-position": {"9"}, "ce-tags": {"a,b"},
		// One header is for the NATS binding (1.0.3, 3.1.3.1), and the other for the HTTP binding.
		"ce-datacontenttype": {"application/json"}, "content-type": {"application/json"},
		"ce-originalsubject": {"x"}, "ce-originalposition": {"77"},
		"ce-region":      {"eu"},
		"ce-traceparent": {"00-a-b-01"}, "traceparent": {"00-a-b-01"},
		"ce-correlationid": {"c1"}, "correlation-id": {"c1"},
	}
	if !reflect.DeepEqual(h, want) {
		t.Errorf("got  %v\nwant %v", h, want)
	}
}

func FuzzDecodeAppend(f *testing.F) {
	f.Add("", "", "", `{"events":[{"type":"T","data":1,"tags":["a"]}],"expected_version":-1}`)
	f.Add("T", "application/json", "-1", `{"x":1}`)
	f.Add("T", "", "", "\xff\x00")
	f.Add("", StructuredMode, "", `{"specversion":"1.0","type":"T","data_base64":"AA=="}`)
	f.Fuzz(func(t *testing.T, ceType, contentType, expected, data string) {
		h := nats.Header{}
		for k, v := range map[string]string{
			"ce-type": ceType, "content-type": contentType, "Expected-Version": expected,
		} {
			if v != "" {
				h.Set(k, v)
			}
		}
		a, _, err := decodeAppend(received(h, data), "s")
		if err != nil {
			if err.Code < 400 || err.Code > 499 || err.Description == "" {
				t.Fatalf("%+v", err)
			}
			return
		}
		if a.Check() != nil {
			return
		}
		// An accepted append can be forwarded, and is decoded to the same append.
		raw, merr := Payload(a)
		if merr != nil {
			t.Fatal(merr)
		}
		again, _, err := decodeAppend(received(nil, string(raw)), "s")
		if err != nil {
			t.Fatalf("%v: %s", err, raw)
		}
		if err := again.Check(); err != nil || len(again.Events) != len(a.Events) || again.Expected != a.Expected {
			t.Fatalf("%v: %+v became %+v", err, a, again)
		}
		for i := range a.Events {
			if again.Events[i].ID != a.Events[i].ID || again.Events[i].Type != a.Events[i].Type ||
				string(again.Events[i].DataBase64) != string(a.Events[i].DataBase64) {
				t.Fatalf("%+v became %+v", a.Events[i], again.Events[i])
			}
		}
	})
}

// Trace headers are kept with each event of an append, and count as if they had been sent with each.
func TestTraceHeadersCount(t *testing.T) {
	header := nats.Header{"Correlation-Id": {strings.Repeat("c", 500)}}
	events := func(n int) string { return `{"events":[` + strings.Repeat(`{"type":"A"},`, n-1) + `{"type":"A"}]}` }
	a, added, err := decodeAppend(received(header, events(3)), "s")
	if err != nil {
		t.Fatal(err)
	}
	want := 0
	for _, e := range a.Events {
		want += len(e.Metadata)
	}
	if added != want || added < 3*500 {
		t.Errorf("%d bytes were added, %d are counted", want, added)
	}
	if _, added, err := decodeAppend(received(nil, events(10_000)), "s"); err != nil || added != 0 {
		t.Errorf("without them: %v, %d bytes are added", err, added)
	}
}

func TestTheTextOfAStructuredEventIsUTF8(t *testing.T) {
	for text, want := range map[string]string{"Müller": "charset=utf-8", "Miller": "charset=latin1"} {
		e, err := StructuredEvent([]byte(
			`{"specversion":"1.0","type":"A","datacontenttype":"text/plain; charset=latin1","data":"` + text + `"}`))
		if err != nil || string(e.DataBase64) != text || !strings.Contains(string(e.Metadata), want) {
			t.Errorf("%s: %+v, %v", text, e, err)
		}
	}
}

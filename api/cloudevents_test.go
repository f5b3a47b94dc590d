package api

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// A tracestate that is too long loses whole entries (W3C Trace Context, "tracestate Limits").
func TestFitTracestate(t *testing.T) {
	entry := func(key string, n int) string { return key + "=" + strings.Repeat("v", n-len(key)-1) }
	for name, row := range map[string]struct{ value, want string }{
		"none":           {"", ""},
		"as it was sent": {"a=1, b=2,,c=3", "a=1, b=2,,c=3"},
		"at the limit":   {entry("a", 128) + "," + entry("b", 383), entry("a", 128) + "," + entry("b", 383)},
		"of the long ones, last": {entry("a", 256) + "," + entry("b", 129) + "," + entry("c", 128) + ",d=1",
			entry("a", 256) + "," + entry("c", 128) + ",d=1"},
		"nothing but a long one":   {entry("a", 600), ""},
		"what no header may hold":  {"a=1,b=\x01,c=\xff,d=4", "a=1,d=4"},
		"a great number of commas": {strings.Repeat(",", 1<<20) + "a=1", "a=1"},
	} {
		if got := FitTracestate(row.value); got != row.want || len(got) > MaxTraceHeader {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

// Attribute names are in lower case (CloudEvents 1.0.2, "Attribute Naming Convention"). If metadata gives an
// attribute twice, the same value wins every time.
func TestCloudAttributesNames(t *testing.T) {
	e := Event{ID: "i", Type: "T", Data: json.RawMessage("1"), Metadata: json.RawMessage(
		`{"ce-Region":"eu","ce-shop":"a","ce-Shop":"b","ce-Time":"never","ce-my-ext":"x","ce-datacontenttype":"text/a","content-type":"text/b","correlation-id":"` +
			strings.Repeat("c", 600) + `"}`)}
	for range 20 { // maps have no order
		a := e.CloudAttributes("/s")
		if a["region"] != "eu" || a["shop"] != "a" || a["time"] == "never" || a["datacontenttype"] != "text/b" ||
			len(a["correlationid"]) != 600 {
			t.Fatalf("%v", a)
		}
		for name := range a {
			if !isAttribute(name) {
				t.Fatalf("%q is no attribute's name", name)
			}
		}
	}
}

// Attributes that must not be empty never are (CloudEvents 1.0.2, "source", "dataschema", "time").
func TestCloudAttributesThatAreEmpty(t *testing.T) {
	e := Event{
		ID:       "i",
		Type:     "T",
		Metadata: json.RawMessage(`{"ce-source":"","ce-dataschema":"","ce-time":"","ce-region":"","content-type":""}`),
	}
	a := e.CloudAttributes("/s")
	_, schema := a["dataschema"]
	if region, ok := a["region"]; a["source"] != "/s" || schema || a["time"] == "" ||
		a["datacontenttype"] == "" || !ok || region != "" {
		t.Errorf("%v", a)
	}
}

// The form of the data in a structured CloudEvent depends on its media type (JSON format 1.0.2, 3.1.1).
func TestCloudEventData(t *testing.T) {
	for _, row := range []struct{ contentType, data, want string }{
		{"", `{"a":1}`, `"data":{"a":1}`},
		{"Application/Problem+JSON; charset=utf-8", `[1]`, `"data":[1]`},
		{"text/json", `1`, `"data":1`},
		{"text/plain", `"a"`, `"data":"a"`},
		{"text/plain", `{"a":1}`, `"data_base64":"eyJhIjoxfQ=="`},
	} {
		e := Event{
			ID:       "i",
			Type:     "T",
			Data:     json.RawMessage(row.data),
			Metadata: json.RawMessage(`{"content-type":"` + row.contentType + `"}`),
		}
		if got, err := e.CloudEvent("/s"); err != nil || !strings.Contains(string(got), row.want) ||
			strings.Count(string(got), `"data`) != 2 {
			t.Errorf("%s: %s: %s (%v)", row.contentType, row.data, got, err)
		}
	}
}

func TestOnlyAValidTimeReplacesThatOfTheEvent(t *testing.T) {
	at := time.Date(2026, 3, 4, 5, 0, 0, 0, time.UTC)
	for given, want := range map[string]string{
		"2026-03-04T06:00:00+01:00": "2026-03-04T06:00:00+01:00",
		"2999-01-01T00:00:00Z":      FormatTime(at),
		"junk":                      FormatTime(at),
	} {
		e := Event{Time: at, Metadata: []byte(`{"ce-time":"` + given + `"}`)}
		if got := e.CloudAttributes("/s")["time"]; got != want {
			t.Errorf("%s gives %s, want %s", given, got, want)
		}
	}
}

func TestConvertedJSONLosesItsCharset(t *testing.T) {
	metadata := json.RawMessage(`{"content-type":"application/json; charset=UTF-16LE"}`)
	for want, e := range map[string]Event{
		"application/json":                   {Data: json.RawMessage("1"), Metadata: metadata},
		"application/json; charset=UTF-16LE": {DataBase64: []byte("1\x00"), Metadata: metadata},
	} {
		if got := e.CloudAttributes("/s")["datacontenttype"]; got != want {
			t.Errorf("the type is %q, want %q", got, want)
		}
	}
}

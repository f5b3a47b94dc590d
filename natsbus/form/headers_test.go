package form

import (
	"errors"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// Header names may be in any case, headers may repeat, and values may have space around them, as in NATS' ADR-4.
func TestHeadersAreReadInAnyForm(t *testing.T) {
	for name, row := range map[string]struct {
		header nats.Header
		id     string
	}{
		"one":                     {nats.Header{"ce-id": {"a"}}, "a"},
		"upper case":              {nats.Header{"CE-ID": {"a"}}, "a"},
		"the first of several":    {nats.Header{"ce-id": {"a", "b"}}, "a"},
		"names that differ so":    {nats.Header{"ce-id": {"a"}, "Ce-Id": {"b"}, "CE-Id": {"c"}}, "c"},
		"space around the value":  {nats.Header{"ce-id": {" a b\t"}}, "a b"},
		"nothing but that":        {nats.Header{"ce-id": {"  "}}, ""},
		"Nats-Msg-Id, lower case": {nats.Header{"nats-msg-id": {"a"}}, "a"},
	} {
		row.header["ce-type"] = []string{"T"}
		a, _, err := decodeAppend(received(row.header, ""), "s")
		if err != nil || a.Events[0].ID != row.id {
			t.Errorf("%s: %+v (%v), want the id %q", name, a, err, row.id)
		}
	}
	for name, row := range map[string]struct {
		header nats.Header
		want   int64
		err    *api.Error
	}{
		"the same twice":    {nats.Header{"Expected-Version": {"3", " 3 "}}, 3, nil},
		"a contradiction":   {nats.Header{"Expected-Version": {"3"}, "expected-version": {"4"}}, 0, api.ErrBadRequest},
		"empty is no value": {nats.Header{"Expected-Version": {""}}, 0, api.ErrBadRequest},
	} {
		a, _, err := decodeAppend(received(row.header, `{"events":[{"type":"T"}]}`), "s")
		if row.err != nil && !errors.Is(err, row.err) || row.err == nil && (err != nil || a.Expected != row.want) {
			t.Errorf("%s: %+v (%v)", name, a, err)
		}
	}
}

// JetStream's publish headers (ADR-8, 43, 50 and others) are either honoured or refused, never ignored.
func TestHeadersForJetStream(t *testing.T) {
	const two = `{"events":[{"type":"T"},{"type":"T"}]}`
	for _, row := range []struct {
		name, value string
		ok          bool
	}{
		{"Nats-Expected-Stream", "orders", true},
		{"Nats-Expected-Stream", "s", true},
		{"Nats-Expected-Stream", "ORDERS", false},
		{"Nats-Expected-Last-Subject-Sequence", "7", false},
		{"Nats-Expected-Last-Subject-Sequence-Subject", "es.>", false},
		{"Nats-Expected-Last-Sequence", "7", false},
		{"nats-expected-last-msg-id", "m", false},
		{"Nats-TTL", "1h", false},
		{"Nats-TTL", "never", true},
		{"Nats-Rollup", "sub", false},
		{"Nats-Incr", "+1", false},
		{"Nats-Batch-Id", "b", false},
		{"Nats-Schedule", "@every 1h", false},
		{"Nats-Schedule-Next", "purge", true},
		{"Nats-Rollup", "", true},
		{"Nats-Trace-Dest", "trace", true}, // handled by the NATS server
	} {
		a, _, err := decodeAppend(received(nats.Header{row.name: {row.value}}, two), "s")
		if row.ok && (err != nil || a.Expected != api.ExpectAny) || !row.ok &&
			(!errors.Is(err, api.ErrBadRequest) || !strings.Contains(err.Description, "nothing was written")) {
			t.Errorf("%s: %s: %+v (%v)", row.name, row.value, a, err)
		}
		// JetStream hands its messages on with the headers that they were stored with.
		if _, _, err := decodeAppend(received(nats.Header{
			row.name: {row.value}, "Nats-Stream": {"O"}, "Nats-Sequence": {"9"},
		}, two), "s"); err != nil {
			t.Errorf("%s, republished: %v", row.name, err)
		}
	}

	none := nats.Header{"Nats-Expected-Last-Subject-Sequence": {"0"}}
	if a, _, err := decodeAppend(received(none, two), "s"); err != nil || a.Expected != api.ExpectNoStream {
		t.Errorf("sequence 0 stands for a subject without messages: %+v (%v)", a, err)
	}
	none["Expected-Version"] = []string{"4"}
	if _, _, err := decodeAppend(received(none, two), "s"); !errors.Is(err, api.ErrBadRequest) {
		t.Errorf("a contradiction: %v", err)
	}

	for _, id := range []string{"m1", strings.Repeat("m", api.MaxEventID)} {
		a, _, err := decodeAppend(received(nats.Header{"Nats-Msg-Id": {id}},
			`{"events":[{"type":"T"},{"type":"T","id":"own"},{"type":"T"}]}`), "s")
		if err != nil || a.Check() != nil || a.Events[0].ID == "" || a.Events[1].ID != "own" ||
			a.Events[0].ID == a.Events[2].ID {
			t.Fatalf("%+v (%v)", a, err)
		}
		again, _, _ := decodeAppend(received(nats.Header{"Nats-Msg-Id": {id}}, two), "s")
		if again.Events[0].ID != a.Events[0].ID {
			t.Errorf("sent again, the first event is %q, and was %q", again.Events[0].ID, a.Events[0].ID)
		}
	}
}

func TestTagsAsPeopleWriteThem(t *testing.T) {
	for list, want := range map[string]string{
		`"a", "b"`: "a|b", `['a']`: "a", `['a', 'b']`: "a|b", `[a, b]`: "a|b", `["a","b"]`: "a|b", `a,b`: "a|b",
		`[urgent]`: "[urgent]", `[a],[b]`: "[a]|[b]", `5", 6"`: `5"|6"`, `'a', b`: "'a'|b", `[`: "[", `,`: "|",
	} {
		if got, err := tagsOf(list); err != nil || strings.Join(got, "|") != want {
			t.Errorf("%s gives %q, %v; want %s", list, got, err, want)
		}
	}
}

func TestTagsCannotMultiplyARequest(t *testing.T) {
	header := map[string]string{"tags": strings.Repeat("t", 200) + "," + strings.Repeat("u", 200)}
	events := make([]api.NewEvent, api.MaxAppendEvents)
	if added, err := addTags(events[:100], header, 1000); err != nil || added < 99*400 || len(events[99].Tags) != 2 {
		t.Errorf("100 events: %d bytes, %v", added, err)
	}
	if _, err := addTags(events, header, 1<<20); !errors.Is(err, api.ErrTooLarge) {
		t.Errorf("a full batch: %v", err)
	}
	if _, err := tagsOf(strings.Repeat(",", 1<<20)); !errors.Is(err, api.ErrTooLarge) {
		t.Errorf("a million tags: %v", err)
	}
}

// A write is forwarded as JSON, which would change the key.
func TestAnIdempotencyKeyIsUTF8(t *testing.T) {
	keyOf := func(key string) string { return IdempotencyKey(&nats.Msg{Header: nats.Header{"Nats-Msg-Id": {key}}}) }
	if a, b, c := keyOf("\xe9"), keyOf("\xe8"), keyOf("é"); a != `"\xe9"` || b != `"\xe8"` || c != "é" {
		t.Errorf("the keys are %q, %q and %q", a, b, c)
	}
}

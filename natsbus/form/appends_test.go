package form

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// severalAppends returns a request of several appends, sent by the user.
func severalAppends(user string, header nats.Header, appends ...string) *Request {
	m := &nats.Msg{
		Subject: "es.orders.write.appends",
		Header:  header,
		Data:    []byte(`{"appends":[` + strings.Join(appends, ",") + `]}`),
	}
	return &Request{User: user, Msg: m, Subject: api.Subject{Store: "orders", Class: api.ClassWrite, Verb: "appends"}}
}

// A refused append does not affect the others. It stays refused when the request is forwarded, although the
// receiving node does not know the user.
func TestAppendsAreReadOneByOne(t *testing.T) {
	rows := []struct {
		append   string
		refused  *api.Error
		metadata string // metadata of the append's first event
	}{
		{`{"stream":"a","events":[{"type":"T"}],"expected_version":3}`, nil,
			`{"quorate-user":"alice","correlation-id":"all"}`},
		{`{"stream":"a","evnts":[]}`, api.ErrBadRequest, ""},
		{`{"stream":"a","events":[]}`, api.ErrBadRequest, ""},
		{`7`, api.ErrBadRequest, ""},
		{`{"events":[{"type":"T","stream":"a"}],"expected_version":3}`, api.ErrBadRequest, ""},
		{`{"events":[{"type":"T"}]}`, api.ErrBadName, ""},
		{`{"stream":"a..b","events":[{"type":"T"}]}`, api.ErrBadName, ""},
		{`{"stream":"a","events":[{"type":"T","metadata":{"quorate-user":"bob"}}]}`, api.ErrForbidden, ""},
		{`{"refused":{"code":400}}`, api.ErrBadRequest, ""}, // only nodes send this form
		{`{"stream":"a","trace":{"correlation-id":"own"},"events":[{"type":"T","metadata":{"a":1}}]}`, nil,
			`{"quorate-user":"alice","a":1,"correlation-id":"own"}`},
		{`{"stream":"a","trace":{},"events":[{"type":"T"}]}`, nil, `{"quorate-user":"alice"}`},
		{`{"events":[{"type":"T","stream":"a"},{"type":"T","stream":"b"}],"conditions":[{"stream":"c","version":4}]}`,
			nil, `{"quorate-user":"alice","correlation-id":"all"}`},
	}
	var appends []string
	for _, row := range rows {
		appends = append(appends, row.append)
	}
	r := severalAppends("alice", nats.Header{"Correlation-Id": {"all"}}, appends...)
	here, err := r.Appends()
	if err != nil {
		t.Fatal(err)
	}
	raw, perr := here.Payload()
	if perr != nil {
		t.Fatal(perr)
	}
	passed := &Request{Msg: &nats.Msg{Data: raw}, Subject: r.Subject, Forwarded: true}
	there, err := passed.Appends()
	if err != nil {
		t.Fatal(err)
	}
	for i, row := range rows {
		for where, w := range map[string]*Appends{"here": here, "there": there} {
			if row.refused != nil {
				if !errors.Is(w.refused[i], row.refused) || w.appends[i] != nil {
					t.Errorf("%s, %s: %v, want %s", row.append, where, w.refused[i], row.refused.Name)
				}
				continue
			}
			if w.refused[i] != nil {
				t.Errorf("%s, %s: %v", row.append, where, w.refused[i])
			} else if got := string(w.appends[i].Events[0].Metadata); got != row.metadata {
				t.Errorf("%s, %s: metadata are %s, want %s", row.append, where, got, row.metadata)
			}
		}
		if a, b := here.appends[i], there.appends[i]; a != nil && b != nil {
			a.Came, b.Came = 0, 0
			if !reflect.DeepEqual(a, b) {
				t.Errorf("%s: %+v became %+v on the way", row.append, a, b)
			}
		}
	}
}

// Errors that concern the whole request refuse it before anything is written.
func TestAppendsThatAreTooMany(t *testing.T) {
	one := `{"stream":"a","events":[{"type":"T"}]}`
	many := make([]string, api.MaxAppends+1)
	for i := range many {
		many[i] = one
	}
	streams := make([]string, 8000)
	for i := range streams {
		streams[i] = fmt.Sprintf(`{"type":"T","stream":"%0400d"}`, i)
	}
	wide := `{"events":[` + strings.Join(streams, ",") + `]}`
	for name, row := range map[string]struct {
		r    *Request
		want *api.Error
	}{
		"as many as may be":           {severalAppends("", nil, many[1:]...), nil},
		"one more":                    {severalAppends("", nil, many...), api.ErrTooLarge},
		"none":                        {severalAppends("", nil), nil},
		"an answer of most a message": {severalAppends("", nil, wide), api.ErrTooLarge},
		"no list":                     {severalAppends("", nil, `]`), api.ErrBadRequest},
		"a version for all": {severalAppends("", nats.Header{"Expected-Version": {"3"}}, one),
			api.ErrBadRequest},
		"an id for all": {severalAppends("", nats.Header{"Nats-Msg-Id": {"x"}}, one), api.ErrBadRequest},
		"a CloudEvent":  {severalAppends("", nats.Header{"ce-type": {"x"}}, one), api.ErrBadRequest},
		"another store": {severalAppends("", nats.Header{"Nats-Expected-Stream": {"tea"}}, one),
			api.ErrBadRequest},
	} {
		_, err := row.r.Appends()
		if row.want == nil && err != nil || row.want != nil && !errors.Is(err, row.want) {
			t.Errorf("%s: %v, want %v", name, err, row.want)
		}
	}
	r := severalAppends("", nil, one)
	r.Subject.Name = "a"
	if _, err := r.Appends(); !errors.Is(err, api.ErrBadSubject) {
		t.Errorf("with a stream in the subject: %v", err)
	}
}

// answerSize is an upper bound on the size of the results, whatever the names and the errors are.
func TestAnswerSize(t *testing.T) {
	name := strings.Repeat(`"`, api.MaxStreamName) // the longest possible name in JSON
	last := ^uint64(0)
	version := int64(-1 << 63)
	sent, err := severalAppends("", nil,
		`{"stream":"`+strings.Repeat("a", api.MaxStreamName)+`","events":[{"type":"T"}]}`,
		`{"events":[{"type":"T","stream":"`+strings.Repeat("a", api.MaxStreamName)+`"}]}`,
		`{"stream":"a","events":[{"type":"T"}],"expected_version":1,"conditions":[{"stream":"`+
			strings.Repeat("a", api.MaxStreamName)+`","version":1}]}`).Appends()
	if err != nil {
		t.Fatal(err)
	}
	common := api.Reply{Type: api.TypeAppend}
	store := strings.Repeat("s", api.MaxStoreName)
	failure := api.ErrCondition.With("%s", strings.Repeat(`"`, 3*resultText))
	failure.Failed = []api.FailedCondition{{
		Index: 100, Stream: name, ExpectedVersion: &version, ActualVersion: &version,
	}}
	failure.Leader, failure.ActualVersion, failure.RetryAfterMS = store, &version, 1<<62
	all := []outcome{
		{reply: &api.AppendResponse{
			Reply: common, Store: store, Stream: name, FirstVersion: last,
			Version: last, FirstPosition: last, Position: last,
		}},
		{reply: &api.AppendSeveralResponse{
			Reply:         common,
			Store:         store,
			FirstPosition: last,
			Position:      last,
			Results: []api.StreamResult{{
				Stream: name, FirstVersion: last, Version: last, FirstPosition: last, Position: last,
			}},
		}},
		{err: failure},
	}
	v, refused := sent.together(all)
	if refused != nil {
		t.Fatal(refused)
	}
	for i, raw := range v.(*Results).Raw {
		if most := answerSize(sent.appends[i]); len(raw) > most {
			t.Errorf("result %d has %d bytes, more than %d: %s", i, len(raw), most, raw)
		}
		if !json.Valid(raw) {
			t.Errorf("result %d is not JSON: %s", i, raw)
		}
	}
}

// When the leadership moves, the whole request is tried again.
func TestAppendsThatAreTriedAgain(t *testing.T) {
	w := &Appends{}
	for _, row := range []struct {
		all  []outcome
		want *api.Error
	}{
		{[]outcome{{reply: 1}, {err: api.ErrNotLeader}}, api.ErrOutcomeUnknown}, // some appends were written
		{[]outcome{{err: api.ErrWrongVersion}, {err: api.ErrNoLeader}}, api.ErrNoLeader},
		{[]outcome{{err: api.ErrNoLeader}, {err: api.ErrOutcomeUnknown}}, api.ErrOutcomeUnknown},
	} {
		if _, err := w.together(row.all); !errors.Is(err, row.want) {
			t.Errorf("%v: tried again for %v, want %s", row.all, err, row.want.Name)
		}
	}
}

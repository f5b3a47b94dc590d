package api

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

// Requests of several appends, each single append, and their replies are decoded as encoding/json decodes them.
func FuzzDecodeAppends(f *testing.F) {
	for _, s := range appendSeeds {
		f.Add([]byte(s))
		f.Add([]byte(`{"appends":[` + s + `,` + s + `]}`))
		f.Add([]byte(`{"stream":"a","trace":{"traceparent":"x","correlation-id":"y"},` + strings.TrimPrefix(s, "{")))
	}
	for _, s := range []string{
		`{"appends":[]}`, `{"appends":null}`, `{"appends":[null, 7 ,{}]}`, `{"appends":[],"appends":[1]}`,
		`{"Appends":[1]}`, `{"appends":[1],"x":2}`, `{"trace":{}}`, `{"trace":null}`,
		`{"trace":{"tracestate":1}}`, `{"trace":{"x":""}}`, `{"trace":{},"trace":{"causation-id":"a"}}`,
		`{"type":"t","results":[{"type":"a"},{"type":"b","error":{"code":400}}]}`,
		`{"type":"t","error":{"code":503}}`,
		`{"type":"t","results":[],"more":1}`, `{"type":"t","position":7,"version":3,"duplicate":true}`,
		`{"version":-1}`, `{"duplicate":tru}`, `{"version":1e3}`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		for _, into := range []func() any{
			func() any { return new(AppendsRequest) }, func() any { return new(OneAppend) },
		} {
			want, got := into(), into()
			wantErr, gotErr := unmarshalAny(payload, want), Unmarshal(payload, got)
			if !reflect.DeepEqual(got, want) && gotErr == nil || !reflect.DeepEqual(gotErr, wantErr) {
				t.Fatalf("%q\ngot  %+v, %v\nwant %+v, %v", payload, got, gotErr, want, wantErr)
			}
		}
		for _, into := range []func() any{
			func() any { return new(AppendsResponse) }, func() any { return new(AppendResponse) },
		} {
			want, got := into(), into()
			wantErr, gotErr := json.Unmarshal(payload, want), UnmarshalReply(payload, got)
			if !reflect.DeepEqual(got, want) && gotErr == nil || (gotErr == nil) != (wantErr == nil) {
				t.Fatalf("%q\ngot  %+v, %v\nwant %+v, %v", payload, got, gotErr, want, wantErr)
			}
		}
	})
}

// An append that is encoded alone stays the same when it is put into a request of several appends.
func TestAmong(t *testing.T) {
	alone := AppendRequest{
		Events:     []NewEvent{{Type: "T", Data: json.RawMessage(`{"a":1}`)}},
		Conditions: []Condition{{Stream: "b", Version: new(int64)}},
	}
	raw, err := Marshal(alone)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []OneAppend{
		{AppendRequest: alone}, {Stream: `a"ö`, AppendRequest: alone},
		{Stream: "a", Trace: &Trace{Parent: "p", Causation: "<c>"}, AppendRequest: alone},
	} {
		var got OneAppend
		if err := Unmarshal(Among(raw, want.Stream, want.Trace), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v became %+v, %v", want, got, err)
		}
	}
}

// Values that contain already encoded parts are written as encoding/json writes them.
func TestEncodeAppends(t *testing.T) {
	parts := []json.RawMessage{json.RawMessage(`{"a":1}`), json.RawMessage(`{}`)}
	for _, v := range []any{
		&AppendsRequest{Appends: parts}, &AppendsRequest{Appends: []json.RawMessage{}},
		&AppendsResponse{Type: TypeAppends, Results: parts},
		&AppendsResponse{Type: TypeAppends, Error: ErrTimeout, Results: parts},
	} {
		want, err := marshalAny(v)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Marshal(v); err != nil || !bytes.Equal(got, want) {
			t.Errorf("got  %s, %v\nwant %s", got, err, want)
		}
	}
}

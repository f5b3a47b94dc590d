package api

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
	"time"
)

func FuzzEncodeAppendResponse(f *testing.F) {
	f.Add("orders", "order-42", uint64(0), uint64(3), true)
	f.Add("", "ö\"\\\n\u2028<&>\x7f\xff", uint64(1<<63), uint64(0), false)
	f.Fuzz(func(t *testing.T, store, stream string, a, b uint64, dup bool) {
		r := &AppendResponse{
			Type: TypeAppend, Store: store, Stream: stream, FirstVersion: a, Version: b,
			FirstPosition: a ^ b, Position: a + b, Duplicate: dup,
		}
		want, err := marshalAny(r)
		if err != nil {
			t.Fatal(err)
		}
		if got, ok := r.encode(); !ok || !bytes.Equal(got, want) {
			t.Fatalf("got  %s, %v\nwant %s", got, ok, want)
		}
		var back, same AppendResponse
		if err := UnmarshalReply(want, &back); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(want, &same); err != nil || back != same {
			t.Fatalf("%s\nis read as %+v\nwant       %+v, %v", want, back, same, err)
		}
	})
}

// Encoding errors are the ones that encoding/json returns.
func TestEncodeLeavesErrors(t *testing.T) {
	r := &AppendResponse{Type: TypeAppend, Error: ErrTimeout.With("x")}
	want, wantErr := marshalAny(r)
	got, err := Marshal(r)
	if !bytes.Equal(got, want) || err != nil || wantErr != nil {
		t.Errorf("got  %s, %v\nwant %s, %v", got, err, want, wantErr)
	}
}

func fullAppend(text string, data []byte, n int64) AppendRequest {
	at := time.Unix(n, 120).In(time.FixedZone("", 3600))
	return AppendRequest{
		Events: []NewEvent{
			{
				ID: text, Stream: text, Type: text, Data: data, DataBase64: data,
				Metadata: data, Tags: []string{text, "b"}, Time: &at,
			}, {},
		},
		ExpectedVersion: &n, Conditions: []Condition{{Stream: text, Version: &n}},
	}
}

func FuzzEncodeAppendRequest(f *testing.F) {
	for _, data := range []string{
		"", `{"a":"<b> \u00e4"}`, "\"\u2028\xff\"", `{"a": 1}`, " 1", "1 ", `1,"id":"x"`, "{",
	} {
		f.Add("order-42", []byte(data), int64(-2))
	}
	f.Add("ö\"\\\n\u2028<&>\x7f\xff", []byte("null"), int64(7))
	f.Add("", []byte("1"), int64(1<<50))
	f.Fuzz(func(t *testing.T, text string, data []byte, n int64) {
		for _, r := range []AppendRequest{
			fullAppend(text, data, n), {Events: []NewEvent{{Data: data}}}, {Events: []NewEvent{{Metadata: data}}}, {},
		} {
			want, wantErr := marshalAny(r)
			if got, err := Marshal(r); !bytes.Equal(got, want) || (err == nil) != (wantErr == nil) {
				t.Fatalf("got  %s, %v\nwant %s, %v", got, err, want, wantErr)
			}
		}
	})
}

func TestEncodeKnowsAllFieldsOfAnAppend(t *testing.T) {
	r := fullAppend("a", []byte("{}"), 1)
	if _, ok := r.encode(); !ok {
		t.Error("it is left to encoding/json")
	}
	for _, v := range []any{r, r.Events[0]} {
		for field, value := range reflect.ValueOf(v).Fields() {
			if value.IsZero() {
				t.Errorf("add %T.%s to fullAppend and to encode", v, field.Name)
			}
		}
	}
}

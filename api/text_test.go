package api

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
)

func TestStringsThatAreNotUnicodeAreRefused(t *testing.T) {
	broken := []string{
		"b\xe4r", "\xed\xa0\x80", "a\xc3", `\ud83d`, `\uDE00`, `\ude00\ud83d`, `\ud83d\u00e4`, `\\\ud83dx`,
	}
	for _, row := range []struct {
		into           func() any
		payload, field string
	}{
		{newOf[AppendRequest], `{"events":[{"type":"T"},{"id":"TEXT","type":"T"}]}`, "events[1].id"},
		{newOf[AppendRequest], `{"events":[{"data":"\ud800","TYPE":"TEXT"}]}`, "events[0].type"},
		{newOf[AppendRequest], `{"events":[{"time":"2015-01-02t03:04:05z","stream":"TEXT"}]}`, "events[0].stream"},
		{newOf[AppendRequest], `{"events":[{"tags":["a","TEXT"]}]}`, "events[0].tags[1]"},
		{
			newOf[AppendRequest], `{"conditions":[{"query":{"items":[{"tags":["TEXT"]}]}}]}`,
			"conditions[0].query.items[0].tags[0]",
		},
		{newOf[OneAppend], `{"stream":"TEXT","events":[{"type":"T"}]}`, "stream"},
		{newOf[OneAppend], `{"events":[{"type":"TEXT"}]}`, "events[0].type"},
		{newOf[ConfigPutRequest], `{"options":{"description":"TEXT"}}`, "options.description"},
		{newOf[map[string]string], `{"a":"TEXT"}`, "a"},
		{newOf[map[string]int], `{"TEXT":1}`, "?"},
	} {
		for _, text := range broken {
			payload := strings.Replace(row.payload, "TEXT", text, 1)
			err := Unmarshal([]byte(payload), row.into())
			if err == nil || !errors.Is(err, ErrBadRequest) || !strings.Contains(err.Description, `"`+row.field+`"`) {
				t.Errorf("%q: got %v, want a bad request that names %s", payload, err, row.field)
			}
		}
	}
}

func newOf[T any]() any { return new(T) }

func TestStringsThatLoseNothingAreAccepted(t *testing.T) {
	for _, row := range []struct {
		into    func() any
		payload string
	}{
		{newOf[AppendRequest], `{"events":[{"id":"\ud83d\uDE00 \ud7ff \\ud83d","type":"\ufffd ` + "\ufffd" + `"}]}`},
		{newOf[AppendRequest], `{"events":[{"id":"\ufffd","data":{"\ud800":"\udc00"},"metadata":{"a":"\ud800"}}]}`},
		{newOf[AppendsRequest], `{"Appends":[{"stream":"` + "\xe4" + `"},{"stream":"a"}]}`}, // each is checked alone
		{newOf[SubscriptionNackRequest], `{"positions":[1],"reason":"cut \ud83d"}`},
	} {
		got, want := row.into(), row.into()
		if err := json.Unmarshal([]byte(row.payload), want); err != nil {
			t.Fatal(err)
		}
		if err := Unmarshal([]byte(row.payload), got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, %v; want %+v", row.payload, got, err, want)
		}
	}
}

// A string is refused exactly if encoding/json would put a U+FFFD into it that was not sent.
func FuzzBrokenStrings(f *testing.F) {
	for _, seed := range []string{"a", "\xff", `\ud83d\ude00`, `\ud83d\ud83d\ude00`, `\\ud83d`, `\"\udc00`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var decoded string
		literal := `"` + text + `"`
		if json.Unmarshal([]byte(literal), &decoded) != nil ||
			strings.Contains(text, "\ufffd") || strings.Contains(strings.ToLower(text), "fffd") {
			return
		}
		err := Unmarshal([]byte(`{"id":`+literal+`}`), new(NewEvent))
		if changed := strings.Contains(decoded, "\ufffd"); changed != (err != nil) {
			t.Errorf("%q decodes to %q, and the error is %v", text, decoded, err)
		}
	})
}

func TestOnlyASourceInMetadataMustBeUnicode(t *testing.T) {
	for metadata, refused := range map[string]bool{
		`{"ce-source":"x\ud83d"}`:                       true,
		`{ "a":1, "ce-source" : "\uDE00x" }`:            true,
		`{"ce-source":"x","ce\u002dsource":"\ud83d"}`:   true,
		`{"ce-source":"\ud83d","ce-source":"x"}`:        false,
		`{"ce-source":"\ud83d\ude00 \ufffd \\ud83d"}`:   false,
		`{"ce-source":"x","a":"\ud83d","\ud83d":1}`:     false,
		`{"a":{"ce-source":"\ud83d"}}`:                  false,
		`{"ce-source":["\ud83d"],"CE-SOURCE":"\ud83d"}`: false,
	} {
		e := NewEvent{ID: "1", Type: "T", Metadata: json.RawMessage(metadata)}
		if err := e.Check(0); (err != nil) != refused || refused && !errors.Is(err, ErrBadRequest) {
			t.Errorf("%s: %v", metadata, err)
		}
		if err := e.CheckKept(0); err != nil {
			t.Errorf("%s cannot be restored: %v", metadata, err)
		}
	}
}

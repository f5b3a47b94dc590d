package api

import (
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

// asUTF16 encodes text as Windows PowerShell saves it.
func asUTF16(order binary.AppendByteOrder, text string) string {
	raw := order.AppendUint16(nil, 0xfeff)
	for _, unit := range utf16.Encode([]rune(text)) {
		raw = order.AppendUint16(raw, unit)
	}
	return string(raw)
}

func TestReadJSON(t *testing.T) {
	for _, row := range []struct {
		name, raw string
		value     string
		flaw      string // part of the message; empty if raw is JSON
		meant     bool
	}{
		{"an object", `{"total":12}`, `{"total":12}`, "", true},
		{"white space around", " \r\n{\"total\": 12}\r\n", `{"total": 12}`, "", true},
		{"a byte-order mark", "\xef\xbb\xbf{\"total\":12}\r\n", `{"total":12}`, "", true},
		{"UTF-16, little-endian", asUTF16(binary.LittleEndian, "{\"a\":\"ä😀\"}\r\n"), `{"a":"ä😀"}`, "", true},
		{"UTF-16, big-endian", asUTF16(binary.BigEndian, "[1]"), `[1]`, "", true},
		{"a number", "12\n", "12", "", false},

		{"PowerShell took the quotes", `{total:12}`, "",
			`it breaks at character 2, at "total:12}": names and strings belong in double quotes; on a command line, the shell may have removed them`, true},
		{"and those of a value", `{"city":Bern}`, "", `character 9, at "Bern}": names and strings`, true},
		{"a comma too many", `{"total":12,}`, "", "a comma before }; remove it", true},
		{"a comma too many in an array", "[1,\n2,\n]", "",
			`line 3, character 1, at "]": there is a comma before ]`, true},
		{"a missing value", `{"total":}`, "", "a value is missing", true},
		{"an unset variable", `{"total": ,"a":1}`, "", "a value is missing", true},
		{"single quotes", `{'total':12}`, "", "not in single ones", true},
		{"typographic quotes", `{“total”:12}`, "", "not in typographic ones", true},
		{"cut off", `{"total":`, "", "it ends too early", false},
		{"a missing comma", `{"a":1 "b":2}`, "", "a comma or a closing bracket is missing", true},
		{"Python", `{"vip":True}`, "", "True is not JSON", true},
		{"not a number", `{"n":NaN}`, "", "NaN is not JSON", true},
		{"a Windows path", `{"file":"C:\data"}`, "", `written \\`, true},
		{"a line break in a text", "{\"a\":\"x\ny\"}", "", `which is written \n`, true},
		{"colours of a terminal", "{\"a\":\"\x1b[31m\"}", "", `written \u001b`, true},
		{"a comment", "{\n // total\n \"a\":1}", "", "no comments", true},
		{"two values", `{"a":1}{"b":2}`, "", "more after", true},
		{"as psql's COPY writes it", `{"a":"x \\"y\\""}`, "", "one backslash too many", true},
		{"as a shell quotes it", `{\"a\":1}`, "", "one backslash too many", true},
		{"Latin-1", "{\"name\":\"J\xfcrg\"}", "", `at "\xfcrg\"}": byte 0xfc is not UTF-8`, true},
		{"Latin-1, and broken", "{name:\"J\xfcrg\"}", "", "double quotes", true},
		{"UTF-16 that is broken", asUTF16(binary.LittleEndian, `{a:1}`), "", `character 2, at "a:1}"`, true},
		{"UTF-16 with half a character", asUTF16(binary.LittleEndian, `{"a":"`) + "\x00\xd8\"\x00}\x00",
			"", "marked as UTF-16", false},

		{"a line of a log", "[12:01] started\n", "", "breaks", false},
		{"one with more brackets", "[12:01] started [worker 3]", "", "breaks", false},
		{"one that looks like a value and more", "[1] see [2]", "", "more after", false},
		{"a template", "{{.Name}} left", "", "breaks", false},
		{"a bracket in a text", `{"a":"}",b:1}`, "", "double quotes", true},
		{"a smiley", "[", "", "too early", false},
		{"text", "no JSON\n", "", "double quotes", false},
		{"nothing", "", "", "it is empty", false},
		{"only a mark", "\xef\xbb\xbf", "", "it is empty", false},
		{"BSON of 91 bytes", "[\x00\x00\x00\x10a\x00" + strings.Repeat("x", 83) + "\x00", "", "breaks", false},
		{"random bytes", "{\x9c\x01\xf0\x88\x13", "", "breaks", false},
	} {
		t.Run(row.name, func(t *testing.T) {
			value, flaw := ReadJSON([]byte(row.raw))
			if string(value) != row.value || (flaw == "") != (row.flaw == "") || !strings.Contains(flaw, row.flaw) {
				t.Errorf("got %q, %q; want %q, %q", value, flaw, row.value, row.flaw)
			}
			if meant := MeantAsJSON([]byte(row.raw)); meant != row.meant {
				t.Errorf("meant as JSON: %v", meant)
			}
		})
	}
}

// Any input yields either JSON in UTF-8 or an error message, which is itself valid text.
func FuzzReadJSON(f *testing.F) {
	for _, s := range append(appendSeeds, "\xff\xfe{\x00}\x00", "\xfe\xff\x00", "\xef\xbb\xbf[1]",
		"{\"\xff", "{“a”}", "{\n\n a") {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		value, flaw := ReadJSON(raw)
		MeantAsJSON(raw)
		if (flaw == "") != (ValidJSON(value) && utf8.Valid(value)) || !utf8.ValidString(flaw) {
			t.Fatalf("%q: %q, %q", raw, value, flaw)
		}
	})
}

// Errors name fields as they appear in the request, with the index of each array element.
func TestFieldNames(t *testing.T) {
	type line struct { // as the command line reads them
		Position uint64 `json:"position"`
		NewEvent
	}
	for _, row := range []struct {
		payload string
		into    any
		want    string
	}{
		{`{"stream":"o","type":"T","id":17}`, &line{}, `field "id" cannot be a JSON number; it needs a text`},
		{`{"events":[{"type":"T","data":{"id":1}},{"type":"T","tags":["a",7]}]}`,
			&AppendRequest{}, `field "events[1].tags[1]" cannot`},
		{`{"conditions":[{"query":{"items":[{"types":[{}]}]}}]}`, &AppendRequest{},
			`field "conditions[0].query.items[0].types[0]" cannot be a JSON object; it needs a text`},
		{`{"options":{"limits":{"max_bytes":"1GB"}}}`, &ConfigPutRequest{}, `field "options.limits.max_bytes" cannot`},
		{` {"min_position" : -1 }`, &StreamsRequest{}, `field "min_position" cannot`},
		{`{"query":{"items":{}}}`, &SubscriptionConfig{},
			`field "query.items" cannot be a JSON object; it needs an array`},
	} {
		if err := Unmarshal([]byte(row.payload), row.into); err == nil || !strings.Contains(err.Description, row.want) {
			t.Errorf("%s: %v, want %s", row.payload, err, row.want)
		}
	}
}

func TestAFlawIsFoundAtEitherEnd(t *testing.T) {
	for text, place := range map[string]string{"x": "character 1,", "'a'": "character 1,", "[1]x": "character 4,"} {
		if _, flaw := ReadJSON([]byte(text)); !strings.Contains(flaw, place) {
			t.Errorf("%s: %q, want %s", text, flaw, place)
		}
	}
}

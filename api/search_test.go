package api

import (
	"encoding/json"
	"testing"
)

func TestContaining(t *testing.T) {
	for _, row := range []struct {
		data, text string
		found      bool
	}{
		{`"M\u00fcnchen"`, "München", true},
		{`"M\u00DCNCHEN"`, "münchen", true},
		{`"\u6771\u4eac"`, "東京", true},
		{`"a \ud83d\ude00 b"`, "a 😀 b", true},
		{`"\ud83d\u00fc"`, "ü", true},
		{`"https:\/\/example.com\/a"`, "https://example.com/a", true},
		{`"R\u0026D \u003c3"`, "r&d <3", true},
		{`"say \"hi\"\n"`, "say \"hi\"\n", true},
		{`"C:\\new"`, `c:\new`, true},
		{`"C:\\new"`, "\new", false},
		{`"\\u00fc"`, "ü", false},
		{`{"name":"M\u00fcnchen"}`, `"name":"M\u00fc`, true}, // matched in its stored form
		{`{"name":"M\u00fcnchen"}`, `"name":"Mü`, true},
		{`"Örebro"`, "örebro", true},
		{`"Örebro"`, "orebro", false},
		{`"МОСКВА"`, "москва", true},
		{`"οδός"`, "ΟΔΌΣ", true},
		{`"Straße"`, "STRASSE", true},
		{`"İzmir"`, "izmir", true},
		{"\xff\xfeAB\\", "\xfeab\\", true},
		{"\xff", "\xfe", false},
		{`\u12 \uzzzz \x`, `\u12 \uzzzz \x`, true},
	} {
		raw := json.RawMessage(row.data)
		for where, e := range map[string]Event{
			"data": {Data: raw}, "bytes": {DataBase64: raw}, "metadata": {Metadata: raw},
		} {
			if got := Containing([]string{row.text})(&e); got != row.found {
				t.Errorf("%q in the %s %s: found is %v", row.text, where, row.data, got)
			}
		}
	}
	e := &Event{Stream: "Åre-1", Type: "Geändert", Tags: []string{"город:Москва"}}
	if !Containing([]string{"åre", "GEÄNDERT", "ГОРОД:москва"})(e) || Containing([]string{"åre", "oslo"})(e) {
		t.Error("names are not searched for all texts, whatever their case")
	}
}

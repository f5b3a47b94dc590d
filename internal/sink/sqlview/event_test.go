package sqlview

import (
	"bytes"
	"encoding/json"
	"testing"
)

func TestJSONForPostgreSQL(t *testing.T) {
	for text, want := range map[string]string{
		`{"a\u0000":"\u0000\u0000"}`:     `{"a\ufffd":"\ufffd\ufffd"}`,
		`["\uD83D\ud83d\ude00\uDE00"]`:   `["\ufffd\ud83d\ude00\ufffd"]`,
		`[1e131072,-0.1e-16383,"\""]`:    `["1e131072","-0.1e-16383","\""]`,
		`["\\u0000","1e999999",1E+9,-0]`: "",
		`"\ud83d\ude00\u0001\ufffd"`:     "",
	} {
		if got, changed := appendJSONB([]byte("x"), []byte(text)); changed != (want != "") ||
			changed && string(got) != "x"+want || !changed && string(got) != "x"+text {
			t.Errorf("%s: got %s, %t", text, got, changed)
		}
	}
}

func FuzzAppendJSONB(f *testing.F) {
	f.Add([]byte(`{"\ud83d\u0000\\":[1e999999,"\"",-2.5]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		got, changed := appendJSONB(nil, text)
		if _, again := appendJSONB(nil, got); json.Valid(text) &&
			(again || !json.Valid(got) || changed == bytes.Equal(got, text)) {
			t.Errorf("%s becomes %s", text, got)
		}
	})
}

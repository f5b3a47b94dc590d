package shell

import (
	"bytes"
	"compress/gzip"
	"io"
	"strings"
	"testing"
)

func packed(text string, times int) io.Reader {
	for range times {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		io.WriteString(w, text)
		w.Close()
		text = b.String()
	}
	return strings.NewReader(text)
}

func TestUnpackingIsBounded(t *testing.T) {
	const limit = 1 << 20
	for _, row := range []struct {
		name, text string
		times      int
		ok         bool
	}{
		{"a record", "\r\n{}", maxPacked, true},
		{"too many layers", "{}", maxPacked + 1, false},
		{"an array", "[{}]", 1, false},
		{"too long", "{" + strings.Repeat(" ", limit), 1, false},
	} {
		var got []byte
		text, err := OpenRecord(packed(row.text, row.times), limit)
		if err == nil {
			got, err = io.ReadAll(text)
		}
		if (err == nil) != row.ok || row.ok && string(got) != row.text || len(got) > limit {
			t.Errorf("%s: %d bytes, %v", row.name, len(got), err)
		}
	}
}

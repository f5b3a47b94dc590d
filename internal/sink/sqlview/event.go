package sqlview

import (
	"bytes"
	"encoding/base64"
	"strconv"
	"strings"
	"time"
	"unicode/utf16"

	"github.com/quorate/quorate/api"
)

// appendEvent appends the fields that quorate.event reads, separated by the byte 0x01. Neither names nor JSON
// can contain that byte, and no tag contains a comma. It reports whether a value had to be changed to fit
// jsonb. If the data was changed, the column "bytes" holds the original.
func appendEvent(b []byte, store string, e *api.Event) (_ []byte, changed bool) {
	for _, field := range []string{
		store, strconv.FormatUint(e.Position, 10), e.Stream, strconv.FormatUint(e.Version, 10), e.ID, e.Type,
		e.Time.Format(time.RFC3339Nano), e.Accepted().Format(time.RFC3339Nano), strings.Join(e.Tags, ","),
	} {
		b = append(append(b, field...), 1)
	}
	b, metadataChanged := appendJSONB(b, e.Metadata)
	b, changed = appendJSONB(append(b, 1), e.Data)
	raw := e.DataBase64
	if changed {
		raw = e.Data
	}
	return base64.StdEncoding.AppendEncode(append(b, 1), raw), changed || metadataChanged
}

// appendJSONB appends valid JSON in a form that jsonb takes: \u0000 and half of a surrogate pair
// become U+FFFD, and a number beyond the range of numeric becomes a string.
func appendJSONB(b, text []byte) (_ []byte, changed bool) {
	copied := 0
	replace := func(from, to int, with string) {
		b, copied = append(append(b, text[copied:from]...), with...), to
	}
	for i, inString := 0, false; i < len(text); {
		end := i + 1
		switch c := text[i]; {
		case c == '"':
			inString = !inString
		case c == '\\':
			switch r := escaped(text[i:]); {
			case r < 0:
				end++
			case utf16.DecodeRune(r, escaped(text[i+6:])) != '\ufffd':
				end = i + 12
			default:
				end = i + 6
				if r == 0 || utf16.IsSurrogate(r) {
					replace(i, end, `\ufffd`)
				}
			}
		case !inString && (c == '-' || '0' <= c && c <= '9'):
			for end < len(text) && strings.IndexByte("0123456789.eE+-", text[end]) >= 0 {
				end++
			}
			if !fitsNumeric(text[i:end]) {
				replace(i, end, `"`+string(text[i:end])+`"`)
			}
		}
		i = end
	}
	return append(b, text[copied:]...), copied > 0
}

// escaped returns the value of the \uXXXX with which the text begins, or -1.
func escaped(text []byte) rune {
	if len(text) >= 6 && text[0] == '\\' && text[1] == 'u' {
		if r, err := strconv.ParseUint(string(text[2:6]), 16, 16); err == nil {
			return rune(r)
		}
	}
	return -1
}

// These are the maximum digits of PostgreSQL's numeric, before and after the decimal point.
const wholeDigits, fractionDigits = 131072, 16383

func fitsNumeric(number []byte) bool {
	exponent := int64(0)
	if e := bytes.IndexAny(number, "eE"); e >= 0 {
		exponent, _ = strconv.ParseInt(string(number[e+1:]), 10, 32) // yields the nearest value if out of range
		number = number[:e]
	}
	whole, fraction, _ := bytes.Cut(bytes.TrimPrefix(number, []byte("-")), []byte("."))
	return int64(len(whole))+exponent <= wholeDigits && int64(len(fraction))-exponent <= fractionDigits
}

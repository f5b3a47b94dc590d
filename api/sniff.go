package api

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// ReadJSON returns the JSON value in raw as UTF-8. It undoes what editors and shells add: surrounding white
// space, a byte-order mark, and UTF-16 encoding. If raw is not JSON, flaw describes where the error is and
// how to fix it.
func ReadJSON(raw []byte) (value json.RawMessage, flaw string) {
	if utf8.Valid(raw) && ValidJSON(raw) {
		return bytes.Trim(raw, " \t\r\n"), ""
	}
	text, ok := plainText(raw)
	if !ok {
		return nil, "it is marked as UTF-16 and is not that; save it as UTF-8"
	}
	flaw = flawOf(text)
	if flaw != "" {
		return nil, flaw
	}
	return bytes.Trim(text, " \t\r\n"), ""
}

// MeantAsJSON reports whether the sender of raw evidently meant it as JSON, valid or not: raw is enclosed in
// the brackets of a JSON object or array, or is several JSON values. A log line that begins with [12:01]
// counts as text. Binary data that has such brackets by chance is recognized by being invalid UTF-8 and
// containing control characters.
func MeantAsJSON(raw []byte) bool {
	text, ok := plainText(raw)
	text = bytes.Trim(text, " \t\r\n")
	// In ASCII, ] and } come two places after [ and {.
	if !ok || len(text) < 2 || text[0] != '{' && text[0] != '[' || text[len(text)-1] != text[0]+2 {
		return false
	}
	if !utf8.Valid(text) &&
		slices.ContainsFunc(text, func(c byte) bool { return c < ' ' && c != '\t' && c != '\n' && c != '\r' }) {
		return false
	}
	return closesAtEnd(text, true) || closesAtEnd(text, false) || severalValues(text)
}

// closesAtEnd reports whether the bracket with which text begins is closed by its last byte. If quoted is
// true, brackets in strings do not count. The caller tries both, since the quotation marks may be broken.
func closesAtEnd(text []byte, quoted bool) bool {
	depth, in := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"' && quoted:
			in = !in
		case c == '\\' && in:
			i++
		case in:
		case c == text[0]:
			depth++
		case c == text[0]+2:
			depth--
			if depth == 0 {
				return i == len(text)-1
			}
		}
	}
	return false
}

func severalValues(text []byte) bool {
	for dec := json.NewDecoder(bytes.NewReader(text)); ; {
		if err := dec.Decode(new(json.RawMessage)); err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}

// plainText returns raw without a byte-order mark, converted to UTF-8 if the mark indicates UTF-16. It
// reports false if raw has such a mark but is not valid UTF-16.
func plainText(raw []byte) (text []byte, ok bool) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(raw, []byte("\xef\xbb\xbf")):
		return raw[3:], true
	case bytes.HasPrefix(raw, []byte("\xff\xfe")):
		order = binary.LittleEndian
	case bytes.HasPrefix(raw, []byte("\xfe\xff")):
		order = binary.BigEndian
	default:
		return raw, true
	}
	if len(raw)%2 != 0 {
		return nil, false
	}
	units := make([]uint16, len(raw)/2-1)
	for i := range units {
		units[i] = order.Uint16(raw[2*i+2:])
	}
	runes := utf16.Decode(units)
	return []byte(string(runes)), slices.Equal(utf16.Encode(runes), units) // false if there is an unpaired surrogate
}

// flawOf describes why text is not one JSON value. It returns "" if text is valid.
func flawOf(text []byte) string {
	err := jsonv2.Unmarshal(text, new(jsontext.Value),
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if broken, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		if len(bytes.TrimSpace(text)) == 0 {
			return "it is empty"
		}
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return "it ends too early: a closing bracket or quotation mark is missing, or the rest was cut off"
		}
		at := min(int(broken.ByteOffset), len(text)-1)
		return placeOf(text, at) + ": " + remedy(text, at, broken.Err.Error())
	}
	for i := 0; i < len(text); {
		r, n := utf8.DecodeRune(text[i:])
		if r == utf8.RuneError && n == 1 {
			return fmt.Sprintf("%s: byte %#x is not UTF-8; save the text as UTF-8", placeOf(text, i), text[i])
		}
		i += n
	}
	return ""
}

// placeOf describes an offset in text by line and column, with an excerpt of the text there.
func placeOf(text []byte, at int) string {
	before := text[:at]
	line := bytes.Count(before, []byte("\n"))
	column := utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:]) + 1
	excerpt, _, _ := strings.Cut(string(text[at:min(at+24, len(text))]), "\n")
	for !utf8.ValidString(excerpt) && len(excerpt) > 20 { // a character was cut in two
		excerpt = excerpt[:len(excerpt)-1]
	}
	if line > 0 {
		return fmt.Sprintf("it breaks at line %d, character %d, at %q", line+1, column, excerpt)
	}
	return fmt.Sprintf("it breaks at character %d, at %q", column, excerpt)
}

// foreignWords are values as other languages write them.
var foreignWords = []string{"True", "False", "None", "NaN", "Infinity", "-Infinity", "undefined", "nil", "NULL"}

// remedy suggests how to fix the problem that jsontext reported at an offset.
func remedy(text []byte, at int, problem string) string {
	rest, before := text[at:], bytes.TrimRight(text[:at], " \t\r\n")
	c := rest[0]
	inString := strings.Contains(problem, "in string (")
	switch {
	case strings.HasSuffix(problem, "exceeded max depth"):
		return fmt.Sprintf("it is nested too deeply; data and metadata may have %d levels", MaxDepth)
	case inString && c == '\n', inString && c == '\r':
		return `a text is not closed, or has a line break in it, which is written \n`
	case inString:
		return fmt.Sprintf(`a control character in a text is written \u%04x`, c)
	case strings.Contains(problem, "escape"):
		return `a backslash in a text is written \\`
	case strings.HasSuffix(problem, "after top-level value"):
		return "there is more after the JSON value"
	case (c == '}' || c == ']') && bytes.HasSuffix(before, []byte(",")):
		return fmt.Sprintf("there is a comma before %c; remove it", c)
	case strings.Contains("}],", string(c)) && bytes.HasSuffix(before, []byte(":")):
		return "a value is missing after the colon"
	case c == '\'':
		return "names and strings belong in double quotes, not in single ones"
	case bytes.HasPrefix(rest, []byte("“")), bytes.HasPrefix(rest, []byte("”")), bytes.HasPrefix(rest, []byte("„")):
		return `names and strings belong in plain quotation marks, ", not in typographic ones`
	case c == '/', c == '#':
		return "JSON has no comments"
	case c == '\\' || bytes.HasSuffix(before, []byte(`\\"`)):
		return "there is one backslash too many; shells and psql's COPY double them"
	case strings.Contains(problem, "after object value"), strings.Contains(problem, "after array element"):
		return "a comma or a closing bracket is missing before it"
	}
	for _, word := range foreignWords {
		if bytes.HasPrefix(rest, []byte(word)) {
			return word + " is not JSON, which has true, false, null and numbers"
		}
	}
	return "names and strings belong in double quotes; " +
		"on a command line, the shell may have removed them, as Windows PowerShell does unless each is written \\\""
}

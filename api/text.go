package api

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// encoding/json replaces invalid Unicode in a string with U+FFFD, both when it decodes and when it encodes.
// Two different ids or stream names could become equal, so such requests are refused. JSON that is kept as
// sent, such as an event's data, is not affected. The exception is the CloudEvents source in an event's
// metadata, which is decoded and therefore checked.

// MarshalRequest is Marshal for a request. It refuses a string that is not UTF-8 with ErrBadRequest,
// where Marshal would change it.
func MarshalRequest(v any) ([]byte, error) {
	raw, err := marshal(v)
	if err != nil || !bytes.Contains(raw, []byte(`\ufffd`)) && !bytes.ContainsRune(raw, utf8.RuneError) {
		return raw, err
	}
	if field, found := findString(reflect.ValueOf(v), func(s string) bool { return !utf8.ValidString(s) }); found {
		return nil, ErrBadRequest.With("field %q is not valid UTF-8; convert the text to UTF-8", field)
	}
	return raw, nil
}

// brokenMark is a placeholder for a string with invalid Unicode. It consists of noncharacters, which Unicode
// reserves for such internal use.
const brokenMark = "\ufdd0\uffff\ufdef"

// checkStrings refuses a JSON object if decoding it into v would replace invalid Unicode. Raw JSON fields are
// exempt, and only the decoder knows which those are. So the invalid strings are replaced by brokenMark, the
// object is decoded into v, and v is searched for the mark.
func checkStrings(object []byte, v any) *Error {
	if isUnicode(object) {
		return nil
	}
	_ = decodeObject(markBroken(object), v) // the caller finds other errors in the original
	field, found := findString(reflect.ValueOf(v), func(s string) bool { return strings.Contains(s, brokenMark) })
	if !found {
		return nil
	}
	return ErrBadRequest.With(`field %q has bytes that are not UTF-8, or half of a surrogate pair such as \ud83d; `+
		"encode the request as UTF-8, and cut text only between characters", strings.ReplaceAll(field, brokenMark, "?"))
}

// metadataSource is the metadata key of an event's CloudEvents source. The source and the id together
// identify the event.
const metadataSource = "ce-source"

// hasBrokenSource reports whether the source in the metadata has invalid Unicode, which a store would replace
// when it decodes the source. It finds the source in the same way as the state machine, whose decoding must
// not change.
func hasBrokenSource(metadata []byte) bool {
	if !bytes.Contains(metadata, []byte(metadataSource)) || isUnicode(metadata) {
		return false
	}
	var members map[string]json.RawMessage
	if json.Unmarshal(metadata, &members) != nil {
		return false
	}
	source := members[metadataSource]
	return bytes.HasPrefix(source, []byte(`"`)) && !isUnicode(source)
}

// markBroken returns a copy of the JSON text with brokenMark in place of each string that is not
// Unicode.
func markBroken(text []byte) []byte {
	marked := make([]byte, 0, len(text))
	for s := (scanner{text: text}); ; {
		skipped := bytes.IndexByte(text[s.at:], '"')
		if skipped < 0 {
			return append(marked, text[s.at:]...)
		}
		start := s.at + skipped
		marked, s.at = append(marked, text[s.at:start]...), start
		switch {
		case !s.string():
			return append(marked, text[start:]...)
		case isUnicode(text[start:s.at]):
			marked = append(marked, text[start:s.at]...)
		default:
			marked = append(marked, `"`+brokenMark+`"`...)
		}
	}
}

// isUnicode reports whether JSON text is UTF-8, and escapes surrogates only in pairs.
func isUnicode(text []byte) bool {
	if !utf8.Valid(text) {
		return false
	}
	for {
		at := bytes.IndexByte(text, '\\')
		if at < 0 {
			return true
		}
		text = text[at:]
		switch first := surrogateAt(text); {
		case first == 0:
			text = text[min(2, len(text)):]
		case utf16.DecodeRune(first, surrogateAt(text[escapeSize:])) == utf8.RuneError:
			return false
		default:
			text = text[2*escapeSize:]
		}
	}
}

const escapeSize = len(`\ud800`)

// surrogateAt returns the surrogate whose escape begins the text, or 0.
func surrogateAt(text []byte) rune {
	if unit, ok := codeUnit(text); ok && utf16.IsSurrogate(unit) {
		return unit
	}
	return 0
}

// findString returns the JSON path, such as events[1].id, of a string in v that matches.
func findString(v reflect.Value, matches func(string) bool) (path string, found bool) {
	switch v.Kind() {
	case reflect.String:
		return "", matches(v.String())
	case reflect.Pointer, reflect.Interface:
		return findString(v.Elem(), matches)
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 { // bytes, or JSON that is kept as sent
			return "", false
		}
		for i := range v.Len() {
			if rest, found := findString(v.Index(i), matches); found {
				return joinPath("["+strconv.Itoa(i)+"]", rest), true
			}
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			if _, found := findString(key, matches); found {
				return key.String(), true
			}
			if rest, found := findString(value, matches); found {
				return joinPath(key.String(), rest), true
			}
		}
	case reflect.Struct:
		return findInFields(v, matches)
	}
	return "", false
}

// findInFields is findString for the fields of a struct. It skips the reason of a nack: that is only an error
// message, and refusing the nack because of it would cause the event to be delivered again.
func findInFields(v reflect.Value, matches func(string) bool) (path string, found bool) {
	for field, value := range v.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "-" || name == "reason" || !field.IsExported() && !field.Anonymous {
			continue
		}
		if rest, found := findString(value, matches); found {
			return joinPath(name, rest), true
		}
	}
	return "", false
}

func joinPath(name, rest string) string {
	if name == "" || rest == "" || rest[0] == '[' {
		return name + rest
	}
	return name + "." + rest
}

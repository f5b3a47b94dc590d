package schema

import (
	"crypto/sha256"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// value is decoded JSON as the library takes it: nil, bool, string, json.Number, []value or object.
type (
	value  = any
	object = map[string]value
)

const (
	maxDataDepth = 128
	maxDigits    = 400 // of a number, and the most that its exponent may be; any float64 fits
)

// decoder decodes valid JSON. Unlike encoding/json, it counts its work, and refuses what readers disagree on or cannot
// compute with.
type decoder struct {
	text    string
	at      int
	meter   *meter
	limit   int // levels of objects and arrays
	deepest int
	longest int // of the names of fields
}

// flaw is why a decoder has refused the text.
type flaw struct {
	path    []step // from the inside out
	message string
}

// step is the name of a field, or the index of an item.
type step struct {
	token    string
	isIndex  bool
	isPublic bool // the name cannot be personal data, and an error may show it
}

func (f *flaw) within(s step) *flaw {
	f.path = append(f.path, s)
	return f
}

func (f *flaw) steps() []step {
	path := slices.Clone(f.path)
	slices.Reverse(path)
	return path
}

// peek skips white space and separators.
func (d *decoder) peek() byte {
	for c := d.text[d.at]; c <= ' ' || c == ',' || c == ':'; c = d.text[d.at] {
		d.at++
	}
	return d.text[d.at]
}

func (d *decoder) value(depth int) (value, *flaw) {
	d.meter.charge(workPerValue)
	switch c := d.peek(); c {
	case '"':
		return d.string(), nil
	case '{', '[':
		if d.deepest = max(d.deepest, depth+1); depth == d.limit {
			return nil, &flaw{message: fmt.Sprintf("is nested more than %d levels deep", d.limit)}
		}
		d.at++
		if c == '{' {
			return d.object(depth + 1)
		}
		return d.array(depth + 1)
	case 't':
		d.at += len("true")
		return true, nil
	case 'f':
		d.at += len("false")
		return false, nil
	case 'n':
		d.at += len("null")
		return nil, nil
	}
	return d.number()
}

func (d *decoder) object(depth int) (value, *flaw) {
	d.meter.charge(workPerValue)
	fields := object{}
	if d.peek() != '}' {
		d.meter.charge(workPerObject)
	}
	for n := 1; d.peek() != '}'; n++ {
		d.meter.charge(2 * workPerField)
		name := d.string()
		d.longest = max(d.longest, len(name))
		v, f := d.value(depth)
		if fields[name] = v; f == nil && len(fields) < n {
			f = &flaw{message: "is given twice, and readers disagree on which one counts"}
		}
		if f != nil {
			return nil, f.within(step{token: name})
		}
	}
	d.at++
	return fields, nil
}

func (d *decoder) array(depth int) (value, *flaw) {
	items := []value{}
	for d.peek() != ']' {
		v, f := d.value(depth)
		if f != nil {
			return nil, f.within(step{token: strconv.Itoa(len(items)), isIndex: true})
		}
		items = append(items, v)
	}
	d.at++
	return items, nil
}

func (d *decoder) string() string {
	start, escaped := d.at, false
	for d.at++; d.text[d.at] != '"'; d.at++ {
		if d.text[d.at] == '\\' {
			d.at++
			escaped = true
		}
	}
	d.at++
	if !escaped {
		return d.text[start+1 : d.at-1]
	}
	d.meter.charge(3*workPerValue + 15*(d.at-start))
	s, _ := jsontext.AppendUnquote(nil, d.text[start:d.at]) // the text is valid; half a surrogate pair becomes U+FFFD
	return string(s)
}

func (d *decoder) number() (value, *flaw) {
	start, exponent := d.at, 0
	for ; d.at < len(d.text); d.at++ {
		if c := d.text[d.at]; c == 'e' || c == 'E' {
			exponent = d.at + 1
		} else if (c < '0' || c > '9') && c != '.' && c != '-' && c != '+' {
			break
		}
	}
	e := 0
	if exponent > 0 {
		e, _ = strconv.Atoi(d.text[exponent:d.at]) // an overflow gives the nearest int
	}
	if d.at-start > maxDigits || e > maxDigits || e < -maxDigits {
		return nil, &flaw{message: fmt.Sprintf("is a number with more than %d digits, "+
			"which most readers cannot represent", maxDigits)}
	}
	return json.Number(d.text[start:d.at]), nil
}

// decimal is a number without leading and trailing zeroes: digits times ten to the power of exponent.
type decimal struct {
	negative bool
	digits   string // empty for zero
	exponent int
}

func decimalOf(n json.Number) (d decimal) {
	text := string(n)
	text, d.negative = strings.CutPrefix(text, "-")
	if at := strings.IndexAny(text, "eE"); at >= 0 {
		d.exponent, _ = strconv.Atoi(text[at+1:])
		text = text[:at]
	}
	if whole, fraction, has := strings.Cut(text, "."); has {
		text, d.exponent = whole+fraction, d.exponent-len(fraction)
	}
	trimmed := strings.TrimRight(text, "0")
	if d.digits = strings.TrimLeft(trimmed, "0"); d.digits == "" {
		return decimal{}
	}
	d.exponent += len(text) - len(trimmed)
	return d
}

// appendKey appends bytes that two values share only if JSON Schema calls them equal.
func appendKey(key []byte, v value, m *meter) []byte {
	m.charge(workPerValue)
	switch v := v.(type) {
	case nil:
		return append(key, 'n')
	case bool:
		return strconv.AppendBool(key, v)
	case string:
		m.charge(4 * len(v))
		return append(append(strconv.AppendInt(append(key, '"'), int64(len(v)), 10), '"'), v...)
	case json.Number:
		m.charge(6 * len(v))
		d := decimalOf(v)
		key = append(strconv.AppendBool(append(key, '#'), d.negative), d.digits...)
		return append(strconv.AppendInt(append(key, 'e'), int64(d.exponent), 10), ';')
	case []value:
		key = append(key, '[')
		for _, item := range v {
			key = appendKey(key, item, m)
		}
	case object:
		m.charge(5 * workPerField * len(v))
		key = append(key, '{')
		for _, name := range sortedKeys(v) {
			key = appendKey(appendKey(key, name, m), v[name], m)
		}
	}
	return append(key, ']')
}

// keyOf returns the key of a value of a file, whose size is bounded.
func keyOf(v value) string { return string(digest(appendKey(nil, v, unmetered()))) }

// digest shortens a long key in place.
func digest(key []byte) []byte {
	if len(key) <= 128 {
		return key
	}
	sum := sha256.Sum256(key)
	return append(append(key[:0], '*'), sum[:]...)
}

func unmetered() *meter { return &meter{next: 1 << 62} }

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for key := range m {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

// kindOf returns the JSON type of the value.
func kindOf(v value) kinds {
	switch v := v.(type) {
	case nil:
		return kindNull
	case bool:
		return kindBoolean
	case string:
		return kindString
	case json.Number:
		if decimalOf(v).exponent >= 0 {
			return kindInteger
		}
		return kindFraction
	case []value:
		return kindArray
	}
	return kindObject
}

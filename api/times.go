package api

import (
	"encoding"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// The cluster sends all times in one form: UTC, with six fractional digits. They therefore have a fixed
// length and sort as strings. The exported types have fields of type time.Time, whose JSON omits trailing
// zeros. So the output of encoding/json is rewritten in a second pass, wherever the Go type has a time.
const timeLayout = "2006-01-02T15:04:05.000000Z07:00"

// FormatTime returns the time as the cluster writes times: RFC 3339, UTC, always with six fractional digits.
func FormatTime(t time.Time) string { return string(appendTime(nil, t)) }

func appendTime(b []byte, t time.Time) []byte { return t.UTC().AppendFormat(b, timeLayout) }

// clocks describes where the JSON of a type contains times. It is nil if there are none.
type clocks struct {
	here    bool
	members map[string]*clocks // of a struct, by their names in JSON
	each    *clocks            // element of a list, and value of a map
}

var (
	clocksOf sync.Map // reflect.Type → *clocks

	timeType      = reflect.TypeFor[time.Time]()
	jsonMarshaler = reflect.TypeFor[json.Marshaler]()
	textMarshaler = reflect.TypeFor[encoding.TextMarshaler]()
	apiPackage    = reflect.TypeFor[Reply]().PkgPath()
	clientPackage = strings.TrimSuffix(apiPackage, "api") + "client"
)

// rewriteTimes rewrites the times in raw, the JSON encoding of v, to timeLayout. It looks only at types of
// this package and of package client, and leaves users' types alone.
func rewriteTimes(v any, raw []byte) []byte {
	t := reflect.TypeOf(v)
	if t == nil {
		return raw
	}
	known, ok := clocksOf.Load(t)
	if !ok {
		known, _ = clocksOf.LoadOrStore(t, findClocks(t, nil, false))
	}
	c := known.(*clocks)
	if c == nil {
		return raw
	}
	s := pageScanner{data: raw}
	out, ok := s.copy(make([]byte, 0, len(raw)+64), c)
	if !ok || s.at != len(raw) {
		return raw
	}
	return out
}

// findClocks finds the times in a type. within lists the enclosing structs. sent is true if the JSON comes
// from a client, and false if this package writes it.
func findClocks(t reflect.Type, within []reflect.Type, sent bool) *clocks {
	switch t.Kind() {
	case reflect.Pointer:
		return findClocks(t.Elem(), within, sent)
	case reflect.Slice, reflect.Array, reflect.Map:
		if each := findClocks(t.Elem(), within, sent); each != nil {
			return &clocks{each: each}
		}
		return nil
	case reflect.Struct:
	default:
		return nil
	}
	// skipped: clients send many of these, and their times are never sorted.
	if t == reflect.TypeFor[NewEvent]() && !sent {
		return nil
	}
	if t == timeType {
		if len(within) == 0 {
			return nil
		}
		return &clocks{here: true}
	}
	if t.PkgPath() != apiPackage && t.PkgPath() != clientPackage && !sent || t.Implements(jsonMarshaler) ||
		t.Implements(textMarshaler) {
		return nil
	}
	if slices.Contains(within, t) { // none of our recursive types has nested times
		return nil
	}
	within = append(within[:len(within):len(within)], t)
	c := &clocks{members: map[string]*clocks{}}
	for _, embedded := range []bool{true, false} { // a field hides an embedded field of the same name
		for i := range t.NumField() {
			f := t.Field(i)
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if inline := f.Anonymous && name == ""; inline != embedded || name == "-" || !f.IsExported() && !inline {
				continue
			}
			found := findClocks(f.Type, within, sent)
			if embedded {
				if found != nil {
					maps.Copy(c.members, found.members)
				}
				continue
			}
			if name == "" {
				name = f.Name
			}
			delete(c.members, name)
			if found != nil {
				c.members[name] = found
			}
		}
	}
	if len(c.members) == 0 {
		return nil
	}
	return c
}

// copy appends the value at the scanner's offset, with its times in timeLayout. The input must come from
// encoding/json, without white space between tokens.
func (s *pageScanner) copy(b []byte, c *clocks) (_ []byte, ok bool) {
	start := s.at
	switch {
	case s.at == len(s.data):
		return b, false
	case c == nil || s.data[s.at] == 'n': // null
		ok = s.skip()
		return append(b, s.data[start:s.at]...), ok
	case c.here:
		var t time.Time
		text, ok := s.plain()
		if ok && t.UnmarshalText(text) != nil {
			t, ok = ParseTime(string(text), nil)
		}
		if !ok {
			return b, false
		}
		return append(appendTime(append(b, '"'), t), '"'), true
	}
	open, end := s.data[s.at], byte(']')
	if open == '{' {
		end = '}'
	}
	s.at++
	b = append(b, open)
	for first := true; !s.consume(end); first = false {
		if !first {
			if !s.consume(',') {
				return b, false
			}
			b = append(b, ',')
		}
		of := c.each
		if open == '{' {
			at := s.at
			if !s.skip() || s.at < at+2 || !s.consume(':') {
				return b, false
			}
			if c.members != nil {
				of = c.members[string(s.data[at+1:s.at-2])]
			}
			b = append(b, s.data[at:s.at]...)
		}
		if b, ok = s.copy(b, of); !ok {
			return b, false
		}
	}
	return append(b, end), true
}

// roundedUp returns the first microsecond at or after t, or nil. Cutting a lower bound would admit earlier events.
func roundedUp(t *time.Time) *time.Time {
	if t == nil {
		return nil
	}
	if up := t.Add(time.Microsecond - 1).Truncate(time.Microsecond); up.Year() <= 9999 {
		return &up
	}
	return t
}

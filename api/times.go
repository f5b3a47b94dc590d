package api

import (
	"encoding"
	"encoding/json"
	"reflect"
	"strings"
	"sync"
	"time"
)

// Times leave the cluster in one form, whatever they are part of: UTC, with six digits behind the
// second. So they have one length and sort as texts. time.Time cuts zeros off the end when it
// becomes JSON, and the exported types have fields of that type; so what encoding/json makes of
// them is gone over once more, where the types say that a time is.
const timeLayout = "2006-01-02T15:04:05.000000Z07:00"

// FormatTime returns the time as the cluster writes times: RFC 3339, UTC, always with six digits
// behind the second.
func FormatTime(t time.Time) string { return string(appendTime(nil, t)) }

func appendTime(b []byte, t time.Time) []byte { return t.UTC().AppendFormat(b, timeLayout) }

// clocks says where in the JSON of a type times are; nil: nowhere.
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

// rewriteTimes gives the times in raw, which encoding/json made of v, their form. It looks only at
// types of this package and of package client: what users made is theirs.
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

// findClocks looks at a type. within are the structs that it is a part of. sent says that it is what
// a client has sent, and not what is written here.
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
	if t == reflect.TypeFor[NewEvent]() && !sent { // most bytes that clients send, and nobody sorts them
		return nil
	}
	if t == timeType {
		if len(within) == 0 {
			return nil
		}
		return &clocks{here: true}
	}
	if t.PkgPath() != apiPackage && t.PkgPath() != clientPackage && !sent || t.Implements(jsonMarshaler) || t.Implements(textMarshaler) {
		return nil
	}
	for _, outer := range within {
		if outer == t { // no type of ours has times below itself
			return nil
		}
	}
	within = append(within[:len(within):len(within)], t)
	c := &clocks{members: map[string]*clocks{}}
	for _, embedded := range []bool{true, false} { // what an embedded struct has is hidden by a field of the same name
		for i := range t.NumField() {
			f := t.Field(i)
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if inline := f.Anonymous && name == ""; inline != embedded || name == "-" || !f.IsExported() && !inline {
				continue
			}
			found := findClocks(f.Type, within, sent)
			if embedded {
				if found != nil {
					for name, of := range found.members {
						c.members[name] = of
					}
				}
				continue
			}
			if name == "" {
				name = f.Name
			}
			if delete(c.members, name); found != nil {
				c.members[name] = found
			}
		}
	}
	if len(c.members) == 0 {
		return nil
	}
	return c
}

// copy appends the value at which the scanner stands, with its times in their form. The text is
// encoding/json's own, without white space between tokens.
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

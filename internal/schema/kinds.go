package schema

import (
	"strings"
	"time"
)

// kinds is a set of JSON types. A number is an integer or a fraction.
type kinds uint8

const (
	kindString kinds = 1 << iota
	kindInteger
	kindFraction
	kindBoolean
	kindObject
	kindArray
	kindNull

	kindNumber = kindInteger | kindFraction
	anyKind    = kindNull<<1 - 1
)

var kindNames = []struct {
	kinds         kinds
	name, article string
}{
	{kindString, "string", "a "}, {kindNumber, "number", "a "}, {kindInteger, "integer", "an "},
	{kindBoolean, "boolean", "a "}, {kindObject, "object", "an "}, {kindArray, "array", "an "}, {kindNull, "null", ""},
}

func kindsNamed(names []string) (k kinds) {
	for _, name := range names {
		for _, n := range kindNames {
			if n.name == name {
				k |= n.kinds
			}
		}
	}
	return k
}

// list names the types, with their articles if asked.
func (k kinds) list(articles bool) string {
	switch {
	case k == 0:
		return "nothing"
	case k == anyKind:
		return "anything"
	case k&kindFraction != 0:
		k |= kindNumber
	}
	var names []string
	for _, n := range kindNames {
		if k&n.kinds != n.kinds {
			continue
		}
		k &^= n.kinds
		if articles {
			n.name = n.article + n.name
		}
		names = append(names, n.name)
	}
	return strings.Join(names, " or ")
}

func (k kinds) String() string { return k.list(true) }

// format is a format that is checked. Each admits only what PostgreSQL can cast and the clients' languages can parse.
type format struct {
	fits    func(string) bool
	example string
}

var formats = func() map[string]*format {
	all := map[string]*format{
		"date":      {isDate, "a date such as 2030-12-31"},
		"date-time": {isDateTime, "a date and time with a zone, such as 2030-12-31T23:59:00Z"},
		"uuid":      {isUUID, "a UUID"},
	}
	for version := range strings.SplitSeq("12345678", "") { // as Pydantic writes and reads them
		fits := func(s string) bool { return isUUID(s) && s[14:15] == version && strings.Contains("89abAB", s[19:20]) }
		all["uuid"+version] = &format{fits, "a UUID of version " + version}
	}
	return all
}()

// formatNamed returns nil for a format that is only an annotation.
func formatNamed(name string) *format { return formats[name] }

func isDate(s string) bool {
	_, err := time.Parse(time.DateOnly, s[:min(len(s), len(time.DateOnly)+1)]) // an error has a copy of its text
	return err == nil && !strings.HasPrefix(s, "0000")
}

func isDateTime(s string) bool {
	// Go also accepts an hour of one digit, a comma before the fraction, and an offset of 60 minutes.
	if len(s) < len("2030-12-31T23:59:00Z") || len(s) > 64 || s[13] != ':' || s[19] == ',' ||
		strings.HasSuffix(s, ":60") || strings.HasPrefix(s, "0000") {
		return false
	}
	t, err := time.Parse(time.RFC3339, strings.ToUpper(s))
	_, offset := t.Zone()
	return err == nil && max(offset, -offset) < 16*60*60
}

func isUUID(s string) bool {
	if len(s) != 36 {
		return false
	}
	for i, c := range []byte(s) {
		isHex := c >= '0' && c <= '9' || c|0x20 >= 'a' && c|0x20 <= 'f'
		if isDash := i == 8 || i == 13 || i == 18 || i == 23; isDash && c != '-' || !isDash && !isHex {
			return false
		}
	}
	return true
}

// admittedKinds summarizes the JSON types that subschemas may admit.
func admittedKinds() *summary[kinds] {
	x := &summary[kinds]{
		own:  func(s *subschema) kinds { return s.kinds },
		both: func(a, b kinds) kinds { return a & b },
	}
	x.either = func(choices []edge) (k kinds) {
		for _, e := range choices {
			k |= x.of(e.to)
		}
		return k
	}
	return x
}

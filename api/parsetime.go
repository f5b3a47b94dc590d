package api

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"time"
)

// dayTimes and zones combine into the layouts of times that begin with a date, as in RFC 3339, ISO 8601 and
// databases. Fractional seconds are always accepted.
var (
	dayTimes = []string{"2006-01-02T15:04:05", "2006-01-02T15:04"}
	zones    = []string{"Z07:00", "Z07", "Z0700", "Z07:00:00", " -07:00", " -0700", " -07", " -0700 MST", " MST"}
)

// otherForms are the formats of the date command and of mail programs.
var otherForms = []string{time.UnixDate, "Mon Jan _2 03:04:05 PM MST 2006", time.RFC1123Z, time.RFC1123}

// ParseTime parses a time as programs and people write it: RFC 3339, also with lower-case letters, a space
// for the T and leap seconds, and the formats that PostgreSQL and the date command print. A time without a
// zone, or a date alone, is interpreted in the location given as here, and is refused if here is nil.
// Abbreviations of other zones, except UTC and GMT, are refused because they are ambiguous.
func ParseTime(text string, here *time.Location) (time.Time, bool) {
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t, true
	}
	text = strings.TrimSpace(text)
	leap := false
	if len(text) > 10 && text[4] == '-' && strings.IndexByte("Tt ", text[10]) >= 0 {
		text = text[:10] + "T" + text[11:]
		if rest, small := strings.CutSuffix(text, "z"); small {
			text = rest + "Z"
		}
		leap = len(text) >= 19 && text[16:19] == ":60"
		if leap {
			text = text[:16] + ":59" + strings.TrimLeft(text[19:], ".,0123456789") // what is left is the zone
		}
	}
	t, ok := parseForms(text, here)
	if leap {
		t = t.Add(time.Second - time.Microsecond) // Go has no leap seconds, so use the end of the minute
		ok = ok && strings.HasSuffix(t.UTC().Format("15:04"), "23:59")
	}
	return t, ok
}

func parseForms(text string, here *time.Location) (time.Time, bool) {
	in := here
	if here == nil {
		in = time.UTC
	}
	try := func(form string) (time.Time, bool) {
		t, err := time.ParseInLocation(form, text, in)
		if err != nil || strings.Contains(form, "07") || !strings.Contains(form, "MST") {
			return t, err == nil
		}
		name, _ := t.Zone()
		return t, name == "UTC" || name == "GMT" || t.Location() == in // otherwise package time invented the zone
	}
	for _, day := range dayTimes {
		for _, zone := range zones {
			if t, ok := try(day + zone); ok {
				return t, true
			}
		}
		if t, ok := try(day); ok && here != nil {
			return t, true
		}
	}
	for _, form := range otherForms {
		if t, ok := try(form); ok {
			return t, true
		}
	}
	t, ok := try(time.DateOnly)
	return t, ok && here != nil
}

// plainTimes rewrites the times in a request, wherever v has a time field, to the form that encoding/json
// reads. ok is false if one of them is not a valid time.
func plainTimes(payload []byte, v any) (_ []byte, ok bool) {
	var compact bytes.Buffer
	c := findClocks(reflect.TypeOf(v), nil, true)
	if c == nil || json.Compact(&compact, payload) != nil {
		return nil, false
	}
	s := pageScanner{data: compact.Bytes()}
	return s.copy(nil, c)
}

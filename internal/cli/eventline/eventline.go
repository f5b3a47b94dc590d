// Package eventline decodes one event of a file that is imported: an object as quorate export
// writes it, or a CloudEvent.
package eventline

import (
	"bytes"
	"encoding/json"
	"strings"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
)

// Options control how events are read.
type Options struct {
	NoTimes         bool   // neither check nor keep the events' times
	Stream          string // stream for all CloudEvents; if empty, each names its own
	StreamAttribute string // attribute that names a CloudEvent's stream; default "subject"
}

// eventLine is an event as written by quorate export or by another program. Position, Version and Taken are
// accepted but discarded.
type eventLine struct {
	Position json.RawMessage `json:"position,omitempty"`
	Version  json.RawMessage `json:"version,omitempty"`
	Taken    json.RawMessage `json:"taken,omitempty"`
	api.NewEvent
}

// untimedLine accepts any value as the time, and discards it.
type untimedLine struct {
	Time json.RawMessage `json:"time,omitempty"`
	*eventLine
}

// Read decodes an object. line is the line of the file on which it begins.
func Read(line int, raw []byte, o Options) (api.NewEvent, error) {
	if !api.ValidJSON(raw) || !utf8.Valid(raw) {
		// Pad so that line numbers match the file.
		_, flaw := api.ReadJSON(append(bytes.Repeat([]byte("\n"), line-1), raw...))
		return api.NewEvent{}, api.ErrBadRequest.With("this is not valid JSON: %s", flaw)
	}
	if c := asCloudEvent(raw); c != nil {
		return c.read(raw, o)
	}
	var l eventLine
	into := any(&l)
	if o.NoTimes {
		into = &untimedLine{eventLine: &l}
	}
	if err := api.Unmarshal(raw, into); err != nil {
		if field, unknown := strings.CutPrefix(err.Description, "unknown field "); unknown {
			var page struct{ Events []json.RawMessage }
			json.Unmarshal(raw, &page)
			if len(page.Events) > 0 {
				return api.NewEvent{}, err.With("this is an answer or a request with events inside, not an event; " +
					"take them out first: jq -c '.events[]'")
			}
			field, _, _ = strings.Cut(field, ";")
			err = err.With("unknown field %s; an event has stream, type, data or data_base64, "+
				"id, time, tags and metadata: rename other fields to these, with jq for instance, "+
				"and put the rest into data or metadata; a CloudEvent needs its specversion", field)
		}
		return api.NewEvent{}, err
	}
	if string(l.Metadata) == "null" { // same as absent, as in an append request
		l.Metadata = nil
	}
	return l.NewEvent, nil
}

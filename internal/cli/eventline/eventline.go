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

// Options say how events are read.
type Options struct {
	NoTimes         bool   // when an event happened is neither checked nor kept
	Stream          string // of all CloudEvents; empty: each names its own
	StreamAttribute string // in which a CloudEvent names its stream; default: subject
}

// eventLine is an event as quorate export writes it, or another program. What stands first is not
// kept.
type eventLine struct {
	Position json.RawMessage `json:"position,omitempty"`
	Version  json.RawMessage `json:"version,omitempty"`
	Taken    json.RawMessage `json:"taken,omitempty"`
	api.NewEvent
}

// untimedLine takes anything for a time, and does not keep it.
type untimedLine struct {
	Time json.RawMessage `json:"time,omitempty"`
	*eventLine
}

// Read decodes the object that begins in the line.
func Read(line int, raw []byte, o Options) (api.NewEvent, error) {
	if !api.ValidJSON(raw) || !utf8.Valid(raw) {
		_, flaw := api.ReadJSON(append(bytes.Repeat([]byte("\n"), line-1), raw...)) // so that it counts lines as the file has them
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
			if json.Unmarshal(raw, &page); len(page.Events) > 0 {
				return api.NewEvent{}, err.With("this is an answer or a request with events inside, not an event; take them out first: jq -c '.events[]'")
			}
			field, _, _ = strings.Cut(field, ";")
			err = err.With("unknown field %s; an event has stream, type, data or data_base64, id, time, tags and metadata: rename other fields to these, with jq for instance, and put the rest into data or metadata; a CloudEvent needs its specversion", field)
		}
		return api.NewEvent{}, err
	}
	if string(l.Metadata) == "null" { // as if it were not there, as in an append's request
		l.Metadata = nil
	}
	return l.NewEvent, nil
}

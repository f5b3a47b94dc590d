package api

import (
	"bytes"
	"encoding/json"
)

// MaxDepth is how deeply objects and arrays may be nested in an event's data and metadata. Go's encoding/json
// reads 10,000 levels, and the JSON of a page of events adds three.
const MaxDepth = 10_000 - 3

// TooDeep reports whether valid JSON has more than MaxDepth levels.
func TooDeep(raw json.RawMessage) bool {
	if len(raw) <= 2*MaxDepth || bytes.Count(raw, []byte("["))+bytes.Count(raw, []byte("{")) <= MaxDepth {
		return false
	}
	depth := 0
	for s := (pageScanner{data: raw}); s.at < len(raw) && depth <= MaxDepth; {
		switch raw[s.at] {
		case '"':
			if !s.skipText() {
				return false
			}
			continue
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		}
		s.at++
	}
	return depth > MaxDepth
}

func checkDepth(data, metadata json.RawMessage) *Error {
	switch {
	case TooDeep(data):
		return ErrBadRequest.With("data is nested more than %d levels deep, which readers cannot decode; "+
			"flatten it, or send it as bytes", MaxDepth)
	case TooDeep(metadata):
		return ErrBadRequest.With("metadata is nested more than %d levels deep, "+
			"which readers cannot decode; flatten it", MaxDepth)
	}
	return nil
}

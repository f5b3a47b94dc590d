package api

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Types of the replies to read.search and read.types.
const (
	TypeSearch = "io.quorate.v1.search_response"
	TypeTypes  = "io.quorate.v1.types_response"
)

// Limits of a search.
const (
	MaxSearchLimit  = 100      // events on a page
	MaxSearchEvents = 20_000   // events that one request examines
	MaxSearchBytes  = 16 << 20 // bytes that one request examines
	MaxSearchTexts  = 8        // strings in SearchRequest.Contains
	MaxSearchText   = 512      // bytes of each string in Contains
	MaxPreview      = 240      // bytes of an event's data in its summary
	MaxListedTypes  = 1000     // types that read.types lists
)

// EventRequest asks for one event, by position or by id. The reply is a ReadResponse with that
// event or none.
type EventRequest struct {
	ReadOptions
	Position uint64 `json:"position,omitempty"` // the event's position, from 1
	ID       string `json:"id,omitempty"`       // the event's id, instead of Position
	// Source is the source of a CloudEvent, whose id is unique only within its source. If the source has no
	// event with the id, an event without a source is looked up instead.
	Source string `json:"source,omitempty"`
}

// Check reports the first thing that is wrong with the request.
func (r *EventRequest) Check() *Error {
	switch {
	case (r.Position == 0) == (r.ID == ""):
		return ErrBadRequest.With("name the event by position (from 1) or by id, and not by both")
	case r.ID != "":
		return CheckEventID(r.ID)
	case r.Source != "":
		return ErrBadRequest.With("source goes with id; leave it out")
	}
	return nil
}

// SearchRequest asks for summaries of the events that match all of its fields.
type SearchRequest struct {
	ReadOptions
	QueryItem
	Stream string `json:"stream,omitempty"` // search only this stream
	// Contains lists up to MaxSearchTexts texts. Each must occur in the event's stream, id, type, tags, data or
	// metadata. Case is ignored.
	Contains []string   `json:"contains,omitempty"`
	FromTime *time.Time `json:"from_time,omitempty"` // skip events that happened before this time
	Backward bool       `json:"backward,omitempty"`  // search from the newest event
	From     *uint64    `json:"from,omitempty"`      // the Next of the previous page
	// Limit is the most events to return, 1 to MaxSearchLimit; default MaxSearchLimit.
	Limit int `json:"limit,omitempty"`
}

// Check reports the first thing that is wrong with the request.
func (r *SearchRequest) Check() *Error {
	switch {
	case r.Limit < 0 || r.Limit > MaxSearchLimit:
		return ErrBadRequest.With("limit %d is out of range; 1 to %d", r.Limit, MaxSearchLimit)
	case len(r.Contains) > MaxSearchTexts:
		return ErrTooLarge.With("contains has %d texts; at most %d are allowed", len(r.Contains), MaxSearchTexts)
	case r.Stream != "" && len(r.StreamPrefixes) > 0:
		return ErrBadRequest.With("a stream and a prefix of streams are both given; leave one of them out")
	}
	for _, text := range r.Contains {
		if text == "" || len(text) > MaxSearchText {
			return ErrBadRequest.With("a text to look for has %d bytes; it needs 1 to %d", len(text), MaxSearchText)
		}
	}
	if err := CheckStreamName(r.Stream); r.Stream != "" && err != nil {
		return err
	}
	if r.terms() == 0 {
		return nil
	}
	return r.check()
}

// SearchResponse is a page of a search.
type SearchResponse struct {
	Reply
	Store  string         `json:"store,omitempty"` // the store's name
	Events []EventSummary `json:"events"`          // the matches; may be empty although End is false
	// Next is the last position that was examined. In a search of one stream, it is the next version to examine.
	Next         uint64 `json:"next"`
	End          bool   `json:"end"`           // true if no events are left to examine
	LastPosition uint64 `json:"last_position"` // the position of the store's last event
}

// EventSummary is an event without its metadata, and with the beginning of its data.
type EventSummary struct {
	Position uint64    `json:"position"`                 // the event's position in the store
	Stream   string    `json:"stream"`                   // the name of the event's stream
	Version  uint64    `json:"version"`                  // the event's version in its stream
	ID       string    `json:"id"`                       // the event's id
	Type     string    `json:"type"`                     // the event's type
	Time     time.Time `json:"time"`                     // when the event happened
	Tags     []string  `json:"tags,omitempty"`           // the labels that queries can select
	Bytes    int       `json:"bytes"`                    // the size of the event's data, in bytes
	Preview  []byte    `json:"preview_base64,omitempty"` // the first MaxPreview bytes of the data
}

// Summary returns a summary of the event, which shares the event's memory.
func (e *Event) Summary() EventSummary {
	body := e.Body()
	return EventSummary{
		e.Position, e.Stream, e.Version, e.ID, e.Type, e.Time, e.Tags, len(body), body[:min(len(body), MaxPreview)],
	}
}

// Containing returns a function that reports whether each of the texts occurs somewhere in an event: in its
// stream, id, type, tags, data or metadata. It ignores case in every script. Data and metadata are searched
// both as they are stored and with their JSON escapes decoded. The function is not safe for concurrent use.
func Containing(texts []string) func(*Event) bool {
	wanted := make([][]byte, len(texts))
	for i, text := range texts {
		wanted[i] = appendFolded(nil, []byte(text))
	}
	var all, decoded []byte
	add := func(text []byte) { all = append(appendFolded(all, text), 0) }
	return func(e *Event) bool {
		if len(wanted) == 0 {
			return true
		}
		all = all[:0]
		for _, content := range [][]byte{e.Body(), e.Metadata} {
			add(content)
			if bytes.IndexByte(content, '\\') >= 0 {
				decoded = appendUnescaped(decoded[:0], content)
				add(decoded)
			}
		}
		for _, names := range [][]string{{e.Stream, e.ID, e.Type}, e.Tags} {
			for _, name := range names {
				add([]byte(name))
			}
		}
		for _, text := range wanted {
			if !bytes.Contains(all, text) {
				return false
			}
		}
		return true
	}
}

// appendFolded appends text in a form that is the same whatever its case. Bytes that are not UTF-8
// are kept.
func appendFolded(b, text []byte) []byte {
	b = slices.Grow(b, len(text))
	for i := 0; i < len(text); {
		if c := text[i]; c < utf8.RuneSelf {
			if c-'A' <= 'Z'-'A' {
				c += 'a' - 'A'
			}
			b, i = append(b, c), i+1
			continue
		}
		r, n := utf8.DecodeRune(text[i:])
		r = unicode.ToLower(unicode.ToUpper(r))
		switch r { // by way of upper case, ς becomes σ
		case utf8.RuneError:
			b = append(b, text[i:i+n]...)
		case 'ß': // its upper case is SS
			b = append(b, "ss"...)
		default:
			b = utf8.AppendRune(b, r)
		}
		i += n
	}
	return b
}

// appendUnescaped appends text with its JSON escapes decoded. Any other backslash is kept.
func appendUnescaped(b, text []byte) []byte {
	for {
		at := bytes.IndexByte(text, '\\')
		if at < 0 || at == len(text)-1 {
			return append(b, text...)
		}
		b, text = append(b, text[:at]...), text[at:]
		r, n := '\\', 1
		if i := strings.IndexByte(`"\/bfnrt`, text[1]); i >= 0 {
			r, n = rune("\"\\/\b\f\n\r\t"[i]), 2
		} else if first, ok := codeUnit(text); ok {
			second, _ := codeUnit(text[6:])
			r, n = utf16.DecodeRune(first, second), 12
			if r == utf8.RuneError { // no surrogate pair
				r, n = first, 6
			}
		}
		b, text = utf8.AppendRune(b, r), text[n:]
	}
}

// codeUnit decodes the escape \uXXXX with which text begins.
func codeUnit(text []byte) (unit rune, ok bool) {
	var two [2]byte
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return 0, false
	}
	if _, err := hex.Decode(two[:], text[2:6]); err != nil {
		return 0, false
	}
	return rune(two[0])<<8 | rune(two[1]), true
}

// TypesRequest asks which types of events a store has had.
type TypesRequest struct {
	ReadOptions
	Prefix string `json:"prefix,omitempty"` // only types with this prefix
}

// TypesResponse lists the types in order.
type TypesResponse struct {
	Reply
	Store   string   `json:"store,omitempty"`    // the store's name
	Types   []string `json:"types"`              // the types, including those of deleted events
	TooMany bool     `json:"too_many,omitempty"` // true if there are more than MaxListedTypes; none is listed then
}

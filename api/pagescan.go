package api

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"slices"
	"unicode/utf8"
)

// This file reads the pages that pagejson.go writes.

// UnmarshalReply decodes a reply from the cluster. It ignores unknown fields, so that an older client works
// with a newer cluster.
func UnmarshalReply(data []byte, v any) error {
	switch page := v.(type) {
	case *HeadsResponse: // a list that grows would take four times the memory
		page.Heads = slices.Grow(page.Heads, min(bytes.Count(data, []byte(`{"store":`)), MaxHeads))
	case *AppendResponse:
		if page.decodeReply(data) {
			return nil
		}
	case *AppendsResponse:
		if page.decodeReply(data) {
			return nil
		}
	case *ReadResponse:
		var rest ReadResponse
		var events []Event
		ok := readPage(data, &rest, func(s *pageScanner) (ok bool) {
			events, ok = readEvents(s, (*pageScanner).readEvent)
			return ok
		})
		if ok && rest.Events == nil {
			*page = rest
			page.Events = events
			return nil
		}
	case *SubscriptionFetchResponse:
		var rest SubscriptionFetchResponse
		var events []DeliveredEvent
		ok := readPage(data, &rest, func(s *pageScanner) (ok bool) {
			events, ok = readEvents(s, (*pageScanner).readDelivered)
			return ok
		})
		if ok && rest.Events == nil {
			*page = rest
			page.Events = events
			return nil
		}
	case *FetchResponse:
		var rest FetchResponse
		var events []FetchedEvent
		ok := readPage(data, &rest, func(s *pageScanner) (ok bool) {
			events, ok = readEvents(s, (*pageScanner).readFetched)
			return ok
		})
		if ok && rest.Events == nil {
			*page = rest
			page.Events = events
			return nil
		}
	}
	return json.Unmarshal(data, v)
}

// readPage decodes a page in the form that this file writes. It decodes the events with the function events,
// and the other fields into rest with encoding/json. It reports false for any other form.
func readPage(data []byte, rest any, events func(*pageScanner) bool) bool {
	s := pageScanner{data: data}
	others := append(make([]byte, 0, 256), '{') // all members except the events
	if !s.consume('{') {
		return false
	}
	found := false
	for first := true; !s.consume('}'); first = false {
		if !first && !s.consume(',') {
			return false
		}
		start := s.at
		name, ok := s.plain()
		if !ok || !s.consume(':') {
			return false
		}
		if string(name) == "events" {
			if found || !events(&s) {
				return false
			}
			found = true
			continue
		}
		if !s.skip() {
			return false
		}
		if len(others) > 1 {
			others = append(others, ',')
		}
		others = append(others, data[start:s.at]...)
	}
	return found && s.at == len(data) && json.Unmarshal(append(others, '}'), rest) == nil
}

// pageScanner walks through JSON without white space between tokens. Each method reports whether it found
// what it expects; if not, the decoding is left to encoding/json.
type pageScanner struct {
	data []byte
	at   int
}

func (s *pageScanner) consume(c byte) bool {
	if s.at < len(s.data) && s.data[s.at] == c {
		s.at++
		return true
	}
	return false
}

// readEvents reads an array of events with read, which also gets the previous event.
func readEvents[E any](s *pageScanner, read func(s *pageScanner, e, before *E) bool) ([]E, bool) {
	if !s.consume('[') {
		return nil, false
	}
	events := []E{}
	if s.consume(']') {
		return events, true
	}
	var before E
	for start := s.at; ; {
		if len(events) == 1 { // the others may be as long as the first
			events = slices.Grow(events, min(1+(len(s.data)-s.at)/(s.at-start), MaxReadLimit))
		}
		var none E
		events = append(events, none)
		e := &events[len(events)-1]
		if !read(s, e, &before) {
			return nil, false
		}
		before = *e
		if s.consume(']') {
			return events, true
		}
		if !s.consume(',') {
			return nil, false
		}
	}
}

func (s *pageScanner) readEvent(e, before *Event) bool { return s.event(e, before, nil, nil) }

func (s *pageScanner) readDelivered(e, before *DeliveredEvent) bool {
	return s.event(&e.Event, &before.Event, &e.Attempt, nil)
}

func (s *pageScanner) readFetched(e, before *FetchedEvent) bool {
	return s.event(&e.Event, &before.Event, &e.Attempt, e)
}

// event decodes one event. It reuses the strings of the previous event where they are equal. attempt and
// fetched are nil if the event has no such fields.
func (s *pageScanner) event(e, before *Event, attempt *int, fetched *FetchedEvent) bool {
	if !s.consume('{') {
		return false
	}
	seen := 0
	for first := true; !s.consume('}'); first = false {
		if !first && !s.consume(',') {
			return false
		}
		name, ok := s.plain()
		if !ok || !s.consume(':') {
			return false
		}
		bit := 0
		switch string(name) {
		case "position":
			bit, ok = 1, s.number(&e.Position)
		case "stream":
			bit, ok = 2, s.text(&e.Stream, before.Stream)
		case "version":
			bit, ok = 4, s.number(&e.Version)
		case "id":
			bit, ok = 8, s.text(&e.ID, "")
		case "type":
			bit, ok = 16, s.text(&e.Type, before.Type)
		case "time":
			var text []byte
			bit = 32
			if text, ok = s.plain(); ok {
				ok = e.Time.UnmarshalText(text) == nil
			}
		case "taken":
			var text []byte
			bit = 2048
			if text, ok = s.plain(); ok {
				ok = e.Taken.UnmarshalText(text) == nil
			}
		case "data":
			bit, ok = 64, s.raw(&e.Data)
		case "data_base64":
			var text []byte
			bit = 128
			if text, ok = s.plain(); ok {
				var err error
				e.DataBase64, err = base64.StdEncoding.AppendDecode([]byte{}, text)
				ok = err == nil
			}
		case "metadata":
			bit, ok = 256, s.raw(&e.Metadata)
		case "tags":
			bit, ok = 512, s.texts(&e.Tags, before.Tags)
		case "attempt":
			var n uint64
			bit, ok = 1024, attempt != nil && s.number(&n) && n < 1<<31
			if ok {
				*attempt = int(n)
			}
		case "store":
			bit, ok = 1<<12, fetched != nil && s.text(&fetched.Store, "")
		case "incarnation":
			bit, ok = 1<<13, fetched != nil && s.number(&fetched.Incarnation)
		case "receipt":
			bit, ok = 1<<14, fetched != nil && s.text(&fetched.Receipt, "")
		case "ack_wait_ms":
			var n uint64
			bit, ok = 1<<15, fetched != nil && s.number(&n) && n < 1<<31
			if ok {
				fetched.AckWaitMS = int(n)
			}
		default:
			return false
		}
		if !ok || seen&bit != 0 {
			return false
		}
		seen |= bit
	}
	return true
}

// plain reads a string without escapes and returns what is between the quotes.
func (s *pageScanner) plain() ([]byte, bool) {
	if !s.consume('"') {
		return nil, false
	}
	start, high := s.at, false
	for ; s.at < len(s.data); s.at++ {
		switch c := s.data[s.at]; {
		case c == '"':
			text := s.data[start:s.at]
			s.at++
			return text, !high || utf8.Valid(text)
		case c == '\\' || c < 0x20:
			return nil, false
		case c >= 0x80:
			high = true
		}
	}
	return nil, false
}

func (s *pageScanner) text(into *string, before string) bool {
	start := s.at
	text, ok := s.plain()
	switch {
	case ok && string(text) == before:
		*into = before
	case ok:
		*into = string(text)
	default:
		s.at = start
		return s.skip() && s.data[start] == '"' && json.Unmarshal(s.data[start:s.at], into) == nil
	}
	return true
}

func (s *pageScanner) texts(into *[]string, before []string) bool {
	if !s.consume('[') {
		return false
	}
	*into = []string{}
	for first := true; !s.consume(']'); first = false {
		if !first && !s.consume(',') {
			return false
		}
		var text, same string
		if n := len(*into); n < len(before) {
			same = before[n]
		}
		if !s.text(&text, same) {
			return false
		}
		*into = append(*into, text)
	}
	return true
}

func (s *pageScanner) number(into *uint64) bool {
	start := s.at
	var v uint64
	for ; s.at < len(s.data) && s.data[s.at] >= '0' && s.data[s.at] <= '9'; s.at++ {
		v = 10*v + uint64(s.data[s.at]-'0')
	}
	*into = v
	n := s.at - start
	return n > 0 && n < 20 && (n == 1 || s.data[start] != '0')
}

// raw copies a value undecoded, so that an event does not keep its whole page in memory.
func (s *pageScanner) raw(into *json.RawMessage) bool {
	start := s.at
	if !s.skip() {
		return false
	}
	*into = bytes.Clone(s.data[start:s.at])
	return true
}

// skip moves past one value. It finds the end of a valid value, but does not validate it.
func (s *pageScanner) skip() bool {
	start, depth := s.at, 0
	for s.at < len(s.data) {
		switch s.data[s.at] {
		case '"':
			if !s.skipText() {
				return false
			}
			if depth == 0 {
				return true
			}
			continue
		case '{', '[':
			depth++
		case '}', ']':
			if depth == 0 {
				return s.at > start // after a number or a literal
			}
			depth--
			if depth == 0 {
				s.at++
				return true
			}
		case ',':
			if depth == 0 {
				return s.at > start
			}
		}
		s.at++
	}
	return false
}

func (s *pageScanner) skipText() bool {
	for s.at++; ; {
		i := bytes.IndexByte(s.data[s.at:], '"')
		if i < 0 {
			return false
		}
		end := s.at + i
		s.at = end + 1
		backslashes := 0
		for end > 0 && s.data[end-1] == '\\' {
			backslashes, end = backslashes+1, end-1
		}
		if backslashes%2 == 0 {
			return true
		}
	}
}

package api

import "strconv"

// encode writes the same bytes as encoding/json does, in a fraction of the time. ok is false for requests
// that are left to encoding/json: invalid ones, and those with white space in their JSON.
func (r *AppendRequest) encode() (b []byte, ok bool) {
	if len(r.Events) == 0 {
		return nil, false
	}
	size := 64
	for i := range r.Events {
		e := &r.Events[i]
		size += 64 + len(e.ID) + len(e.Stream) + len(e.Type) + e.Size() + len(e.DataBase64)/3 + 16*len(e.Tags)
	}
	b = append(make([]byte, 0, size), `{"events":`...)
	for i := range r.Events {
		if b, ok = r.Events[i].encode(append(b, "[,"[min(i, 1)])); !ok {
			return nil, false
		}
	}
	b = append(b, ']')
	if r.ExpectedVersion != nil {
		b = strconv.AppendInt(append(b, `,"expected_version":`...), *r.ExpectedVersion, 10)
	}
	if len(r.Conditions) > 0 {
		raw, err := marshalAny(r.Conditions)
		if err != nil {
			return nil, false
		}
		b = append(append(b, `,"conditions":`...), raw...)
	}
	return append(b, '}'), true
}

func (e *NewEvent) encode(b []byte) (_ []byte, ok bool) {
	if !isCompact(e.Data) || !isCompact(e.Metadata) {
		return nil, false
	}
	b = append(b, '{')
	if e.ID != "" {
		b = append(appendText(append(b, `"id":`...), e.ID), ',')
	}
	if e.Stream != "" {
		b = append(appendText(append(b, `"stream":`...), e.Stream), ',')
	}
	b = appendText(append(b, `"type":`...), e.Type)
	b = appendContent(b, e.Data, e.DataBase64, e.Metadata, e.Tags)
	if e.Time != nil {
		raw, err := e.Time.MarshalJSON()
		if err != nil {
			return nil, false
		}
		b = append(append(b, `,"time":`...), raw...)
	}
	return append(b, '}'), true
}

// isCompact reports whether raw is empty, or JSON without white space between its tokens.
func isCompact(raw []byte) bool {
	s := scanner{text: raw}
	return len(raw) == 0 || s.value(maxScanDepth) && !s.spaced && s.at == len(raw)
}

// encode writes the same bytes as encoding/json does, in a fraction of the time, which matters because every
// append has a response. ok is false for an error reply, which is left to encoding/json.
func (r *AppendResponse) encode() (_ []byte, ok bool) {
	if r.Error != nil {
		return nil, false
	}
	b := make([]byte, 0, 192+len(r.Store)+len(r.Stream))
	b = appendText(append(b, `{"type":`...), r.Type)
	b = appendOptional(b, `,"store":`, r.Store)
	b = appendOptional(b, `,"stream":`, r.Stream)
	b = strconv.AppendUint(append(b, `,"first_version":`...), r.FirstVersion, 10)
	b = strconv.AppendUint(append(b, `,"version":`...), r.Version, 10)
	b = strconv.AppendUint(append(b, `,"first_position":`...), r.FirstPosition, 10)
	b = strconv.AppendUint(append(b, `,"position":`...), r.Position, 10)
	b = strconv.AppendBool(append(b, `,"duplicate":`...), r.Duplicate)
	b = appendOptional(b, `,"history":`, string(r.History))
	return append(b, '}'), true
}

// decodeReply reads what encode writes. For anything else, it reports false and leaves r unchanged.
func (r *AppendResponse) decodeReply(data []byte) bool {
	if *r != (AppendResponse{}) {
		return false
	}
	s := scanner{text: data}
	var got AppendResponse
	if !s.fields(func(name []byte) bool {
		switch string(name) {
		case "type":
			return s.plainText(&got.Type)
		case "store":
			return s.plainText(&got.Store)
		case "stream":
			return s.plainText(&got.Stream)
		case "first_version":
			return s.uint64(&got.FirstVersion)
		case "version":
			return s.uint64(&got.Version)
		case "first_position":
			return s.uint64(&got.FirstPosition)
		case "position":
			return s.uint64(&got.Position)
		case "duplicate":
			got.Duplicate = s.peek() == 't'
			return s.word(strconv.FormatBool(got.Duplicate))
		case "history":
			return s.plainText((*string)(&got.History))
		}
		return false
	}) {
		return false
	}
	s.space()
	if s.at < len(data) {
		return false
	}
	*r = got
	return true
}

func appendOptional(b []byte, name, text string) []byte {
	if text == "" {
		return b
	}
	return appendText(append(b, name...), text)
}

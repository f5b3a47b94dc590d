package api

import "encoding/json"

// MaxAppends is the maximum number of appends in one AppendsRequest.
const MaxAppends = 1000

// AppendsRequest carries independent appends to one store. Each is written or refused separately. They take
// effect in the order given.
type AppendsRequest struct {
	// Appends lists up to MaxAppends values of OneAppend. Each is decoded separately, so a malformed one does not
	// affect the others.
	Appends []json.RawMessage `json:"appends"`
}

// OneAppend is an append among several in one request.
type OneAppend struct {
	Stream string `json:"stream,omitempty"` // the target stream; empty if every event names its own
	Trace  *Trace `json:"trace,omitempty"`  // what caused this append; if nil, the request's headers apply
	AppendRequest
}

// Among turns an encoded AppendRequest, which must have at least one field, into an encoded OneAppend.
func Among(encoded []byte, stream string, trace *Trace) json.RawMessage {
	b := append(make([]byte, 0, len(encoded)+len(stream)+32), '{')
	if stream != "" {
		b = append(appendText(append(b, `"stream":`...), stream), ',')
	}
	if trace != nil {
		raw, _ := marshalAny(trace) // encoding strings cannot fail
		b = append(append(append(b, `"trace":`...), raw...), ',')
	}
	return append(b, encoded[1:]...)
}

// Trace identifies what caused an append. Its fields have the same meaning as the headers of the same names.
type Trace struct {
	Parent      string `json:"traceparent,omitempty"`    // the trace and parent span, as in W3C trace context
	State       string `json:"tracestate,omitempty"`     // the vendor data of W3C trace context
	Correlation string `json:"correlation-id,omitempty"` // the id shared by all messages of one workflow
	Causation   string `json:"causation-id,omitempty"`   // the id of the message that caused the append
}

// AppendsResponse has a result for each append of an AppendsRequest, in their order.
type AppendsResponse struct {
	Reply
	// Results holds the reply that each append would get on its own: an AppendResponse, an AppendSeveralResponse, or an
	// error.
	Results []json.RawMessage `json:"results"`
}

var _ decoder = (*AppendsRequest)(nil)

// decode implements decoder. r keeps references into payload.
func (r *AppendsRequest) decode(payload []byte) bool {
	if r.Appends != nil {
		return false
	}
	s := scanner{text: payload}
	var got AppendsRequest
	if !s.fields(func(name []byte) bool { return string(name) == "appends" && s.raws(&got.Appends) }) {
		return false
	}
	s.space()
	if s.at < len(payload) {
		return false
	}
	*r = got
	return true
}

// raws consumes an array and keeps its values undecoded.
func (s *scanner) raws(into *[]json.RawMessage) bool {
	if *into != nil {
		return false
	}
	*into = []json.RawMessage{}
	return s.items(func() bool {
		raw, ok := s.raw()
		*into = append(*into, raw)
		return ok
	})
}

// decode implements decoder. a keeps references into payload.
func (a *OneAppend) decode(payload []byte) bool {
	if a.Stream != "" || a.Trace != nil || !a.AppendRequest.blank() {
		return false
	}
	s := scanner{text: payload}
	var got OneAppend
	var seen [5]bool
	once := func(i int) bool {
		was := seen[i]
		seen[i] = true
		return !was
	}
	if !s.fields(func(name []byte) bool {
		switch string(name) {
		case "stream":
			return once(0) && s.plainText(&got.Stream)
		case "trace":
			got.Trace = new(Trace)
			return once(1) && s.trace(got.Trace)
		}
		return s.appendField(name, &got.AppendRequest)
	}) {
		return false
	}
	s.space()
	if s.at < len(payload) {
		return false
	}
	*a = got
	return true
}

func (s *scanner) trace(t *Trace) bool {
	return s.fields(func(name []byte) bool {
		for i, into := range []*string{&t.Parent, &t.State, &t.Correlation, &t.Causation} {
			if string(name) == TraceHeaders[i] {
				return *into == "" && s.plainText(into)
			}
		}
		return false
	})
}

// encode produces the same bytes as encoding/json, without validating each append again.
func (r *AppendsRequest) encode() []byte {
	return append(appendRaws([]byte(`{"appends":`), r.Appends), '}')
}

// encode produces the same bytes as encoding/json, without validating each result again. ok is false for an
// error reply, which is left to encoding/json.
func (r *AppendsResponse) encode() (_ []byte, ok bool) {
	if r.Error != nil {
		return nil, false
	}
	return append(appendRaws(append(appendText([]byte(`{"type":`), r.Type), `,"results":`...), r.Results), '}'), true
}

// decodeReply reads what encode writes, and r keeps references into data. For any other input, it reports
// false and leaves r unchanged.
func (r *AppendsResponse) decodeReply(data []byte) bool {
	if r.Type != "" || r.Error != nil || r.Results != nil {
		return false
	}
	s := scanner{text: data}
	var got AppendsResponse
	if !s.fields(func(name []byte) bool {
		switch string(name) {
		case "type":
			return s.plainText(&got.Type)
		case "results":
			return s.raws(&got.Results)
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

func appendRaws(b []byte, raws []json.RawMessage) []byte {
	size := len(b) + 3
	for _, raw := range raws {
		size += len(raw) + 1
	}
	b = append(make([]byte, 0, size), b...)
	b = append(b, '[')
	for i, raw := range raws {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, raw...)
	}
	return append(b, ']')
}

package form

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// The media types of a single CloudEvent in JSON and of a batch, and the prefix of all CloudEvents formats.
// The prefix alone stands for JSON (NATS binding 1.0.3, 3).
const (
	StructuredMode = "application/cloudevents+json"
	BatchedMode    = "application/cloudevents-batch+json"
	anyFormat      = "application/cloudevents"
)

// AnnouncesEvent reports whether a receiver would take data of the content type for an event in structured mode.
func AnnouncesEvent(contentType string) bool {
	return strings.Contains(strings.ToLower(contentType), anyFormat)
}

// SeemsCloudEvent reports whether an append has CloudEvents, in any mode.
func SeemsCloudEvent(m *nats.Msg) bool {
	h := Lower(m.Header)
	return hasAttributes(h) || strings.HasPrefix(mediaTypeOf(h["content-type"]), anyFormat) || isStructured(m.Data)
}

// hasAttributes reports whether the headers are those of a CloudEvent. A tracer may add its own to any append.
func hasAttributes(h map[string]string) bool {
	for k := range h {
		if strings.HasPrefix(k, "ce-") && !IsTraceAttribute(k) {
			return true
		}
	}
	return false
}

// binaryEvent builds an event from headers and body. Attributes that have no field of their own are kept as
// metadata under their header's name.
func binaryEvent(h map[string]string, body []byte) (*api.NewEvent, *api.Error) {
	if v, ok := h["ce-specversion"]; ok && v != "1.0" {
		return nil, api.ErrBadRequest.With("header ce-specversion is %q; 1.0 is known", v)
	}
	if h["ce-type"] == "" {
		return nil, api.ErrBadRequest.With("header ce-type is missing; a CloudEvent in binary mode needs it")
	}
	e := &api.NewEvent{ID: h["ce-id"], Type: h["ce-type"]}
	metadata := map[string]string{}
	for k, v := range h {
		switch {
		case k == "ce-id", k == "ce-type", k == "ce-specversion", k == "ce-tags", k == "ce-datacontenttype":
		case IsTraceAttribute(k):
		case strings.HasPrefix(k, "ce-"):
			if strings.ContainsRune(k, utf8.RuneError) {
				return nil, api.ErrBadRequest.With("the name of header %q is not valid UTF-8; use a-z and 0-9", k)
			}
			metadata[k] = v
		}
	}
	contentType := h["content-type"]
	if contentType == "" { // the binding uses content-type, but some senders use an ordinary ce- attribute
		contentType = h["ce-datacontenttype"]
	}
	if err := setBody(e, mediaTypeOf(contentType), body); err != nil {
		return nil, err
	}
	if needsType(e, contentType) {
		metadata["content-type"] = contentType
	}
	return e, setMetadata(e, metadata)
}

// addTags gives the tags of the headers to the events that have none, and returns how many bytes the copies take. sent
// is the size of the request.
func addTags(events []api.NewEvent, h map[string]string, sent int) (added int, _ *api.Error) {
	var tags []string
	for i := range events {
		if events[i].Tags != nil {
			continue
		}
		if tags == nil {
			var err *api.Error
			if tags, err = tagsIn(h); err != nil || tags == nil {
				return 0, err
			}
		} else {
			added += len(h["tags"]) + len(h["ce-tags"]) + len(tags)*len(`"",`)
		}
		events[i].Tags = tags
	}
	if added > 0 && sent+added > api.MaxAppendRequest {
		return 0, api.ErrTooLarge.With("with the header's tags in each event, the request has %d bytes; at most %d "+
			"are allowed; nothing was written; split it", sent+added, api.MaxAppendRequest)
	}
	return added, nil
}

// tagsIn returns the tags of both headers that may have some.
func tagsIn(h map[string]string) ([]string, *api.Error) {
	tags, err := tagsOf(h["tags"])
	own, failed := tagsOf(h["ce-tags"])
	allowed := tags[:min(len(tags), api.MaxTags)]
	own = slices.DeleteFunc(own, func(tag string) bool { return slices.Contains(allowed, tag) })
	return append(tags, own...), cmp.Or(err, failed)
}

// tagsOf reads tags that are separated by commas, or are JSON lists, one from each header.
func tagsOf(list string) (tags []string, _ *api.Error) {
	if list == "" {
		return nil, nil
	}
	var lists [][]string
	switch {
	case strings.Count(list, ",") > 10*api.MaxTags: // a few too many get the usual error, once they are split
		return nil, api.ErrTooLarge.With("an event may have %d tags; nothing was written", api.MaxTags)
	case list[0] == '[' && json.Unmarshal([]byte("["+list+"]"), &lists) == nil:
		return slices.Concat(lists...), nil
	case list[0] != '[' && list[0] != '{' || !json.Valid([]byte(list)):
		for tag := range strings.SplitSeq(list, ",") {
			tags = append(tags, strings.TrimSpace(tag))
		}
		return unwrapTags(tags), nil
	default:
		return nil, api.ErrBadRequest.With("tags must be a list of strings, or one string with commas")
	}
}

// unwrapTags removes the brackets and quotes of a list as Python or Java prints it, or as people type it.
func unwrapTags(tags []string) []string {
	last, isQuoted := len(tags)-1, func(tag string) bool {
		return len(tag) > 2 && (tag[0] == '"' || tag[0] == '\'') && strings.IndexByte(tag[1:], tag[0]) == len(tag)-2
	}
	if strings.HasPrefix(tags[0], "[") && strings.HasSuffix(tags[last], "]") &&
		(!strings.Contains(tags[0], "]") || last == 0 && isQuoted(tags[0][1:len(tags[0])-1])) {
		tags[0] = strings.TrimSpace(tags[0][1:])
		tags[last] = strings.TrimSpace(strings.TrimSuffix(tags[last], "]"))
	}
	if !slices.ContainsFunc(tags, func(tag string) bool { return !isQuoted(tag) }) {
		for i, tag := range tags {
			tags[i] = tag[1 : len(tag)-1]
		}
	}
	return tags
}

// isStructured reports whether a payload that came without a content type is nevertheless a CloudEvent in
// structured mode, which is how the CloudEvents Go SDK sends it over NATS. Our append request has no
// specversion.
func isStructured(payload []byte) bool {
	if !bytes.Contains(payload, []byte(`"specversion"`)) && !IsUTF16(payload) { // fast path for most payloads
		return false
	}
	payload, _ = api.ReadJSON(payload)
	var probe struct {
		SpecVersion *string         `json:"specversion"`
		Events      json.RawMessage `json:"events"`
	}
	return json.Unmarshal(payload, &probe) == nil && probe.SpecVersion != nil && probe.Events == nil
}

// isOnlyData reports whether a body that is announced as a structured CloudEvent or a batch is the data of the
// event in the headers. Some senders set those content types in binary mode.
func isOnlyData(mediaType string, body []byte, h map[string]string) bool {
	if h["ce-type"] == "" || mediaType != StructuredMode && mediaType != BatchedMode {
		return false
	}
	body, _ = api.ReadJSON(body)
	if mediaType == BatchedMode {
		var first [1]json.RawMessage
		if json.Unmarshal(body, &first) == nil && !bytes.HasPrefix(first[0], []byte("{")) {
			return true
		} else if first[0] != nil {
			body = first[0]
		}
	}
	var probe struct{ SpecVersion, Type json.RawMessage }
	if json.Unmarshal(body, &probe) != nil || probe.SpecVersion != nil {
		return false
	}
	var typ string
	return json.Unmarshal(probe.Type, &typ) != nil || typ != h["ce-type"]
}

// setBody stores a JSON body as JSON. It refuses invalid JSON if the content type declares JSON, or if
// there is no content type and the body was plainly meant as JSON: an event that every reader takes for
// JSON and cannot parse can never be fixed. Any other body is stored as bytes, as is every body with a
// non-JSON content type such as application/octet-stream or text/plain.
func setBody(e *api.NewEvent, mediaType string, body []byte) *api.Error {
	if len(body) == 0 {
		return nil
	}
	if isJSON(mediaType) {
		value, flaw := api.ReadJSON(body)
		switch {
		case flaw == "":
			e.Data = value
			return nil
		case mediaType != "":
			return api.ErrBadRequest.With("the body is not JSON, and its content type %s says that it is: %s; "+
				"send bytes with a content type of their own, such as application/octet-stream", mediaType, flaw)
		case api.MeantAsJSON(body):
			return api.ErrBadRequest.With("the body looks like JSON and is not valid: %s; if bytes are meant, "+
				"send them with a content type such as application/octet-stream or text/plain", flaw)
		}
	}
	e.DataBase64 = body
	return nil
}

// needsType reports whether the content type must be stored, because it does not follow from how the event
// keeps its data.
func needsType(e *api.NewEvent, contentType string) bool {
	return contentType != "" && (contentType != "application/json" || e.DataBase64 != nil)
}

// mediaTypeOf returns a content type in lower case, without its parameters, however they are written.
func mediaTypeOf(contentType string) string {
	if end := strings.IndexAny(contentType, ";,"); end > 0 {
		contentType = contentType[:end]
	}
	return strings.ToLower(strings.TrimSpace(contentType))
}

func isJSON(mediaType string) bool {
	return mediaType == "" || mediaType == "application/json" || strings.HasSuffix(mediaType, "+json")
}

// TypeOfForm is the content type that curl and other libraries send with any body.
const TypeOfForm = "application/x-www-form-urlencoded"

// IsJSON reports whether a body of the content type must be JSON.
func IsJSON(contentType string) bool { return isJSON(mediaTypeOf(contentType)) }

var charsetParameter = regexp.MustCompile(`(?i);\s*charset\s*=\s*"?([^;"\s]*)[^;]*`)

// WithCharset returns the content type for data in the charset, unless that is "". A type without one stands for UTF-8.
func WithCharset(contentType, charset string) string {
	has := "utf-8"
	if m := charsetParameter.FindStringSubmatch(contentType); m != nil {
		has = m[1]
	}
	if charset == "" || strings.EqualFold(has, charset) {
		return contentType
	}
	return charsetParameter.ReplaceAllString(contentType, "") + "; charset=" + charset
}

// declaresJSON reports whether the data of a structured event is a JSON value rather than text wrapped in a
// JSON string (CloudEvents' JSON format 1.0.2, 3.1.1).
func declaresJSON(mediaType string) bool {
	return isJSON(mediaType) || strings.HasSuffix(mediaType, "/json")
}

// DeclaresJSON reports whether a consumer of CloudEvents may decode data of the content type as JSON.
func DeclaresJSON(contentType string) bool { return declaresJSON(mediaTypeOf(contentType)) }

func setMetadata(e *api.NewEvent, metadata map[string]string) *api.Error {
	if len(metadata) == 0 {
		return nil
	}
	for name, value := range metadata {
		metadata[name] = WithoutTokens(name, value)
	}
	raw, err := api.MarshalRequest(metadata)
	if err != nil {
		return api.AsError(err)
	}
	e.Metadata = raw
	return nil
}

// StructuredEvent decodes a CloudEvent in structured JSON mode.
func StructuredEvent(payload []byte) (*api.NewEvent, *api.Error) {
	return new(Request).structuredEvent(payload)
}

func (r *Request) structuredEvent(payload []byte) (*api.NewEvent, *api.Error) {
	payload, flaw := api.ReadJSON(payload)
	if flaw != "" {
		return nil, api.ErrBadRequest.With("the payload is not a CloudEvent as JSON: %s", flaw)
	}
	var attributes map[string]json.RawMessage
	if json.Unmarshal(payload, &attributes) != nil {
		return nil, api.ErrBadRequest.With("the payload is not a CloudEvent as JSON, which is one object; "+
			"send an array of them as %s", BatchedMode)
	}
	if err := api.CheckRepeats(payload); err != nil {
		return nil, err
	}
	e := &api.NewEvent{}
	metadata, trace := map[string]string{}, map[string]string{}
	var data json.RawMessage
	var encoded []byte
	contentType := ""
	var misspelled string // a member that holds the data under another name
	for name, raw := range attributes {
		if name == "data" {
			data = raw
			continue
		}
		if string(raw) == "null" { // as if it were not there (CloudEvents' JSON format 1.0.2, 2.1)
			continue
		}
		if strings.ContainsRune(name, utf8.RuneError) {
			return nil, api.ErrBadRequest.With("the name of attribute %q is not valid Unicode; use a-z and 0-9", name)
		}
		if isCondition(name, raw) {
			return nil, api.ErrBadRequest.With("a CloudEvent cannot have %s; nothing was written; "+
				"send the header Expected-Version, or an append with events", name)
		}
		var text string
		if json.Unmarshal(raw, &text) != nil {
			text = string(raw) // CloudEvents attributes may also be numbers or booleans
		} else if err := checkUnchanged(name, text, raw); err != nil {
			return nil, err
		}
		if strings.EqualFold(name, "specversion") && text != "1.0" {
			return nil, api.ErrBadRequest.With("%s is %q; 1.0 is known", name, text)
		}
		// General JSON mappers spell these two with capitals. As extensions, they would not identify the event.
		if lower := strings.ToLower(name); (lower == "id" || lower == "source") && attributes[lower] == nil {
			name = lower
		}
		if r.Warning = Join(r.Warning, warningOfAttribute(name)); name == "time" {
			r.Warning = Join(r.Warning, ofTime(text))
		}
		switch name {
		case "id":
			e.ID, r.Warning = text, Join(r.Warning, r.ofID(raw))
		case "type":
			e.Type = text
		case "specversion":
		case "data_base64":
			bytes, err := base64.StdEncoding.DecodeString(text)
			if err != nil {
				return nil, api.ErrBadRequest.With("data_base64 is not base64: %v", err)
			}
			encoded = bytes
		case "datacontenttype":
			contentType = text
		case "tags":
			var err *api.Error
			if e.Tags, err = tagsOf(text); err != nil {
				return nil, err
			}
		default:
			if namesData.MatchString(name) && strings.ContainsFunc(name, isNoAttributeLetter) {
				misspelled = name
			}
			if header := "ce-" + name; IsTraceAttribute(header) {
				trace[header] = text
			} else {
				metadata[header] = text
			}
		}
	}
	if encoded != nil && string(data) == "null" {
		data = nil
	}
	if misspelled != "" && encoded == nil && (data == nil || string(data) == "null") {
		return nil, api.ErrBadRequest.With("the CloudEvent has %s; name it data or data_base64, "+
			"as the JSON format of an SDK does", misspelled)
	}
	if data != nil && encoded != nil {
		return nil, api.ErrBadRequest.With("the CloudEvent has data and data_base64; send one of them")
	}
	var text string
	switch {
	case data != nil && !declaresJSON(mediaTypeOf(contentType)) && json.Unmarshal(data, &text) == nil:
		if err := checkUnchanged("data", text, data); err != nil {
			return nil, err
		}
		e.DataBase64 = []byte(text) // the text itself, without JSON's quoting
		if strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf }) ||
			strings.Contains(strings.ToLower(contentType), "utf-16") {
			contentType = WithCharset(contentType, "utf-8")
		}
	case data != nil:
		e.Data = data
	case contentType == "" &&
		!(api.ValidJSON(encoded) && utf8.Valid(encoded) && bytes.Equal(api.CompactJSON(encoded), encoded)):
		e.DataBase64 = encoded // data_base64 means bytes, which may be stored as JSON only if that changes none of them
	default:
		if err := setBody(e, mediaTypeOf(contentType), encoded); err != nil {
			return nil, err
		}
	}
	if needsType(e, contentType) {
		metadata["content-type"] = contentType
	}
	if e.Type == "" {
		return nil, api.ErrBadRequest.With("the CloudEvent has no type")
	}
	if err := setMetadata(e, metadata); err != nil {
		return nil, err
	}
	addTrace(e, traceOf(trace))
	return e, nil
}

// namesData matches the members for data as general JSON mappers spell them, such as dataBase64.
var namesData = regexp.MustCompile(`(?i)^data([-_]?base[-_]?64)?$`)

// expectedName matches the expected version as people and other event stores spell it, as in ES-ExpectedVersion.
var expectedName = regexp.MustCompile(`(?i)(^|[-_])expected[-_]?(stream[-_]?)?(version|revision)$`)

// NamesVersion reports whether a header stands for Expected-Version. A valid attribute of a CloudEvent does not: it
// may have come with the event from elsewhere.
func NamesVersion(header string) bool {
	name, isAttribute := strings.CutPrefix(header, "ce-")
	return (!isAttribute || strings.ContainsFunc(name, isNoAttributeLetter)) && expectedName.MatchString(name)
}

func isNoAttributeLetter(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }

// isCondition reports whether a member of a CloudEvent is meant as a condition of the append. No valid attribute has
// such a name or value.
func isCondition(name string, value json.RawMessage) bool {
	return NamesVersion("ce-"+name) || strings.EqualFold(name, "conditions") && (value[0] == '[' || value[0] == '{')
}

// checkUnchanged refuses a string attribute if decoding its JSON form, raw, to text has lost something.
func checkUnchanged(name, text string, raw json.RawMessage) *api.Error {
	if !strings.ContainsRune(text, utf8.RuneError) {
		return nil
	}
	object, err := api.Marshal(map[string]json.RawMessage{name: raw})
	if err != nil {
		return api.AsError(err)
	}
	return api.Unmarshal(object, new(map[string]string))
}

// batchedEvents reads a JSON array of CloudEvents (JSON format 1.0.2, 4).
func (r *Request) batchedEvents(payload []byte) ([]api.NewEvent, *api.Error) {
	payload, flaw := api.ReadJSON(payload)
	if flaw != "" {
		return nil, api.ErrBadRequest.With("the payload is not a JSON array of CloudEvents, which %s says it is: %s",
			BatchedMode, flaw)
	}
	var batch []json.RawMessage
	if json.Unmarshal(payload, &batch) != nil || batch == nil {
		return nil, api.ErrBadRequest.With("the payload is not a JSON array of CloudEvents, which %s says it is; "+
			"send a single one as %s", BatchedMode, StructuredMode)
	}
	if len(batch) > api.MaxAppendEvents {
		return nil, api.ErrTooLarge.With("%d events; at most %d go into one append; split it",
			len(batch), api.MaxAppendEvents)
	}
	events := make([]api.NewEvent, 0, len(batch))
	for i, raw := range batch {
		e, err := r.structuredEvent(raw)
		if err != nil {
			return nil, err.With("[%d]: %s", i, err.Description)
		}
		events = append(events, *e)
	}
	return events, nil
}

package form

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"strings"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
)

// The media types of a single CloudEvent in JSON and of a batch, and the prefix of all CloudEvents formats.
// The prefix alone stands for JSON (NATS binding 1.0.3, 3).
const (
	StructuredMode = "application/cloudevents+json"
	BatchedMode    = "application/cloudevents-batch+json"
	anyFormat      = "application/cloudevents"
)

func hasAttributes(h map[string]string) bool {
	for k := range h {
		if strings.HasPrefix(k, "ce-") {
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
		case k == "ce-id", k == "ce-type", k == "ce-specversion", k == "ce-tags", k == "ce-datacontenttype", isTrace(k):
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

// tagsOf reads tags that are separated by commas, or are a JSON list.
func tagsOf(list string) (tags []string, _ *api.Error) {
	switch {
	case list == "":
	case list[0] != '[' && list[0] != '{' || !json.Valid([]byte(list)):
		for tag := range strings.SplitSeq(list, ",") {
			tags = append(tags, strings.TrimSpace(tag))
		}
	case json.Unmarshal([]byte(list), &tags) != nil:
		return nil, api.ErrBadRequest.With("tags must be a list of strings, or one string with commas")
	}
	return tags, nil
}

// isStructured reports whether a payload that came without a content type is nevertheless a CloudEvent in
// structured mode, which is how the CloudEvents Go SDK sends it over NATS. Our append request has no
// specversion.
func isStructured(payload []byte) bool {
	if !bytes.Contains(payload, []byte(`"specversion"`)) && !isUTF16(payload) { // fast path for most payloads
		return false
	}
	payload, _ = api.ReadJSON(payload)
	var probe struct {
		SpecVersion *string         `json:"specversion"`
		Events      json.RawMessage `json:"events"`
	}
	return json.Unmarshal(payload, &probe) == nil && probe.SpecVersion != nil && probe.Events == nil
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

// declaresJSON reports whether the data of a structured event is a JSON value rather than text wrapped in a
// JSON string (CloudEvents' JSON format 1.0.2, 3.1.1).
func declaresJSON(mediaType string) bool {
	return isJSON(mediaType) || strings.HasSuffix(mediaType, "/json")
}

func setMetadata(e *api.NewEvent, metadata map[string]string) *api.Error {
	if len(metadata) == 0 {
		return nil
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
	payload, flaw := api.ReadJSON(payload)
	if flaw != "" {
		return nil, api.ErrBadRequest.With("the payload is not a CloudEvent as JSON: %s", flaw)
	}
	var attributes map[string]json.RawMessage
	if json.Unmarshal(payload, &attributes) != nil {
		return nil, api.ErrBadRequest.With("the payload is not a CloudEvent as JSON, which is one object; "+
			"send an array of them as %s", BatchedMode)
	}
	e := &api.NewEvent{}
	metadata, trace := map[string]string{}, map[string]string{}
	var data json.RawMessage
	var encoded []byte
	contentType := ""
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
		var text string
		if json.Unmarshal(raw, &text) != nil {
			text = string(raw) // CloudEvents attributes may also be numbers or booleans
		} else if err := checkUnchanged(name, text, raw); err != nil {
			return nil, err
		}
		switch name {
		case "id":
			e.ID = text
		case "type":
			e.Type = text
		case "specversion":
			if text != "1.0" {
				return nil, api.ErrBadRequest.With("specversion is %q; 1.0 is known", text)
			}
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
			if header := "ce-" + name; isTrace(header) {
				trace[header] = text
			} else {
				metadata[header] = text
			}
		}
	}
	if encoded != nil && string(data) == "null" {
		data = nil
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
func batchedEvents(payload []byte) ([]api.NewEvent, *api.Error) {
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
		e, err := StructuredEvent(raw)
		if err != nil {
			return nil, err.With("[%d]: %s", i, err.Description)
		}
		events = append(events, *e)
	}
	return events, nil
}

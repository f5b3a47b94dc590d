package api

import (
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Headers of an append that identify what caused it. They are stored under the same names in the metadata of
// its events, unless an event has its own values, and are published again with live events. The corresponding
// CloudEvents extensions have the same names without the hyphen.
const (
	HeaderTraceparent = "traceparent" // W3C Trace Context
	HeaderTracestate  = "tracestate"
	HeaderCorrelation = "correlation-id" // shared by all events of one conversation
	HeaderCausation   = "causation-id"   // the id of the event or command that caused this one
)

// TraceHeaders lists the headers that identify what caused an append.
var TraceHeaders = []string{HeaderTraceparent, HeaderTracestate, HeaderCorrelation, HeaderCausation}

// MaxTraceHeader is the maximum length, in bytes, of the value of a trace header.
const MaxTraceHeader = 512

// ExtensionOf returns the name of the CloudEvents extension for a trace header.
func ExtensionOf(header string) string { return strings.ReplaceAll(header, "-", "") }

// CheckTraceHeader returns nil when value may be kept: at most MaxTraceHeader bytes of UTF-8
// without control characters.
func CheckTraceHeader(name, value string) *Error {
	return checkField("header "+name, value, MaxTraceHeader)
}

// FitTracestate shortens a W3C tracestate to at most MaxTraceHeader bytes. A value that fits is returned
// unchanged. Otherwise whole entries are dropped: first those of more than 128 bytes, then those at the end
// (W3C Trace Context, "tracestate Limits").
func FitTracestate(value string) string {
	if value == "" || CheckTraceHeader(HeaderTracestate, value) == nil {
		return value
	}
	const long = 128
	var entries []string
	size := -1 // no comma follows the last entry
	for entry := range strings.SplitSeq(value, ",") {
		entry = strings.Trim(entry, " \t")
		if entry != "" && checkText(HeaderTracestate, entry) == nil {
			entries = append(entries, entry)
			size += len(entry) + 1
		}
	}
	for i := len(entries) - 1; i >= 0 && size > MaxTraceHeader; i-- {
		if len(entries[i]) > long {
			size -= len(entries[i]) + 1
			entries[i] = ""
		}
	}
	entries = slices.DeleteFunc(entries, func(entry string) bool { return entry == "" })
	for size > MaxTraceHeader {
		size -= len(entries[len(entries)-1]) + 1
		entries = entries[:len(entries)-1]
	}
	return strings.Join(entries, ",")
}

// CloudAttributes returns the event's CloudEvents attributes, by name: the required ones, subject (the
// stream), time, datacontenttype, and the extensions version, position and tags. Attributes that came with
// the event are returned unchanged. If it came with another subject, version or position, those are in
// originalsubject, originalversion and originalposition. source is used if the event came without a source.
func (e *Event) CloudAttributes(source string) map[string]string {
	a := map[string]string{"source": source, "time": FormatTime(e.Time), "datacontenttype": "application/json"}
	if e.Data == nil {
		a["datacontenttype"] = "application/octet-stream"
	}
	if len(e.Metadata) > 0 {
		var metadata map[string]any
		_ = json.Unmarshal(e.Metadata, &metadata) // the metadata was validated when the event was appended
		for key, value := range metadata {
			text, ok := value.(string)
			// Metadata that was sent as JSON may contain values that are not valid in a header.
			if !ok || strings.ContainsAny(text, "\r\n\x00") {
				continue
			}
			name, ok := strings.CutPrefix(key, "ce-")
			// Attribute names must be in lower case (CloudEvents 1.0.2, "Attribute Naming Convention"), but
			// some senders use upper case.
			if lower := strings.ToLower(name); ok && name != lower {
				_, given := metadata["ce-"+lower]
				_, ours := a[lower]
				name, ok = lower, !given && !ours
			}
			// Attributes that are already set, and dataschema, must not be empty.
			if text == "" && (a[name] != "" || name == "dataschema") {
				continue
			}
			if name == "time" {
				t, valid := ParseTime(text, nil)
				ok = ok && valid && CheckEventTime(t, e.Time) == nil
			}
			if ok && isAttribute(name) {
				a[name] = text
			}
		}
		if text, ok := metadata["content-type"].(string); ok && text != "" && !strings.ContainsAny(text, "\r\n\x00") {
			if e.Data != nil { // it is stored as UTF-8
				text = charset.ReplaceAllStringFunc(text, func(parameter string) string {
					if strings.Contains(strings.ToLower(parameter), "utf-8") {
						return parameter
					}
					return ""
				})
			}
			a["datacontenttype"] = text
		}
		for _, h := range TraceHeaders {
			if text, ok := metadata[h].(string); ok && text != "" && checkText(h, text) == nil {
				a[ExtensionOf(h)] = text
			}
		}
	}
	a["specversion"], a["id"], a["type"] = "1.0", e.ID, e.Type
	displace(a, "subject", e.Stream)
	displace(a, "version", strconv.FormatUint(e.Version, 10))
	displace(a, "position", strconv.FormatUint(e.Position, 10))
	if len(e.Tags) > 0 {
		a["tags"] = strings.Join(e.Tags, ",")
	}
	return a
}

var charset = regexp.MustCompile(`(?i);\s*charset=[^;]*`)

// displace sets an attribute. Another value that came with the event moves to the extension "original" + name, unless
// an earlier store has set that.
func displace(a map[string]string, name, value string) {
	if sent := a[name]; sent != "" && sent != value && a["original"+name] == "" {
		a["original"+name] = sent
	}
	a[name] = value
}

// isAttribute reports whether name may name a CloudEvents attribute: lower-case letters and digits.
func isAttribute(name string) bool {
	for i := 0; i < len(name); i++ {
		if c := name[i]; (c < 'a' || c > 'z') && (c < '0' || c > '9') {
			return false
		}
	}
	return name != "" && name != "data"
}

// CloudEvent returns the event as a CloudEvent in structured mode: one JSON object, of media type
// application/cloudevents+json.
func (e *Event) CloudEvent(source string) ([]byte, error) {
	object := map[string]any{}
	attributes := e.CloudAttributes(source)
	for name, value := range attributes {
		object[name] = value
	}
	switch {
	// If the media type is not JSON, data must be a string (JSON format 1.0.2, 3.1.1). Any other value is
	// sent as the bytes that binary mode would carry.
	case e.Data != nil && e.Data[0] != '"' && !isJSONType(attributes["datacontenttype"]):
		object["data_base64"] = []byte(e.Data)
	case e.Data != nil:
		object["data"] = e.Data
	case e.DataBase64 != nil:
		object["data_base64"] = e.DataBase64
	}
	return marshal(object)
}

// isJSONType reports whether a media type says that data is JSON: */json or */*+json.
func isJSONType(contentType string) bool {
	t, _, _ := strings.Cut(contentType, ";")
	t = strings.ToLower(strings.TrimSpace(t))
	return t == "" || strings.HasSuffix(t, "/json") || strings.HasSuffix(t, "+json")
}

package httpapi

import (
	"cmp"
	"encoding/json"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/hosts"
	"github.com/quorate/quorate/natsbus/form"
)

// root begins the path of every request.
const root = "/v1/"

// subjectOf returns the subject that a decoded path stands for. It has no wildcard, space or control
// character, and its verb exists.
func subjectOf(subjects api.Subjects, path string) (string, api.Subject, *api.Error) {
	const example = "/v1/orders.read.stream.order-42"
	rest, ok := strings.CutPrefix(path, root)
	if !ok || rest == "" {
		return "", api.Subject{},
			api.ErrUnknownVerb.With("a path is /v1/ and a subject without its prefix, as in %s; %s lists all",
				example, specPath)
	}
	subject := subjects.Of(rest)
	s, err := subjects.Parse(subject)
	if err != nil {
		if _, withPrefix := subjects.Parse(rest); withPrefix == nil {
			return "", s, api.ErrBadSubject.With("the path has the subject's prefix; leave it out, as in %s", example)
		}
		if first, _, _ := strings.Cut(rest, "."); strings.Contains(first, "/") {
			return "", s, api.ErrBadSubject.With("dots separate the parts of a subject, as in %s", example)
		}
		return "", s, err
	}
	if _, known := api.FindVerb(s); !known {
		if s.Class == api.ClassEvent {
			return "", s, api.ErrUnknownVerb.With("live events are not served over HTTP; "+
				"to follow a store, ask %s.read.all with Accept: %s", s.Store, eventStream)
		}
		return "", s, api.UnknownVerb(s)
	}
	if s.Name != "" { // the most permissive name check; each verb applies its own later
		if err := api.CheckStreamName(s.Name); err != nil {
			return "", s, err
		}
	}
	return subject, s, nil
}

// passed lists the HTTP headers that are forwarded to NATS, besides preconditions and the attributes of a
// CloudEvent. No other header is forwarded, because the NATS server identifies the requesting user in a header.
var passed = append([]string{"tags", "nats-msg-id", api.HeaderIncarnation, api.HeaderHistory}, api.TraceHeaders[:]...)

// headersOf returns the NATS headers of a request, or nil if it has none.
func headersOf(h http.Header, asked api.Subject, body []byte) (nats.Header, *api.Error) {
	out, err := preconditionsOf(h, asked)
	if err = cmp.Or(err, checkSchema(h)); err != nil || asked.Class == api.ClassRead {
		return nil, err
	}
	attributes := false
	for name, values := range h {
		key := keyOf(name)
		attribute := strings.HasPrefix(key, "ce-")
		if !attribute && key != "idempotency-key" && !slices.Contains(passed, key) {
			continue
		}
		isTrace := slices.Contains(api.TraceHeaders, key) || form.IsTraceAttribute(key) // these never refuse an append
		if strings.HasSuffix(key, api.HeaderTraceparent) && isTrace {
			values = strings.Split(strings.Join(values, ", "), ", ") // fetch joins a repeated header
		}
		if attribute && key != "ce-tags" && !isTrace &&
			slices.ContainsFunc(values, func(v string) bool { return v != values[0] }) {
			return nil, api.ErrBadRequest.With("header %s has several values; nothing was written; send one", name)
		}
		attributes = attributes || attribute && !isTrace
		for _, value := range values {
			to := key
			if attribute && !fromKnative(h) { // it does not encode them
				value = decodeAttribute(value)
			} else if key == "idempotency-key" {
				copies := slices.Compact(strings.Split(value, ", ")) // fetch joins a repeated header
				if len(copies) == 1 {
					value = copies[0]
				}
				to, value = "nats-msg-id", unquote(value)
			}
			if !utf8.ValidString(value) ||
				strings.ContainsFunc(value, func(r rune) bool { return unicode.IsControl(r) && r != '\t' }) {
				if isTrace {
					continue
				}
				return nil, api.ErrBadRequest.With("header %s has a control character, or is not UTF-8; "+
					"nothing was written", name)
			}
			value = form.WithoutTokens(key, value) // Compat 0.4.0: its leaders keep them
			if attribute && !form.IsList(key) && strings.Trim(value, " \t") != value {
				out = with(out, form.Padded+to, url.PathEscape(value))
			}
			out = with(out, to, value)
		}
	}
	if ids := out["nats-msg-id"]; len(slices.Compact(ids)) > 1 {
		return nil, api.ErrBadRequest.With("the request has several idempotency keys; send one")
	} else if len(ids) > 0 && strings.Trim(ids[0], " \t") == "" {
		delete(out, "nats-msg-id")
	} else if len(ids) > 0 {
		out["nats-msg-id"] = ids[:1]
	}
	if (hosts.ShowsProxy(h) || isBrowser(h) && h["Origin"] != nil) && takesKey(asked) {
		out = with(out, form.MayRepeat, "true")
	}
	contentType := h.Get("Content-Type")
	if attributes {
		contentType = contentTypeOf(contentType, out.Get("ce-datacontenttype"), body)
	}
	if attributes && contentType != "" || strings.HasPrefix(strings.ToLower(contentType), "application/cloudevents") {
		out = with(out, "content-type", contentType)
	}
	return out, nil
}

// contentTypeOf returns the content type that the sender has meant, or "" for none or the declared one. A library sends
// a type of its own, but knows best in which charset it has encoded the body.
func contentTypeOf(sent, declared string, body []byte) string {
	lower := strings.ToLower(sent)
	if !isDefaultType(lower) {
		return sent
	}
	isForm, isDeclared := strings.HasPrefix(lower, form.TypeOfForm), declared != "" && !isDefaultType(declared)
	if meansJSON := isDeclared && form.IsJSON(declared); isForm || meansJSON {
		if _, flaw := api.ReadJSON(body); flaw == "" || isForm && json.Valid(body) { // the node refuses bad UTF-8
			return ""
		} else if meansJSON {
			return sent
		}
	}
	if !isDeclared {
		return sent
	}
	_, parameters, _ := mime.ParseMediaType(sent)
	if meant := form.WithCharset(declared, parameters["charset"]); meant != declared {
		return meant
	}
	return ""
}

// isDefaultType reports whether HTTP libraries send this content type, in lower case, if the program names none.
func isDefaultType(contentType string) bool {
	media, _, _ := strings.Cut(contentType, ";")
	media = strings.TrimSpace(media)
	return media == form.TypeOfForm || media == "text/plain" || media == "application/octet-stream"
}

// decodeAttribute reads the value of a ce- header as CloudEvents' HTTP binding 1.0.2 specifies (3.1.3.2).
// Some SDKs do not encode values, so one that does not decode to UTF-8 is taken as it is.
func decodeAttribute(value string) string {
	value = unquote(value)
	if decoded, err := url.PathUnescape(value); err == nil && utf8.ValidString(decoded) {
		return decoded
	}
	return value
}

// unquote returns what a quoted string of HTTP stands for, and any other value as it is.
func unquote(value string) string {
	if len(value) < 2 || value[0] != '"' {
		return value
	}
	var text []byte
	for i := 1; i < len(value); i++ {
		switch c := value[i]; {
		case c == '"' && i == len(value)-1:
			return string(text)
		case c == '"':
			return value
		case c == '\\' && i+1 < len(value):
			i++
		}
		text = append(text, value[i])
	}
	return value
}

// waitOf returns the request's wait_ms, and whether it may wait at a node. A read with min_position may do so within
// the usual time for an answer.
func waitOf(s api.Subject, payload []byte) (ms int, mayWait bool) {
	var asked struct {
		WaitMS      int    `json:"wait_ms"`
		MinPosition uint64 `json:"min_position"`
	}
	if s.Class == api.ClassRead || s.IsFetch() {
		// The node refuses an invalid payload at once. But it may read one that this does not, as in UTF-16.
		if len(payload) > 0 && api.UnmarshalReply(payload, &asked) != nil {
			return api.MaxWait, true
		}
	}
	return min(max(asked.WaitMS, 0), api.MaxWait), asked.WaitMS > 0 || asked.MinPosition > 0 || s.IsFetch()
}

// prefersStream reports whether the request names server-sent events, and gives JSON no higher weight
// (RFC 9110, 12.5.1).
func prefersStream(h http.Header) bool {
	weights := map[string]float64{}
	for entry := range strings.SplitSeq(strings.ToLower(strings.Join(h["Accept"], ",")), ",") {
		media, parameters, _ := strings.Cut(entry, ";")
		media = strings.TrimSpace(media)
		weights[media] = 1
		for parameter := range strings.SplitSeq(parameters, ";") {
			text, isWeight := strings.CutPrefix(strings.TrimSpace(parameter), "q=")
			if q, err := strconv.ParseFloat(text, 64); isWeight && err == nil {
				weights[media] = q
			}
		}
	}
	stream := weights[eventStream]
	for _, media := range []string{"application/json", "application/*", "*/*"} { // the most specific one counts
		if q, named := weights[media]; named {
			return stream > 0 && stream >= q
		}
	}
	return stream > 0
}

// checkTrailers refuses a trailer that would count as a header. One that is only announced is refused too, since a
// proxy may have dropped it.
func checkTrailers(r *http.Request, asked api.Subject) *api.Error {
	names := slices.AppendSeq(slices.Clone(r.Header["Trailer"]), maps.Keys(r.Trailer))
	if len(names) == 0 {
		return nil
	}
	trailers := http.Header{}
	for name := range strings.SplitSeq(strings.Join(names, ","), ",") {
		trailers.Set(strings.TrimSpace(name), "1")
	}
	if late, err := headersOf(trailers, asked, nil); len(late) > 0 || err != nil {
		return api.ErrBadRequest.With("a trailer cannot be checked; nothing was written; send it as a header")
	}
	return nil
}

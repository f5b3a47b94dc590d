package httpapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
)

// The parameters that are not fields of a request.
const (
	tokenParameter  = "access_token"  // RFC 6750, 2.3
	resumeParameter = "last_event_id" // for a new EventSource, which cannot set the header
	marksParameter  = "history"       // asks for ids with marks
	nameParameter   = "name"          // instead of the end of the path, which a proxy may normalize
)

// nameElsewhere may end a path that comes with nameParameter. A generated client cannot leave that part out. It is no
// valid name, so the request fails if a proxy drops the parameter.
const nameElsewhere = "*"

// tokenOf removes the parameter tokenParameter, and returns its value. An empty or repeated one does not count.
func tokenOf(parameters url.Values) (string, *api.Error) {
	tokens := slices.Compact(slices.DeleteFunc(parameters[tokenParameter], func(t string) bool { return t == "" }))
	delete(parameters, tokenParameter)
	if len(tokens) > 1 {
		return "", errSeveralTokens
	}
	return cmp.Or(tokens...), nil
}

// withName removes the parameter nameParameter, and returns the path with that name at its end.
func withName(path string, parameters url.Values) (string, *api.Error) {
	names, given := parameters[nameParameter]
	if !given {
		return path, nil
	}
	if path == root+"config.read.schemas" { // it is a field of this request
		return path, nil
	}
	delete(parameters, nameParameter)
	path = strings.TrimSuffix(path, "."+nameElsewhere)
	s, err := api.Subjects{}.Parse(api.Subjects{}.Of(strings.TrimPrefix(path, root)))
	switch verb, known := api.FindVerb(s); {
	case err != nil || !known: // subjectOf reports it
		return path, nil
	case verb.Name == "":
		return "", api.ErrBadRequest.With("%s.%s takes no name; leave the parameter %s out",
			s.Class, s.Verb, nameParameter)
	case len(names) > 1 || s.Name != "":
		return "", api.ErrBadRequest.With("the request has several names; nothing was written; "+
			"send one, in the path or in the parameter %s", nameParameter)
	}
	return path + "." + names[0], api.CheckStreamName(names[0])
}

// lastEventID removes the parameters with which EventSource and its polyfills resume, and returns the newest id. A
// library may repeat the header or the parameter that the page has given it, and add its own in either place.
func lastEventID(h http.Header, parameters url.Values) (id string) {
	var given []string
	for _, name := range []string{resumeParameter, "lastEventId", "evs_last_event_id"} {
		given = append(given, parameters[name]...)
		delete(parameters, name)
	}
	maps.DeleteFunc(parameters, func(name string, _ []string) bool { return strings.HasPrefix(name, "evs_") })
	for _, name := range []string{"X-Last-Event-Id", "Lasteventid", "Last_event_id", "Last-Event-Id"} {
		given = append(given, strings.Split(strings.Join(h[name], ","), ",")...)
	}
	for _, value := range given {
		// No message has the id 0-0, so it can only be a client's initial value.
		if value = strings.TrimSpace(value); value != "" && value != "0-0" && !precedes(value, id) {
			id = value
		}
	}
	if _, err := strconv.ParseUint(id, 10, 64); err != nil {
		return id
	}
	var incarnation uint64 // a bare number does not lift its check
	for _, value := range given {
		if c := new(cursor); c.resumeAfter(value) == nil {
			incarnation = max(incarnation, c.request.Incarnation)
		}
	}
	return strings.TrimPrefix(fmt.Sprint(incarnation, "-", id), "0-")
}

// precedes reports whether both ids are valid, and a is the earlier one. A follower continues in a restored store,
// which has a higher incarnation.
func precedes(a, b string) bool {
	var x, y cursor
	if x.resumeAfter(a) != nil || y.resumeAfter(b) != nil {
		return false
	}
	if of, other := x.request.Incarnation, y.request.Incarnation; of != other && min(of, other) > 0 {
		return of < other
	}
	return *x.request.From < *y.request.From || *x.request.From == *y.request.From && y.marked && !x.marked
}

// markHeader is like marksParameter, and has the mark of the last id apart, or "none". A node of 0.4.0 ignores it.
const markHeader = "Last-Event-History"

// resumptionOf removes the parameters about the ids of server-sent events, and returns what the request says of them.
func resumptionOf(h http.Header, parameters url.Values) (r resumption, _ *api.Error) {
	r.lastID = strings.Clone(lastEventID(h, parameters)) // the stream outlives the headers
	if r.lastID == "0" {
		r.lastID, r.zero = "", true
	}
	if parameters.Has(marksParameter) && prefersStream(h) {
		defer parameters.Del(marksParameter)
		var err error
		if r.marked, err = strconv.ParseBool(cmp.Or(parameters.Get(marksParameter), "true")); err != nil {
			return r, api.ErrBadRequest.With("parameter %s must be true or false", marksParameter)
		}
	}
	apart := h.Get(markHeader)
	if apart != "" && apart != "none" && strings.Count(r.lastID, "-") == 1 {
		r.lastID += "-" + apart
	}
	r.marked = r.marked || apart != ""
	return r, nil
}

// field is a field of a message's JSON.
type field struct {
	name string
	of   reflect.Type // the field's type, with pointers dereferenced
}

// fieldsOf yields the fields of a struct, with those of the structs that it embeds.
func fieldsOf(t reflect.Type) iter.Seq[field] {
	return func(yield func(field) bool) {
		for _, f := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			of := f.Type
			if of.Kind() == reflect.Pointer {
				of = of.Elem()
			}
			if name != "" && name != "-" && !yield(field{name, of}) {
				return
			}
		}
	}
}

// payloadOf returns the JSON object that a URL's parameters stand for. A parameter that the request
// does not have is passed on, so that the node refuses it as it does over NATS.
func payloadOf(request reflect.Type, parameters url.Values) ([]byte, *api.Error) {
	fields := slices.Collect(fieldsOf(request))
	object := make(map[string]json.RawMessage, len(parameters))
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		values, of := parameters[name], reflect.Type(nil)
		// Names are matched case-insensitively, as the node does.
		if i := slices.IndexFunc(fields, func(f field) bool { return strings.EqualFold(f.name, name) }); i >= 0 {
			of = fields[i].of
		}
		switch isList := of == reflect.TypeFor[[]string]() || of == reflect.TypeFor[api.NameSet](); {
		case slices.ContainsFunc(values, func(v string) bool { return !utf8.ValidString(v) }):
			return nil, api.ErrBadRequest.With("parameter %.80q is not UTF-8", name)
		case of == nil && name == "token":
			return nil, api.ErrBadRequest.With("a signed token goes into the parameter %s", tokenParameter)
		case of == nil:
			payload, err := json.Marshal(map[string]json.RawMessage{name: nil})
			return payload, api.AsError(err)
		case of == reflect.TypeFor[api.NameSet]() && slices.ContainsFunc(values, api.LooksLikeAList):
			return nil, api.ErrBadRequest.With("parameter %s has a comma or a bracket; repeat it for each name, "+
				"or use POST if a name has one", name)
		case isList && !strings.EqualFold(name, "contains"):
			object[name], _ = json.Marshal(unpackLists(values))
		case isList:
			object[name], _ = json.Marshal(values)
		case len(values) > 1:
			return nil, api.ErrBadRequest.With("parameter %s is given %d times; send it once", name, len(values))
		case values[0] == "" && of.Kind() != reflect.Bool: // an empty value counts as omitted
		default:
			value, want := valueOf(of, values[0])
			if value == nil {
				return nil, api.ErrBadRequest.With("parameter %s is %.80q; it must be %s", name, values[0], want)
			}
			object[name] = value
		}
	}
	payload, err := json.Marshal(object)
	return payload, api.AsError(err)
}

// unpackLists replaces each value that is a list of texts in JSON with its entries.
func unpackLists(values []string) (all []string) {
	for _, value := range values {
		var list []string
		if json.Unmarshal([]byte(value), &list) != nil || len(list) == 0 {
			list = []string{value}
		}
		all = append(all, list...)
	}
	return all
}

// valueOf converts a parameter to JSON. If the parameter is invalid, it returns nil and a description of the
// expected value.
func valueOf(of reflect.Type, text string) (value []byte, want string) {
	switch kind := of.Kind(); {
	case of == reflect.TypeFor[time.Time]():
		// An unescaped + before the zone offset arrives as a space.
		if zone := len(text) - len(" 01:00"); zone > len(time.DateOnly) && text[zone] == ' ' {
			text = text[:zone] + "+" + text[zone+1:]
		}
		fallthrough
	case kind == reflect.String:
		value, _ = json.Marshal(text)
		return value, ""
	case kind == reflect.Bool:
		if on, err := strconv.ParseBool(text); err == nil || text == "" {
			return strconv.AppendBool(nil, on || text == ""), ""
		}
		return nil, "true or false"
	case kind >= reflect.Int && kind <= reflect.Uint64:
		if n, err := strconv.ParseUint(text, 10, 64); err == nil {
			return strconv.AppendUint(nil, n, 10), ""
		} else if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return strconv.AppendInt(nil, n, 10), ""
		}
		return nil, "a whole number"
	case json.Valid([]byte(text)):
		return []byte(text), ""
	}
	return nil, "JSON"
}

package form

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// maxDescription is the maximum length of an error's description, in bytes. Many descriptions quote the
// request, and the reply carries them twice.
const maxDescription = 4096

// Failure returns the reply that refuses a request: as JSON, and in the headers of NATS micro.
func Failure(asked api.Subject, err *api.Error) ([]byte, nats.Header) {
	if len(err.Description) > maxDescription {
		err = err.With("%s…", strings.ToValidUTF8(err.Description[:maxDescription], ""))
	}
	typ := api.TypeError
	if v, ok := api.FindVerb(asked); ok {
		typ = v.Reply
	}
	raw, merr := api.Marshal(api.Reply{Type: typ, Error: err})
	if merr != nil {
		raw = fmt.Appendf(nil, `{"type":%q}`, api.TypeError)
	}
	return raw, nats.Header{api.HeaderError: {headerText(err.Error())}, api.HeaderErrorCode: {strconv.Itoa(err.Code)}}
}

// headerText makes text safe for a header, and for a terminal that shows it: one line of UTF-8 without
// control characters.
func headerText(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text, "\uFFFD"))
}

const (
	warningSeparator = " | "
	// maxWarnings bounds the joined warnings of a reply. A proxy takes a node for broken if its headers exceed 4 KiB.
	maxWarnings = 2 << 10
)

// Join returns the warnings as one text, in which each stands once, so that a harmless one hides no other. Each may be
// empty, or joined itself. They are sorted, since clients log each text once.
func Join(warnings ...string) (joined string) {
	for _, warning := range warnings {
		if joined == "" {
			joined = warning
		} else if !strings.Contains(joined, warning) && len(joined)+len(warning) <= maxWarnings {
			all := strings.Split(joined+warningSeparator+warning, warningSeparator)
			slices.Sort(all)
			joined = strings.Join(slices.Compact(all), warningSeparator)
		}
	}
	return joined
}

// Split reverses Join.
func Split(joined string) []string {
	return slices.DeleteFunc(strings.Split(joined, warningSeparator), func(one string) bool { return one == "" })
}

// WithWarning returns a successful reply with one more warning, both in its JSON and in a copy of its headers.
func WithWarning(reply []byte, h nats.Header, warning string) ([]byte, nats.Header) {
	h = maps.Clone(h)
	if h == nil {
		h = nats.Header{}
	}
	if earlier := h.Get(api.HeaderWarning); earlier != "" {
		warning = Join(earlier, warning)
		field := fieldOf("warning", earlier) // it is the last field, or precedes all data of users
		if rest, isLast := bytes.CutSuffix(reply, append(field, '}')); isLast {
			reply = append(slices.Clip(rest), '}')
		} else {
			reply = bytes.Replace(reply, field, nil, 1)
		}
	}
	h.Set(api.HeaderWarning, warning)
	return WithField(reply, "warning", warning), h
}

// WithField returns a copy of a successful reply with one more field.
func WithField(reply []byte, name, value string) []byte {
	return slices.Concat(bytes.TrimSuffix(reply, []byte("}")), fieldOf(name, value), []byte("}"))
}

func fieldOf(name, value string) []byte {
	text, _ := api.Marshal(value) // cannot fail: it is a string
	return append([]byte(`,"`+name+`":`), text...)
}

// WarningBytes returns at most how much WithWarning adds to a message.
func WarningBytes(warning string) int { return 2*len(warning) + 100 }

// ErrorOf returns the refusal in a reply, or nil.
func ErrorOf(data []byte) *api.Error {
	var reply api.Reply
	if json.Unmarshal(data, &reply) != nil {
		return nil
	}
	return reply.Error
}

// RefusalIn is ErrorOf for another node's reply. It avoids decoding a page of events, because other pages
// would pile up in memory meanwhile.
func RefusalIn(m *nats.Msg) *api.Error {
	if len(m.Data) > 2*maxDescription && m.Header.Get(api.HeaderError) == "" {
		return nil
	}
	return ErrorOf(m.Data)
}

// EventHeaders returns an event's headers in CloudEvents' binary mode, plus the W3C Trace Context headers
// that identify its cause. The data's media type is in ce-datacontenttype, as the NATS binding 1.0.3
// specifies (3.1.3.1), and in content-type, where HTTP and the CloudEvents Go SDK expect it.
func EventHeaders(subjects api.Subjects, store string, e *api.Event) nats.Header {
	attributes := e.CloudAttributes(subjects.Source(store))
	h := make(nats.Header, len(attributes)+len(api.TraceHeaders))
	for name, value := range attributes {
		h["ce-"+name] = []string{value}
	}
	h["content-type"] = h["ce-datacontenttype"]
	if AnnouncesEvent(attributes["datacontenttype"]) {
		h["content-type"] = []string{"application/octet-stream"}
	}
	for _, name := range api.TraceHeaders {
		if value, ok := attributes[api.ExtensionOf(name)]; ok {
			h[name] = []string{value}
		}
	}
	return h
}

package form

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// Headers are read as NATS ADR-4 specifies: a name may repeat, and the space around a value is not part of
// it. Names are case-insensitive.

// Lower returns the headers with lower-case names. It keeps the first value of each, but joins all values
// of list headers, whose elements may be sent as separate headers (RFC 9110, 5.3). Names that differ only
// in case are taken in sorted order.
func Lower(h nats.Header) map[string]string {
	out := make(map[string]string, len(h))
	names := make([]string, 0, 16)
	for name := range h {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		for _, value := range h[name] {
			value = strings.Trim(value, " \t")
			key := strings.ToLower(name)
			old, has := out[key]
			switch {
			case !has:
				out[key] = value
			case IsList(key):
				out[key] = old + "," + value
			case strings.TrimPrefix(key, "ce-") == api.HeaderTraceparent && traceIDOf(value) != traceIDOf(old):
				out[key] = severalParents
			}
		}
	}
	for key, value := range out {
		if name, is := strings.CutPrefix(key, Padded); is && strings.HasPrefix(name, "ce-") {
			out[name], _ = url.PathUnescape(value)
		}
	}
	return out
}

// Padded begins the name of a header that repeats a CloudEvent's attribute, percent-encoded. That keeps the spaces
// around its value.
const Padded = "quorate-padded-"

// MayRepeat is a header of a write that has reached the HTTP API through a proxy, or from a browser. Such a write may
// be repeated without its sender knowing.
const MayRepeat = "quorate-may-repeat"

// traceIDOf returns the id in a traceparent, or the whole value if it has none. A client's hook and an instrumented
// HTTP library each add a header, with different spans of one trace.
func traceIDOf(parent string) string {
	if fields := strings.Split(parent, "-"); len(fields) >= 4 {
		return fields[1]
	}
	return parent
}

// IsList reports whether the header, in lower case, has a list whose elements may come in several headers.
func IsList(key string) bool {
	name := strings.TrimPrefix(key, "ce-")
	return name == "tags" || name == api.HeaderTracestate
}

// valuesOf returns all values of a header, whose name is given in lower case.
func valuesOf(h nats.Header, key string) []string {
	var all []string
	for name, values := range h {
		if strings.ToLower(name) == key {
			all = append(all, values...)
		}
	}
	return all
}

// Readable refuses a message whose headers the NATS client could not parse. The client delivers such a
// message without its headers, which may have held conditions for the write.
func Readable(m *nats.Msg) *api.Error {
	if m.Header != nil || m.Size() <= len(m.Subject)+len(m.Reply)+len(m.Data) {
		return nil
	}
	return api.ErrBadRequest.With("the headers cannot be read, and nothing was written; " +
		"each is a line of a name, a colon and a value")
}

// ExpectedVersion returns the version that the message expects of its stream or record: inPayload, or else
// the value of its header.
func ExpectedVersion(m *nats.Msg, inPayload *int64) (*int64, *api.Error) {
	inHeader, err := expectedVersion(valuesOf(m.Header, "expected-version"))
	if err == nil {
		err = sameVersion(inPayload, inHeader)
	}
	return cmp.Or(inPayload, inHeader), err
}

// IdempotencyKey returns the message's Nats-Msg-Id, which is the Idempotency-Key of an HTTP request, or "". One that
// is not UTF-8 is quoted, so that it stays the same in JSON.
func IdempotencyKey(m *nats.Msg) string {
	key := Lower(m.Header)["nats-msg-id"]
	if !utf8.ValidString(key) {
		return strconv.QuoteToASCII(key)
	}
	return key
}

// ConfigRequestID returns the message's idempotency key as the id of a change of the configuration, or "". A key
// that is no valid id is hashed.
func ConfigRequestID(m *nats.Msg) string {
	key := Lower(m.Header)["nats-msg-id"]
	if key == "" || api.CheckRequestID(key) == nil {
		return key
	}
	digest := sha256.Sum256([]byte(key))
	return hex.EncodeToString(digest[:])
}

// Incarnation returns the incarnation of the store for which the message is meant, or 0 if any will do.
func Incarnation(m *nats.Msg) (incarnation uint64, _ *api.Error) {
	for _, text := range valuesOf(m.Header, api.HeaderIncarnation) {
		n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
		if err != nil || incarnation != 0 && n != incarnation {
			return 0, api.ErrBadRequest.With("header Store-Incarnation is %.40q; send one number", text)
		}
		incarnation = n
	}
	return incarnation, nil
}

func sameVersion(inPayload, inHeader *int64) *api.Error {
	if inPayload != nil && inHeader != nil && *inPayload != *inHeader {
		return api.ErrBadRequest.With("expected_version is %d in the payload and %d in the header; send one",
			*inPayload, *inHeader)
	}
	return nil
}

func expectedVersion(values []string) (*int64, *api.Error) {
	if len(values) == 0 {
		return nil, nil
	}
	var version int64
	for i, text := range values {
		v, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
		if err != nil {
			return nil, api.ErrBadRequest.With("header Expected-Version %q is not a whole number; "+
				"use n, -1 (must not exist), -2 (any) or -4 (must exist)", text)
		}
		if i > 0 && v != version {
			return nil, api.ErrBadRequest.With("header Expected-Version is given as %d and as %d; send one", version, v)
		}
		version = v
	}
	return &version, nil
}

// CheckIncarnation refuses a write that is meant for another incarnation of the store than the one that a node has.
func CheckIncarnation(store string, wants, has uint64) *api.Error {
	switch {
	case store == api.ConfigStore || store == api.ClusterStore:
		return api.ErrBadRequest.With("only the writes of a store check the header Store-Incarnation; " +
			"nothing was written; leave it out")
	case wants == has:
		return nil
	default:
		return api.ErrPositionUnknown.With("store %s was recreated or restored since it was read, or the read was "+
			"of another cluster; this request has written nothing; read it again", store)
	}
}

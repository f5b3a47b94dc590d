package httpapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

// A sender relies on the precondition in a header, so each is honoured or refused.

const (
	expectedVersion   = "expected-version"
	jetStreamExpects  = "nats-expected-" // a prefix
	jetStreamSequence = "nats-sequence"
)

// guards are the headers that keep a write from doing harm. Idempotency-Key is not among them: 0.4.0 ignores its other
// spellings, so they must refuse nothing.
var guards = []string{"if-match", "if-none-match", "if-unmodified-since", api.HeaderIncarnation, api.HeaderHistory}

// namesBasis reports whether the header says which events a write was decided on.
func namesBasis(key string) bool { return key == api.HeaderIncarnation || key == api.HeaderHistory }

// keyOf returns a header's name in lower case. A guard is also recognized with X- or underscores.
func keyOf(name string) string {
	key := strings.ToLower(name)
	plain := strings.TrimPrefix(strings.ReplaceAll(key, "_", "-"), "x-")
	if slices.Contains(guards, plain) || strings.HasPrefix(plain, jetStreamExpects) || plain == jetStreamSequence {
		return plain
	}
	return key
}

// fromJetStream reports whether JetStream has stored the message, and so has applied its conditions.
func fromJetStream(h http.Header) bool {
	for name, values := range h {
		if values[0] != "" && keyOf(name) == jetStreamSequence {
			return true
		}
	}
	return false
}

// preconditionsOf returns the request's preconditions as NATS headers, or nil if it has none.
func preconditionsOf(h http.Header, asked api.Subject) (out nats.Header, _ *api.Error) {
	applied := sync.OnceValue(func() bool { return fromJetStream(h) })
	for name, values := range h {
		key := keyOf(name)
		switch {
		case asked.Class == api.ClassRead:
			if key == "if-match" && values[0] != "*" || key == "if-none-match" && values[0] == "*" ||
				key == "if-unmodified-since" || namesBasis(key) || form.NamesVersion(key) {
				return nil, api.ErrBadRequest.With("a read checks no precondition; "+
					"leave the header %s out, and use incarnation or min_position", name)
			}
			continue
		case key == "if-match", key == "if-none-match":
			version, ok := versionOf(key, strings.Join(values, ","))
			if !ok {
				return nil, api.ErrBadRequest.With(`header %s is %.80q; nothing was written; send If-Match: "n" `+
					`for the version n, If-Match: * (must exist) or If-None-Match: * (must not exist)`, name, values)
			}
			key, values = expectedVersion, []string{strconv.FormatInt(version, 10)}
			if version >= 0 && (asked.Verb == "append" || changesDeleted(asked)) {
				out = with(out, form.MustExist, "true")
			}
		case form.NamesVersion(key):
			key = expectedVersion
		case namesBasis(key) && (asked.Class != api.ClassWrite || asked.Store == api.ConfigStore):
			return nil, api.ErrBadRequest.With("header %s cannot be checked here; nothing was written", name)
		case strings.HasPrefix(key, jetStreamExpects) && !applied():
			if asked.Verb == "append" {
				break
			}
			fallthrough
		case key == "if-unmodified-since", key == "if":
			return nil, api.ErrBadRequest.With("header %s cannot be checked here; nothing was written; "+
				"send Expected-Version instead", name)
		default:
			continue
		}
		if key == expectedVersion && !expects(asked) {
			return nil, api.ErrBadRequest.With("%s.%s has no version to compare; nothing was written; "+
				"leave the header %s out", asked.Class, asked.Verb, name)
		}
		out = with(out, key, values...)
	}
	return out, nil
}

// with adds values to the headers, which may be nil.
func with(h nats.Header, key string, values ...string) nats.Header {
	if h == nil {
		h = nats.Header{}
	}
	h[key] = append(h[key], values...)
	return h
}

// versionOf returns the expected version that If-Match or If-None-Match stands for. An entity tag is a version.
func versionOf(header, value string) (version int64, ok bool) {
	switch {
	case header == "if-none-match":
		return api.ExpectNoStream, value == "*"
	case value == "*":
		return api.ExpectExists, true
	}
	version, err := strconv.ParseInt(unquote(value), 10, 64)
	return version, err == nil && version >= api.ExpectNoStream
}

// withoutMustExist returns the error that the sender gets if the condition of form.MustExist has failed, of which it
// knows nothing. Otherwise it returns nil.
func withoutMustExist(stream string, err *api.Error) *api.Error {
	n := len(err.Failed) - 1 // that condition is the last
	if n < 0 || err.Failed[n].Stream != stream || *err.Failed[n].ExpectedVersion != api.ExpectExists {
		return nil
	}
	actual := err.Failed[n].ActualVersion
	failed := errMissing(stream, actual)
	if own := slices.DeleteFunc(err.Failed[:n], func(c api.FailedCondition) bool { return c.Index < 0 }); len(own) > 0 {
		failed = api.ErrCondition.With("%s; conditions do not hold either, see failed", failed.Description)
		failed.Failed = append([]api.FailedCondition{{Index: -1, Stream: stream, ActualVersion: actual}}, own...)
	}
	failed.ActualVersion = actual
	return failed
}

// changesDeleted reports whether a verb can end a deleted stream for good. A change of metadata is not among them: it
// may be a retry, and If-Match has a warning there.
func changesDeleted(s api.Subject) bool {
	verb, _ := api.FindVerb(s)
	return verb.Scope == api.ScopeStore && (s.Verb == "delete" || s.Verb == "erase")
}

// checkNotDeleted does for those verbs what form.MustExist does for an append. It need not be atomic with the write:
// a deletion in between is concurrent, and a stream that returns has another version.
func (x *exchange) checkNotDeleted(ctx context.Context, payload []byte) *api.Error {
	if !x.mustExist || !changesDeleted(x.asked) || !x.caller.may(x.asked) {
		return nil
	}
	if x.asked.Verb == "delete" {
		var q api.DeleteStreamRequest
		if err := x.decode(len(payload), func() *api.Error { return api.Unmarshal(payload, &q) }); !q.Hard {
			return err // it would change nothing, and may be a retry
		}
	}
	reply, err := x.aside("metadata", x.asked.Name).ask(ctx, nil)
	var state api.StreamStateResponse
	if err == nil {
		err = cmp.Or(api.AsError(api.UnmarshalReply(reply.Data, &state)), state.Error)
	}
	if err != nil && err.Retryable() { // the write gets any other error itself
		return api.ErrNotReady.With("If-Match cannot be checked at present; nothing was written; retry")
	} else if state.Deleted && !state.Tombstoned {
		return errMissing(x.asked.Name, new(int64(api.ExpectNoStream)))
	}
	return nil
}

func errMissing(stream string, actual *int64) *api.Error {
	err := api.ErrWrongVersion.With("stream %s does not exist; nothing was written; read and decide again", stream)
	err.ActualVersion = actual
	return err
}

// failedPrecondition returns the error with the status that HTTP demands if If-Match or If-None-Match is false.
// Otherwise it returns nil.
func failedPrecondition(h http.Header, err *api.Error) *api.Error {
	if err == nil || h["If-Match"] == nil && h["If-None-Match"] == nil {
		return nil
	}
	failed := api.ErrPrecondition.With("%s", err.Description)
	failed.ActualVersion, failed.Failed = err.ActualVersion, err.Failed
	if i := slices.IndexFunc(err.Failed, func(c api.FailedCondition) bool { return c.Index < 0 }); i >= 0 {
		failed.ActualVersion = err.Failed[i].ActualVersion
	} else if !errors.Is(err, api.ErrWrongVersion) {
		return nil
	}
	return failed
}

// checkIncarnation does a leader's check of the header. Compat 0.4.0: its leaders ignore it.
func (x *exchange) checkIncarnation() *api.Error {
	node := x.server.cfg.Node
	wants, err := form.Incarnation(&nats.Msg{Header: x.header})
	if wants == 0 || !x.caller.may(x.asked) || node.CheckUpgraded("") == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(x.link.open, answerTime)
	defer cancel()
	has, err := node.Incarnation(ctx, x.asked.Store)
	if err != nil {
		return api.ErrNotReady.With("Store-Incarnation cannot be checked at present; nothing was written; retry")
	}
	// The leader answers for a store that is unknown here.
	return form.CheckIncarnation(x.asked.Store, wants, cmp.Or(has, wants))
}

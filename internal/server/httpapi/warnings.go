package httpapi

import (
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
)

// These add to the warnings of package form what only the API can see.
const (
	warnWideToken = "the token's claims streams and types limit nothing in its role; " +
		"sign it with the role stream-reader or stream-writer"
	warnKeyName  = "the header with the idempotency key is ignored under this name; name it Idempotency-Key"
	warnEmptyKey = "the header Idempotency-Key is empty, so a retry may take effect twice"
	warnComma    = "a comma is part of a name; repeat the parameter for each name, or write the list in JSON"
	warnFlag     = "a flag without a value is true; write =true or =false"
)

// warningOf returns the warning for the caller, the headers or the parameters of a request, or "".
func (x *exchange) warningOf(r *http.Request, parameters url.Values) string {
	if x.caller.token != nil && x.caller.token.Unlimited {
		return warnWideToken
	}
	if x.asked.Class != api.ClassRead {
		return warningOfKey(r.Header)
	}
	for name, values := range parameters {
		switch name = strings.ToLower(name); {
		case slices.Contains([]string{"types", "type_prefixes", "stream_prefixes"}, name):
			if slices.ContainsFunc(values, hasLooseComma) {
				return warnComma
			}
		case values[0] == "" && x.isFlag(name) && strings.Contains(strings.ToLower("&"+r.URL.RawQuery), "&"+name+"="):
			return warnFlag // as a library writes a value that is missing
		}
	}
	return ""
}

func hasLooseComma(value string) bool { return strings.Contains(value, ",") && !isListOfTexts(value) }

func warningOfKey(h http.Header) string {
	if key, given := h["Idempotency-Key"]; given {
		if unquote(key[0]) == "" {
			return warnEmptyKey
		}
		return ""
	}
	for name := range h {
		if strings.Contains(strings.ToLower(name), "idempot") && h["Nats-Msg-Id"] == nil {
			return warnKeyName
		}
	}
	return ""
}

// isFlag reports whether the request has a boolean field of this name.
func (x *exchange) isFlag(name string) bool {
	verb, _ := api.FindVerb(x.asked)
	for f := range fieldsOf(messages[verb.Subject()].request) {
		if f.name == name {
			return f.of.Kind() == reflect.Bool
		}
	}
	return false
}

// warn adds the warning, if there is one, to the headers of a reply.
func warn(reply http.Header, warning string) {
	if warning != "" {
		reply.Set(api.HeaderWarning, warning)
	}
}

package console

import (
	"errors"
	"net/url"
	"regexp"
	"strings"
)

// TraceURL is the address of a trace in the operator's tracing system, with traceID in it. It may be empty. The
// node only links to it.
type TraceURL string

const traceID = "{trace_id}"

// traceparent matches a header of W3C Trace Context. The group is the trace's id.
var traceparent = regexp.MustCompile(`^[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}(?:-|$)`)

// Check returns an error unless the address is empty or usable.
func (t TraceURL) Check() error {
	u, err := url.Parse(t.of("0"))
	if t == "" || err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" && t.of("0") != string(t) {
		return nil
	}
	return errors.New("give an address like 'https://traces.example/trace/" + traceID + "'")
}

// of returns the address of a trace. An address that is copied from a browser has its braces encoded.
func (t TraceURL) of(id string) string {
	return strings.NewReplacer(traceID, id, url.PathEscape(traceID), id).Replace(string(t))
}

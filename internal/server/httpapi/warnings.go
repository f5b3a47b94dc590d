package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

// These add to the warnings of package form what only the API can see.
const (
	warnWideToken = "the token's claims streams and types limit nothing in its role; " +
		"sign it with the role stream-reader or stream-writer"
	warnIdleClaim = "a claim of the token seems to limit streams or types, and does not; " +
		"only streams limits reads, and only streams and types limit appends"
	warnJoined = "an entry of the token's claim streams or types has a comma or a bracket, and stands for one name; " +
		"sign it with a list"
	warnBound = "the token's claim cnf is not checked, so whoever has the token may use it"
	warnSlash = "the slash at the end of the path is part of the name; if you mean that, use the parameter name"

	warnQuestion = "the ? at the end of the URL is no part of the name; if it should be, write it as %3F"
	warnKeyName  = "the header with the idempotency key is ignored under this name; name it Idempotency-Key"
	warnEmptyKey = "the idempotency key is empty, so a retry may take effect twice"
	warnOddKey   = "the idempotency key seems to be a missing value, so different requests may count as duplicates"
	warnOldKey   = "until the cluster's upgrade is finished, this write does not use the idempotency key, " +
		"so a retry may take effect twice"
	warnOldMatch  = "a node of 0.4.0 ignores this precondition; until all nodes are upgraded, send Expected-Version"
	warnOldExists = "a leader of 0.4.0 appends with If-Match even if the stream was deleted at that version; " +
		"until all nodes are upgraded, add a condition with the version -4"
	warnIDName   = "a header that seems to have the event's id or an attribute is ignored; name it as in ce-id"
	warnOldEvent = "until all nodes are upgraded, a CloudEvent may be read by the rules of 0.4.0, " +
		"which differ for lists of tags, spaces and %, and check no expected_version; " +
		"a retry may be stored twice"
	warnPercent = "a % in a ce- header is decoded, although the sender seems not to encode; " +
		"write it as %25, or use structured mode"
	warnMetadata = "the precondition is compared with the stream's version, which metadata does not change, " +
		"so it does not keep two changes of the metadata apart"
	warnRetention = "Nats-TTL and Nats-Rollup are ignored; use write.metadata or write.truncate"
	warnCondition = "a header that seems to have a precondition is ignored; " +
		"send Expected-Version, Store-Incarnation or Store-History"
	warnHard         = `the header about a hard deletion is ignored; send "hard":true`
	warnSeveral      = "the request has several content types or encodings, and only the first counts"
	warnNoLength     = "the request has a content type, but no Content-Length, so it has no body"
	warnProxiedFetch = "with ack none, events count as acknowledged once the proxy has them, and are lost if it " +
		"cannot pass them on; use a subscription with acknowledgements"
	warnRepeated    = "a field is given twice with different values, and only the last counts"
	warnNullVersion = "an expected_version of null checks nothing, and JavaScript writes NaN as null; " +
		"leave it out, or send -2"

	warnList     = "a comma or a bracket is part of a name; repeat the parameter for each name, or send a JSON list"
	warnContains = "a value of contains is one text, even if it is JSON; repeat the parameter for each text"
	warnEmpty    = "an empty query, stream or from_time counts as omitted, so it excludes no event"
	warnPlus     = "a + in a parameter stands for a space; write a plus as %2B, or a space as %20"
	warnFlag     = "a flag without a value is true; write =true or =false"

	warnBareID = "the id does not say which streams were followed, so earlier events of streams that the token has " +
		"gained are skipped; resume with an id that you have received with the parameter history"
	warnZeroID  = "the last event id 0 skips version 0; before the first message, send no id, or 0-0"
	warnFromNow = "from_time also leaves out later events whose own time is earlier; to follow from the end, " +
		"begin after the last_position or last_version of a read"
	warnRemoved = "events at which the stream was to continue have been removed"
	warnMissing = "the stream that was to continue does not exist; if it was deleted, its remaining events are skipped"
	warnForever = "the stream was erased or deleted forever, so no event will come"
)

// warning returns the warnings for the caller's token, or "".
func (c caller) warning() string {
	t := c.token
	if t == nil {
		return ""
	}
	isJoined := slices.ContainsFunc(t.Streams, api.LooksLikeAList) || slices.ContainsFunc(t.Types, api.LooksLikeAList)
	return form.Join(form.If(t.HasIdleClaim && t.OfStreams(), warnIdleClaim),
		form.If(t.HasIdleClaim && !t.OfStreams(), warnWideToken), form.If(isJoined, warnJoined),
		form.If(t.IsBound, warnBound))
}

// logWarning logs the warning for a signer's tokens once, since it is no fault of their holders, and EventSource shows
// none.
func (s *Server) logWarning(c caller) {
	if warning := c.warning(); warning != "" && s.isFirst(c, warning) {
		s.cfg.Logger.Warn("a signer's tokens may allow more than intended", "user", c.name(), "reason", warning)
	}
}

// logUnread logs the warnings of a reply without a body, since its sender reads none.
func (x *exchange) logUnread(warnings string) {
	for _, warning := range form.Split(warnings) {
		if x.server.isFirst(x.caller, warning) {
			x.server.cfg.Logger.Warn("an append has a warning that its sender does not read",
				"user", x.caller.name(), "store", x.asked.Store, "reason", warning)
		}
	}
}

// isFirst reports whether the warning has yet to be logged for the caller's user.
func (s *Server) isFirst(c caller, warning string) bool {
	_, again := s.logged.LoadOrStore([2]string{c.name(), warning}, true)
	return !again
}

// warningOf returns the warnings for the token, the path, the headers and the parameters of a request, or "".
func (x *exchange) warningOf(r *http.Request, parameters url.Values, payload []byte) string {
	isData := x.header["ce-type"] != nil && !form.AnnouncesEvent(x.header.Get("content-type"))
	warning := form.Join(x.caller.warning(), form.If(strings.HasSuffix(r.URL.EscapedPath(), "/"), warnSlash),
		form.If(r.URL.ForceQuery && x.asked.Name != "", warnQuestion),
		form.If(!isData && api.RepeatsField(payload), warnRepeated))
	if x.asked.Class != api.ClassRead {
		return form.Join(warning, x.warningOfWrite(r, payload))
	}
	warning = form.Join(warning, form.If(plusInName.MatchString(r.URL.RawQuery) ||
		strings.Contains(r.URL.RawQuery, "+") && hasSpaceInText(parameters.Get("query")), warnPlus))
	for name, values := range parameters {
		warning = form.Join(warning, x.warningOfParameter(r, strings.ToLower(name), values))
	}
	return warning
}

func (x *exchange) warningOfParameter(r *http.Request, name string, values []string) string {
	switch {
	case name == "contains" && slices.ContainsFunc(values, isJSONList):
		return warnContains
	case values[0] == "" && slices.Contains([]string{"query", "stream", "from_time"}, name):
		return warnEmpty
	case slices.Contains([]string{"types", "type_prefixes", "tags", "stream_prefixes"}, name):
		return form.If(slices.ContainsFunc(values, isPrintedList), warnList)
	case values[0] == "" && x.isFlag(name) && strings.Contains(strings.ToLower("&"+r.URL.RawQuery), "&"+name+"="):
		return warnFlag // as a library writes a value that is missing
	}
	return ""
}

// plusInName matches a query with a + in a value that is more likely to have a plus than a space.
var plusInName = regexp.MustCompile(`(?i)(^|&)(id|source|tags|types|type_prefixes|stream_prefixes|prefix|after)=[^&]*\+`)

// hasSpaceInText reports whether one of the JSON's strings has a space.
func hasSpaceInText(text string) bool {
	var compact bytes.Buffer
	return json.Compact(&compact, []byte(text)) == nil && bytes.IndexByte(compact.Bytes(), ' ') >= 0
}

func isPrintedList(value string) bool { return api.LooksLikeAList(value) && !isJSONList(value) }
func isJSONList(value string) bool    { return unpackLists([]string{value})[0] != value }

// conditionName matches the names of headers that seem to have a precondition.
var conditionName = regexp.MustCompile(`expect(ed|s|[-_]?ver)|incarnation|condition|(^|[-_])if([-_]|match|none|unmod)|` +
	`(^|^x-|quorate-|(store|stream)[-_]?)history$`)

// isIdleCondition reports whether a header of a write seems to have a precondition, and is none that is checked.
func isIdleCondition(name string) bool {
	key := keyOf(name)
	return conditionName.MatchString(key) && !slices.Contains(guards, key) && !form.NamesVersion(key) &&
		!strings.HasPrefix(key, jetStreamExpects) &&
		(!strings.HasPrefix(key, "ce-") || strings.Contains(key[len("ce-"):], "-")) &&
		!strings.HasPrefix(key, "x-envoy-") && key != "if-modified-since"
}

// needlessEscape matches the escape of a reserved character, which the HTTP binding does not ask for.
var needlessEscape = regexp.MustCompile(`(?i)%(2[3469BCF]|3[ABDF]|40|5[BD])`)

// seemsUnencoded reports whether decoding changes an attribute that was probably sent as it is. A sender encodes
// every space, and either all reserved characters or none. And a URI has only some characters.
func seemsUnencoded(name, value string) bool {
	decoded := decodeAttribute(value)
	if decoded == unquote(value) {
		return false
	}
	isURI := name == "ce-source" || name == "ce-dataschema" || strings.Contains(value, "://")
	isNoPartOfURI := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("\"<>\\^`{|}", r) }
	return needlessEscape.MatchString(value) && strings.ContainsAny(value, "/:?=&") ||
		strings.Contains(unquote(value), " ") ||
		isURI && strings.ContainsFunc(decoded, isNoPartOfURI)
}

func differ(values []string) bool {
	return slices.ContainsFunc(values, func(v string) bool { return v != values[0] })
}

func (x *exchange) warningOfWrite(r *http.Request, payload []byte) string {
	h := r.Header
	hasKey := h["Idempotency-Key"] != nil || h["Nats-Msg-Id"] != nil
	warning := form.Join(
		form.If(r.ContentLength == 0 && h["Content-Length"] == nil && h["Content-Type"] != nil, warnNoLength),
		form.If(differ(h["Content-Type"]) || differ(h["Content-Encoding"]), warnSeveral),
		form.If(hasKey && x.header["nats-msg-id"] == nil, warnEmptyKey),
		form.If(hasKey && form.SeemsMissing(x.header.Get("nats-msg-id")), warnOddKey),
		form.If(x.asked.Class == api.ClassSubmit && x.header[form.MayRepeat] != nil && !hasKey &&
			!bytes.Contains(payload, []byte(`"request_id"`)), form.WarnNoKey),
		form.If(x.header["nats-msg-id"] != nil && x.mayIgnoreKey(), warnOldKey),
		form.If(isJavaScript(h) && x.header["ce-type"] == nil && hasNullVersion(payload), warnNullVersion),
		x.warningOfOldPeers(h, payload))
	for name := range h {
		warning = form.Join(warning, x.warningOfHeader(h, name, hasKey), form.If(isIdleCondition(name), warnCondition))
	}
	return warning
}

var nullVersion = regexp.MustCompile(`"expected_version"\s*:\s*null`)

// hasNullVersion reports whether the request, or one of its appends or changes, has an expected_version of null. Only
// JavaScript is warned of that, since encoders in other languages write null for each field that is not set.
func hasNullVersion(payload []byte) bool {
	if !bytes.Contains(payload, []byte("null")) || !nullVersion.Match(payload) {
		return false
	}
	type expectation struct {
		Version json.RawMessage `json:"expected_version"`
	}
	var given struct {
		expectation
		Appends, Changes [api.MaxAppends]expectation // a slice would grow with a request that is too large
	}
	_ = json.Unmarshal(payload, &given) // the write reports an error
	isNull := func(e expectation) bool { return string(e.Version) == "null" }
	return isNull(given.expectation) || slices.ContainsFunc(given.Appends[:], isNull) ||
		slices.ContainsFunc(given.Changes[:], isNull)
}

func (x *exchange) warningOfHeader(h http.Header, name string, hasKey bool) string {
	appends, value := isAppend(x.asked) || x.asked.Verb == "appends", h[name][0]
	switch name = strings.ToLower(name); {
	case appends && form.NamesCause(name) && value != "" && x.header[name] == nil:
		return form.WarnNoCause
	case !hasKey && (strings.Contains(name, "idempot") || name == "repeatability-request-id"):
		return warnKeyName
	case appends && (strings.HasPrefix(name, "ce_") || strings.HasSuffix(name, "-eventid") && !hasKey):
		return warnIDName
	case appends && strings.HasPrefix(name, "ce-") && !fromKnative(h) && seemsUnencoded(name, value):
		return warnPercent
	case appends && (name == "nats-ttl" || name == "nats-rollup"):
		return warnRetention
	case x.asked.Verb == "metadata" && (keyOf(name) == "if-match" || keyOf(name) == "if-none-match"):
		return warnMetadata
	case x.asked.Verb == "delete" && strings.HasSuffix(name, "-harddelete"):
		return warnHard
	}
	return ""
}

// warningOfOldPeers returns the warnings for a write that may reach a leader of the last release. Compat 0.4.0.
func (x *exchange) warningOfOldPeers(h http.Header, payload []byte) string {
	if !x.server.cfg.Node.HasOldPeers() {
		return ""
	}
	// Its leaders do not warn of a proxy, and for their sake the appends of a token for streams get ids here.
	lacksIDs := x.header["nats-msg-id"] == nil && h["Ce-Id"] == nil && !bytes.Contains(payload, []byte(`"id"`))
	return form.Join(
		form.If(x.header[api.HeaderHistory] != nil && x.namesHistory(), form.WarnOldHistory),
		form.If(isAppend(x.asked) && !x.caller.ofStreams() &&
			form.SeemsCloudEvent(&nats.Msg{Header: x.header, Data: payload}), warnOldEvent),
		form.If(x.header[expectedVersion] != nil && h["Expected-Version"] == nil, warnOldMatch),
		form.If(x.header[form.MustExist] != nil && isAppend(x.asked) && !x.caller.ofStreams(), warnOldExists),
		form.If(x.header[form.MayRepeat] != nil && strings.HasPrefix(x.asked.Verb, "append") && lacksIDs,
			form.WarnNoIDs))
}

// namesHistory reports whether the header Store-History asks for a check.
func (x *exchange) namesHistory() bool {
	basis, err := form.BasisOf(&nats.Msg{Header: x.header})
	return err != nil || basis != nil && basis.Histories != nil
}

// mayIgnoreKey reports whether the write may not use an idempotency key yet. Compat 0.4.0: its nodes get a write or its
// retry without this node seeing it, and cannot warn.
func (x *exchange) mayIgnoreKey() bool {
	switch node := x.server.cfg.Node; {
	case isAppend(x.asked):
		return false
	case x.asked.Verb == "txn", x.asked.Class == api.ClassSubmit: // that release keeps their ids, from the body
		return node.HasOldPeers()
	default:
		return node.CheckUpgraded("") != nil
	}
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

// warningOfStart returns the warnings for the place at which the client has asked to begin, or "".
func (c *cursor) warningOfStart() string {
	const recent = time.Minute
	q := &c.request
	return form.Join(form.If(c.narrow && !c.byVersion && c.isBare(), warnBareID),
		form.If(c.zero && c.byVersion && *q.From == 1, warnZeroID),
		form.If(c.lastID == "" && q.FromTime != nil && time.Since(*q.FromTime).Abs() < recent, warnFromNow))
}

// showsGaps reports whether a version that is skipped has been removed, and is not just unselected.
func (c *cursor) showsGaps() bool {
	return c.byVersion && c.request.Query == nil && c.request.FromTime == nil
}

// warningOf returns the warning for the outcome of the cursor's next read, or "".
func (c *cursor) warningOf(page *api.ReadResponse, err *api.Error) string {
	if err != nil && err.Forever {
		return warnForever
	} else if page == nil {
		return ""
	}
	q, first := &c.request, page.Next
	if len(page.Events) > 0 {
		first = page.Events[0].Version
	}
	if c.showsGaps() && (*q.From > 0 || c.missingIn != 0) && first > *q.From {
		return warnRemoved
	}
	return ""
}

// appendWarning appends the warning, if there is one, to server-sent events as a comment.
func appendWarning(text []byte, warning string) []byte {
	if warning == "" {
		return text
	}
	return fmt.Appendf(text, ": warning: %s\n\n", warning)
}

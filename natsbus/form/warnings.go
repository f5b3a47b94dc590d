package form

import (
	"bytes"
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// A valid request that probably does not mean what its sender thinks is carried out, since a program may rely on it,
// and its reply has a warning. No warning quotes the request, so each fits into a header, and clients log it once.
const (
	warnWildcard  = "* and > are no wildcards here, but part of the name; to select by prefix, give the prefix alone"
	warnEmptyList = "an empty list of types, tags or prefixes counts as omitted, so it excludes no event"
	warnNullList  = "a list of streams, types, tags or prefixes that is null counts as omitted, so it excludes no event"
	warnReplayAll = "an empty list of positions counts as omitted, so all parked events are replayed"
	warnNoVersion = "the snapshot has no version, so it stands for the stream's first event; " +
		"send the version of the last event that its state includes"
	warnFuture  = "from_time lies in the future, which does not delay the start; new events are delivered at once"
	warnNoOrder = "with a backoff, a max_in_flight of 1 keeps no order; leave out backoff_ms if you need one"
	warnOwnIDs  = "the idempotency key is not used, since each event has an id; a retry must have the same ids"
	warnTags    = "the brackets in the header are part of the tags; separate tags by commas, or send a list in JSON"
	warnExpect  = "an attribute of a CloudEvent is stored, not checked; send the header Expected-Version instead"
	warnCapital = "an attribute of the CloudEvent has a capital letter, so it is stored as an extension; " +
		"write its name in lower case"
	warnTime = "the CloudEvent's time lies in the future or is not in RFC 3339, so it stays in the metadata, " +
		"and the event gets the present time"
	warnLooseTime = "the CloudEvent's time is published as it came, in a form that some SDKs refuse; " +
		"write it as in 2026-03-04T05:06:07Z"
	warnBeside = "a ce- header beside a structured or batched CloudEvent is not used; " +
		"put the attribute into the event"
	warnMode = "the body has no specversion, so it is stored as the data of the event in the ce- headers; " +
		"send the content type of that data"
	warnWrapped = "the ce- headers make the request a CloudEvent, so the append in its body is stored as data; " +
		"leave those headers out"
	warnForm  = "the body seems to be invalid JSON, and has the content type of a form, so it is stored as bytes"
	warnAhead = "a condition's after lies beyond the store's last position, so the condition has checked nothing; " +
		"send the scanned position of a read from this store"
	warnOtherType = "ce-datacontenttype differs from the content type, which is stored instead; " +
		"send only one of them, and if that names JSON, a body in UTF-8"
	warnEmptyID = "the CloudEvent's id is empty, so the event gets a random one, and a retry may store it twice"
	warnOddID   = "the CloudEvent's id is neither a string nor a number, so different events may share it, " +
		"and count as duplicates"
	warnMissingID = "an event's id seems to be a missing value, so different events may count as duplicates"
	warnSpaces    = "the body has no content type and is a JSON number, so its white space is dropped; " +
		"send bytes as application/octet-stream"
	warnNoTags = "the header Tags is used only for CloudEvents; put the tags into each event"

	// A retry may differ too, and would be stored twice with a new id.
	unlessRetry        = "; if this is no retry, give it a new id or key"
	warnUncompared     = "the events were written before, and cannot be compared with these" + unlessRetry
	warnOtherTags      = "the events were written before, with other tags, which stay" + unlessRetry
	warnOtherTime      = "the events were written before, with another time, which stays" + unlessRetry
	warnOtherSubject   = "the events were written before, with another subject, which stays" + unlessRetry
	warnOtherExtension = "the events were written before, with another extension, which stays" + unlessRetry
	warnOtherMetadata  = "the events were written before, by another user or with other metadata" + unlessRetry

	// WarnNoCause is for an append that is stored without its correlation or causation.
	WarnNoCause = "an event is stored without its correlation or causation id, which is too long, " +
		"has a control character or is not UTF-8"
	// WarnOldHistory is for a write whose header Store-History may reach a leader that ignores it. Compat 0.4.0.
	WarnOldHistory = "until all nodes are upgraded, Store-History may not be checked, " +
		"so restart this program after a recovery"
	// WarnKeyReused is for an append one of whose TwinIDs is in use.
	WarnKeyReused = "the idempotency key was used before with another number of events, so an event may be stored " +
		"twice; give each event an id, or repeat an append whole"
	// WarnNoIDs is for an append with the header MayRepeat that a repetition would store again, or have refused.
	WarnNoIDs = "the append has come through a proxy or from a browser, either of which may repeat it; " +
		"give each event an id"
	// WarnNoKey is WarnNoIDs for other writes.
	WarnNoKey = "the write has come through a proxy or from a browser, either of which may repeat it; " +
		"send Idempotency-Key"
	// WarnStillServed is for the erasure of a store that most of its nodes have not carried out.
	WarnStillServed = "most of the store's nodes have not carried out the erasure; until they have, they may serve " +
		"its events and take writes that are lost, so do not reuse the name yet"
	// WarnEraseAgain is for the erasure of a store that has changed nothing, so that its request id is not recorded.
	WarnEraseAgain = "the store was erased before, so the key is not remembered, and a repetition would erase a " +
		"later store of the name; send the incarnation"
	// WarnOwnID is for a write with both an idempotency key and another request id.
	WarnOwnID = "the idempotency key is not used, since the payload has a request_id; a retry must have the same one"
	// WarnKeyIgnored is for a write that has an idempotency key, and must not be repeated regardless.
	WarnKeyIgnored = "the idempotency key is not used by this write, so a retry may take effect twice"
)

// WarningFor returns the warning for a decoded request other than an append, or "". payload is its JSON.
func WarningFor(request any, payload []byte) string {
	switch q := request.(type) {
	case *api.ReadAllRequest:
		return Join(ofQuery(q.Query), ofNull(payload))
	case *api.ReadStreamRequest:
		return Join(ofQuery(q.Query), ofNull(payload))
	case *api.SearchRequest:
		return Join(ofItem(&q.QueryItem), ofNull(payload))
	case *api.StreamsRequest:
		return ofItem(&api.QueryItem{StreamPrefixes: []string{q.Prefix}})
	case *api.TypesRequest:
		return ofItem(&api.QueryItem{TypePrefixes: []string{q.Prefix}})
	case *api.SubscriptionConfig:
		return Join(ofSubscription(q), ofNull(payload))
	case *api.SubscriptionUpdateRequest:
		given, _ := q.Apply(api.SubscriptionConfig{}) // the write reports an error
		return Join(ofSubscription(&given), ofNull(payload))
	case *api.FetchRequest:
		return Join(ofSubscription(q.Config), ofNull(payload))
	case *api.SubscriptionReplayRequest:
		if len(q.Positions) == 0 && bytes.Contains(payload, []byte(`"positions"`)) {
			return warnReplayAll
		}
	case *api.SnapshotPutRequest:
		var given struct{ Version *uint64 }
		if q.Version == 0 && api.UnmarshalReply(payload, &given) == nil && given.Version == nil {
			return warnNoVersion
		}
	}
	return ""
}

var nullList = regexp.MustCompile(`"(streams|types|type_prefixes|tags|stream_prefixes)"\s*:\s*null`)

// ofNull returns the warning for a list that is null, as Go writes one to which nothing was added.
func ofNull(payload []byte) string {
	return If(bytes.Contains(payload, []byte("null")) && nullList.Match(payload), warnNullList)
}

var missingValue = regexp.MustCompile(`^(undefined|null|None|<?nil>?|NaN|\[object \w+\]|0{8}[0-]*)$`)

// SeemsMissing reports whether an id is what programs print for a variable that has no proper value.
func SeemsMissing(id string) bool {
	const short = len("undefined")
	return id != "" && (len(id) <= short || id[0] == '[' || id[0] == '0') && missingValue.MatchString(id)
}

// If returns the warning if the condition holds, or else "".
func If(condition bool, warning string) string {
	if condition {
		return warning
	}
	return ""
}

func ofSubscription(c *api.SubscriptionConfig) string {
	const clocksDiffer = time.Minute
	if c == nil {
		return ""
	}
	return Join(If(c.FromTime != nil && time.Until(*c.FromTime) > clocksDiffer, warnFuture),
		If(c.MaxInFlight == 1 && c.BackoffMS > 0, warnNoOrder), ofQuery(c.Query))
}

func ofQuery(q *api.Query) (warning string) {
	for i := 0; q != nil && i < len(q.Items); i++ {
		warning = Join(warning, ofItem(&q.Items[i]))
	}
	return warning
}

func ofItem(it *api.QueryItem) (warning string) {
	isPattern := func(name string) bool { return strings.Contains(name, "*") || strings.HasSuffix(name, ".>") }
	for _, list := range [][]string{it.Types, it.TypePrefixes, it.Tags, it.StreamPrefixes} {
		warning = Join(warning, If(list != nil && len(list) == 0, warnEmptyList),
			If(slices.ContainsFunc(list, isPattern) || slices.Contains(list, ">"), warnWildcard))
	}
	return warning
}

// WarningOfConditions returns the warning for the conditions of an append, or "".
func WarningOfConditions(conditions []api.Condition) (warning string) {
	for i := range conditions {
		warning = Join(warning, ofQuery(conditions[i].Query))
	}
	return warning
}

// ofTime returns the warning for the time of a CloudEvent, which may be "".
func ofTime(text string) string {
	if text == "" {
		return ""
	}
	if t, ok := api.ParseTime(text, nil); ok && api.CheckEventTime(t, time.Now()) == nil {
		return If(!IsStrictTime(text), warnLooseTime)
	}
	return warnTime
}

var strictTime = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:[0-5]\d(\.\d+)?(Z|[+-]([01]\d|2[0-3]):[0-5]\d)$`)

// IsStrictTime reports whether the time is in RFC 3339, without the variants that some parsers refuse.
func IsStrictTime(text string) bool { return strictTime.MatchString(text) }

// Afters has the highest Condition.After of each of a request's appends that has one, by the index of the append.
type Afters map[int]uint64

func (r *Request) noteAfters(index int, a *replica.Append) {
	for _, c := range a.Conditions {
		if c.After > r.Afters[index] {
			if r.Afters == nil {
				r.Afters = Afters{}
			}
			r.Afters[index] = c.After
		}
	}
}

// WarningFor returns the warning for the successful reply to the appends, or "". last returns the store's last
// position, since a duplicate may have been sent after a later read.
func (afters Afters) WarningFor(verb string, reply []byte, last func() uint64) string {
	if len(afters) == 0 {
		return ""
	}
	type result struct {
		FirstPosition uint64 `json:"first_position"`
		Duplicate     bool   `json:"duplicate"`
	}
	var all struct {
		result
		Results []result `json:"results"`
	}
	if json.Unmarshal(reply, &all) != nil {
		return ""
	}
	if verb != "appends" {
		all.Results = []result{all.result}
	}
	for i, r := range all.Results {
		if r.FirstPosition > 0 && afters[i] >= r.FirstPosition && (!r.Duplicate || afters[i] > last()) {
			return warnAhead
		}
	}
	return ""
}

// ofType returns the warning for the two content types of a CloudEvent in binary mode.
func ofType(h map[string]string) string {
	sent, declared := h["content-type"], h["ce-datacontenttype"]
	return If(sent != "" && declared != "" && mediaTypeOf(sent) != mediaTypeOf(declared), warnOtherType)
}

// ofBinary returns the warning for what has become of the id and the body of a CloudEvent in binary mode, or "".
func (r *Request) ofBinary(e *api.NewEvent, h map[string]string, body []byte) string {
	id, given := h["ce-id"]
	return Join(If(given && id == "" && r.Key == "", warnEmptyID),
		If(h["content-type"] == "" && len(e.Data) > 0 && body[0] <= ' ' && // two bytes of Protobuf can look like that
			strings.Trim(string(e.Data), "0123456789") == "", warnSpaces))
}

// ofID returns the warning for the id of a CloudEvent in structured mode, or "". raw is its JSON.
func (r *Request) ofID(raw []byte) string {
	switch {
	case string(raw) == `""`:
		return If(r.Key == "", warnEmptyID)
	case bytes.ContainsAny(raw[:1], "{[tf"):
		return warnOddID
	}
	return ""
}

// ofData returns the warning for the data of a CloudEvent in binary mode.
func ofData(e *api.NewEvent, contentType string) string {
	if mediaTypeOf(contentType) == TypeOfForm && api.MeantAsJSON(e.DataBase64) {
		return warnForm
	}
	body := []byte(e.Data)
	if body == nil {
		body = e.DataBase64
	}
	if !bytes.Contains(body, []byte("vents")) && !bytes.Contains(body, []byte("VENTS")) && !IsUTF16(body) {
		return "" // the fast path
	}
	body, _ = api.ReadJSON(body)
	var r struct { // of all events, only the first is decoded
		Events [1]struct{ Type string }
	}
	var rest struct {
		Events, Conditions json.RawMessage
		Expected           *int64 `json:"expected_version"`
	}
	if json.Unmarshal(body, &r) == nil && r.Events[0].Type != "" && api.Unmarshal(body, &rest) == nil {
		return warnWrapped
	}
	return ""
}

// ofHeadersBeside returns the warning for ce- headers that say something else than a structured or batched event.
func ofHeadersBeside(events []api.NewEvent, h map[string]string) string {
	if !hasAttributes(h) {
		return ""
	}
	tags, _ := tagsOf(h["ce-tags"]) // addTags reports an error
	for i := range events {
		e, has := &events[i], map[string]string{}
		_ = json.Unmarshal(e.Metadata, &has) // there may be none
		has["ce-id"], has["ce-type"] = e.ID, e.Type
		has["ce-datacontenttype"] = cmp.Or(has["content-type"], "application/json")
		for name, value := range h {
			if strings.HasPrefix(name, "ce-") && !agrees(name, value, has[name]) {
				return warnBeside
			}
		}
		if e.Tags != nil && slices.ContainsFunc(tags, func(tag string) bool { return !slices.Contains(e.Tags, tag) }) {
			return warnBeside
		}
	}
	return ""
}

// agrees reports whether a ce- header says what the event's attribute does, or is not to be compared with it.
func agrees(name, header, attribute string) bool {
	switch name {
	case "ce-specversion", "ce-tags":
		return true
	case "ce-datacontenttype":
		return mediaTypeOf(header) == mediaTypeOf(attribute)
	case "ce-time":
		a, _ := api.ParseTime(header, nil)
		b, valid := api.ParseTime(attribute, nil)
		return header == attribute || valid && a.Equal(b)
	}
	return header == attribute || IsTraceAttribute(name)
}

// warningOfAppend returns the warning for the events and their headers, or "". It is called before identify.
func warningOfAppend(events []api.NewEvent, h map[string]string) (warning string) {
	if len(h) == 0 || len(events) == 0 {
		return ""
	}
	for name := range h {
		if attribute, is := strings.CutPrefix(name, "ce-"); is {
			warning = Join(warning, warningOfAttribute(attribute))
		}
	}
	tags, key := events[0].Tags, h["nats-msg-id"]
	takesKey := func(e api.NewEvent) bool { return e.ID == "" || e.ID == key }
	return Join(warning, If(key != "" && !slices.ContainsFunc(events, takesKey), warnOwnIDs),
		If(len(tags) > 0 && strings.HasPrefix(tags[0], "[") &&
			strings.HasPrefix(cmp.Or(h["tags"], h["ce-tags"]), tags[0]), warnTags))
}

// warningOfAttribute returns the warning for the name of a CloudEvent's attribute, or "".
func warningOfAttribute(name string) string {
	known := []string{"id", "source", "type", "time", "subject", "datacontenttype", "dataschema", "tags"}
	switch lower := strings.ToLower(name); {
	case strings.HasPrefix(lower, "expected") && expectedName.MatchString(name):
		return warnExpect
	case lower != name && slices.Contains(known, lower):
		return warnCapital
	}
	return ""
}

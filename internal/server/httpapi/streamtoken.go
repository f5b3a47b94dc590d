package httpapi

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/stores/replica"
)

// This file keeps a token of the role stream-reader or stream-writer to the events of its streams. Appends are
// checked here, not at the store's leader, which may run a release that knows no such tokens.

// concernsEvents reports whether a verb of a store only reads or appends events. A new verb is closed to these
// tokens until it is listed here, and in narrow.
func concernsEvents(s api.Subject) bool {
	return slices.Contains([]string{"stream", "all", "query", "event", "append", "appends"}, s.Verb)
}

func (c caller) ofStreams() bool { return c.token != nil && c.token.OfStreams() }

// missesStreams reports whether the caller may see only some streams of the store.
func (c caller) missesStreams() bool { return c.ofStreams() && !c.token.Streams.HasAll() }

// hasExpired reports whether a token for streams has expired since the request's headers arrived.
func (c caller) hasExpired() bool { return c.ofStreams() && time.Now().After(c.token.Expires) }

// selectionOf returns a hash of the streams and the query, each in any order, or nil if they select everything.
func selectionOf(streams *api.NameSet, query *api.Query) []byte {
	selection := ""
	if streams != nil && !streams.HasAll() {
		selection = fmt.Sprintf("%q", slices.Compact(slices.Sorted(slices.Values(*streams))))
	}
	if key := query.Key(); key != "" {
		selection += "query" + key
	}
	if selection == "" {
		return nil
	}
	sum := sha256.Sum256([]byte(selection))
	return sum[:]
}

// checkStream does not depend on whether the stream exists.
func (c caller) checkStream(name string) *api.Error {
	if c.token.Streams.Has(name) {
		return nil
	}
	return api.ErrForbidden.With("the token's claim streams does not include %.520s; nothing was written", name)
}

// narrow checks the payload against a token for streams, and returns the one to send.
func (x *exchange) narrow(payload []byte) ([]byte, *api.Error) {
	m := &nats.Msg{Header: x.header, Data: payload}
	if x.asked.Class == api.ClassWrite {
		x.takeLeadersHeaders(m.Header)
	}
	decoded, err := x.reserveDecoded(m)
	if err != nil {
		return nil, err
	}
	defer decoded.free()
	switch x.asked.Verb {
	case "stream":
		var q api.ReadStreamRequest
		err := api.Unmarshal(payload, &q)
		switch {
		case err != nil:
		case q.Snapshot || q.SnapshotAt != nil:
			err = api.ErrForbidden.With("the token has the role %s, which reads no snapshots", x.caller.token.Role)
		case q.FromTime != nil && x.caller.missesStreams() && !x.server.cfg.Node.HasOldPeers(): // Compat 0.4.0
			q.NoIndex, x.warning = true, form.Join(x.warning, form.WarningFor(&q, payload))
			payload, failed := api.Marshal(q)
			return payload, api.AsError(failed)
		}
		return payload, err
	case "all", "query":
		return x.narrowRead(payload)
	case "append", "appends":
		q := form.Request{Msg: m, Asked: x.subject, Subject: x.asked, Key: x.header.Get("nats-msg-id")}
		return x.narrowAppends(q, &decoded)
	}
	return payload, nil
}

// narrowRead limits a read of the whole store to the token's streams, or to those of them that it names.
func (x *exchange) narrowRead(payload []byte) ([]byte, *api.Error) {
	c := x.caller
	var q api.ReadAllRequest
	if err := api.Unmarshal(payload, &q); err != nil || c.token.Streams.HasAll() {
		return payload, err
	}
	x.warning = form.Join(x.warning, form.WarningFor(&q, payload))
	if q.WithHistory {
		return nil, api.ErrForbidden.With("with_history would reveal other streams to the token; leave it out, " +
			"and compare each page's after_history with the history of the one before")
	}
	if q.Streams == nil {
		q.Streams, x.selection = &c.token.Streams, selectionOf(&c.token.Streams, nil)
	}
	for _, entry := range *q.Streams {
		if err := c.checkStream(entry); err != nil {
			return nil, err
		}
	}
	payload, err := api.Marshal(q)
	return payload, api.AsError(err)
}

// takeLeadersHeaders keeps as the request's headers only those that the leader applies, within the store's limits, and
// removes them from h. They name no stream and no type.
func (x *exchange) takeLeadersHeaders(h nats.Header) {
	taken, warning := form.TakeTrace(h)
	for name, values := range h {
		// A cause with spaces around it is still there. One append takes it into its payload, and several do not.
		if name == "nats-msg-id" || name == form.MayRepeat || namesBasis(name) ||
			x.asked.Verb == "appends" && form.NamesCause(strings.TrimPrefix(name, form.Padded)) {
			taken[name] = values
			delete(h, name)
		}
	}
	x.header, x.warning = taken, form.Join(x.warning, warning)
}

// narrowAppends decodes and checks the appends, and returns them re-encoded. The leader might
// read the original differently, or accept an append that is invalid here. So one append that is invalid, or that
// the token does not allow, refuses them all.
func (x *exchange) narrowAppends(q form.Request, decoded *holding) ([]byte, *api.Error) {
	if q.Subject.Verb == "append" {
		a, err := q.Append()
		x.warning = form.Join(x.warning, q.Warning)
		if err != nil {
			return nil, err
		}
		if a == nil {
			x.header["content-type"] = []string{form.BatchedMode}
			return []byte("[]"), nil
		}
		if !decoded.reach(x.server.bodies, x.share, decoded.n+2*q.Added) {
			return nil, x.errBodies()
		}
		if x.header["nats-msg-id"] == nil && x.server.cfg.Node.HasOldPeers() {
			replica.StampIDs(a) // Compat 0.4.0: its ids count the events of all stores
		}
		payload, failed := form.Encode(a)
		if len(payload) > api.MaxAppendRequest {
			return nil, api.ErrTooLarge.With("with a token for streams, data that is not JSON counts in base64, which "+
				"makes %d bytes; at most %d are allowed; nothing was written; split it", len(payload),
				api.MaxAppendRequest)
		}
		return payload, cmp.Or(x.checkAppend(a), api.AsError(failed))
	}
	payload, err := x.plainAppends(q.Msg.Data, x.server.cfg.Node.HasOldPeers())
	if err != nil {
		return nil, err
	}
	q.Msg.Data = payload
	all, err := q.Appends()
	x.warning = form.Join(x.warning, q.Warning)
	if err == nil {
		err = all.Check(x.checkAppend)
	}
	return payload, err
}

// plainAppends re-encodes a request of several appends, and bounds their traces as form.TakeTrace does. With
// identify, it gives each event an id.
func (x *exchange) plainAppends(request []byte, identify bool) ([]byte, *api.Error) {
	var sent api.AppendsRequest
	if err := api.Unmarshal(request, &sent); err != nil {
		return nil, err
	}
	for i := 0; i < len(sent.Appends) && len(sent.Appends) <= api.MaxAppends; i++ {
		var one api.OneAppend
		if err := api.Unmarshal(sent.Appends[i], &one); err != nil {
			return nil, err.With("appends[%d]: %s", i, err.Description)
		}
		x.warning = form.Join(x.warning, form.WarningOfConditions(one.Conditions)) // encoding drops empty lists
		form.DropNulls(one.Events)
		if identify {
			replica.StampIDs(&replica.Append{Events: one.Events})
		}
		if t := one.Trace; t != nil {
			for _, id := range []*string{&t.Correlation, &t.Causation} {
				if len(*id) > api.MaxTraceHeader {
					*id, x.warning = "", form.Join(x.warning, form.WarnNoCause)
				}
			}
		}
		var failed error
		if sent.Appends[i], failed = api.Marshal(one); failed != nil {
			return nil, api.AsError(failed)
		}
	}
	payload, failed := api.Marshal(sent)
	return payload, api.AsError(failed)
}

// mayAppend reports whether the token allows the type. Followers could take an event such as $dropped for a notice,
// so a type that begins with $ needs an entry that does.
func (c caller) mayAppend(typ string) bool {
	if strings.HasPrefix(strings.TrimSpace(typ), "$") { // a header drops the spaces
		return slices.ContainsFunc(c.token.Types, func(entry string) bool {
			return entry != "*" && api.NameSet{entry}.Has(typ)
		})
	}
	return c.token.Types == nil || c.token.Types.Has(typ)
}

// maxTokenMetadata keeps an event's headers within what JetStream accepts, so that a tenant cannot stop a feed.
const maxTokenMetadata = 16 << 10

func (x *exchange) checkEvent(e *api.NewEvent) *api.Error {
	switch c := x.caller; {
	case form.NamesUser(e.Metadata):
		return api.ErrForbidden.With("metadata %q is written by the cluster; nothing was written", api.MetadataUser)
	case !c.mayAppend(e.Type):
		return api.ErrForbidden.With("the token's claim types does not include %s; nothing was written", e.Type)
	case len(e.Metadata) > maxTokenMetadata:
		return api.ErrTooLarge.With("an event has %d bytes of metadata; a token for streams allows %d; "+
			"nothing was written; put more into the data", len(e.Metadata), maxTokenMetadata)
	case c.missesStreams() && len(e.Metadata) > 0:
		err := x.server.cfg.Node.CheckUpgraded("an event with a source, from a token that names streams,")
		if err != nil && hasSource(e) {
			return err
		}
	}
	if flaw := cmp.Or(unportable(e.Data), unportable(e.Metadata)); flaw != "" {
		return api.ErrBadRequest.With("an event's data or metadata %s, which many consumers cannot decode; "+
			"a token for streams may send that only inside a string or as data_base64; nothing was written", flaw)
	}
	return checkAttributes(e, x.server.subjects)
}

func hasSource(e *api.NewEvent) bool {
	var metadata map[string]json.RawMessage
	return json.Unmarshal(e.Metadata, &metadata) == nil && metadata["ce-source"] != nil
}

func (x *exchange) checkAppend(a *replica.Append) (err *api.Error) {
	c := x.caller
	for i := 0; i < len(a.Events) && err == nil; i++ {
		err = cmp.Or(c.checkStream(cmp.Or(a.Stream, a.Events[i].Stream)), x.checkEvent(&a.Events[i]))
	}
	for _, condition := range a.Conditions {
		switch {
		case err != nil:
		case condition.Query == nil:
			err = c.checkStream(condition.Stream)
		case !c.token.Streams.HasAll(): // even with stream_prefixes, its limits count the events of other streams
			err = api.ErrForbidden.With(`a condition with a query looks at all streams, so it needs a token whose ` +
				`claim streams is ["*"]; nothing was written; use conditions with stream and version`)
		}
	}
	return err
}

// censor removes from the node's reply what the token may not see.
func (c caller) censor(asked api.Subject, request []byte, reply *nats.Msg) *api.Error {
	var censored any
	switch {
	case !c.ofStreams():
		return nil
	case reply.Header.Get(api.HeaderError) != "":
		reply.Data, _ = form.Failure(asked, discreet(form.ErrorOf(reply.Data)))
		return nil
	case asked.Verb == "appends":
		results := form.ResultsOf(reply.Data)
		if results == nil {
			return api.ErrInternal
		}
		for i, err := range results.Failed {
			results.Refuse(i, discreet(err))
		}
		censored = results.Response()
	case asked.Verb == "event":
		var q api.EventRequest
		var res api.ReadResponse
		if api.Unmarshal(request, &q) != nil || api.UnmarshalReply(reply.Data, &res) != nil {
			return api.ErrInternal
		}
		if len(res.Events) == 0 || !c.token.Streams.Has(res.Events[0].Stream) {
			res.Events, res.Next = []api.Event{}, q.Position
		}
		res.Warning = "" // it is added below
		censored = &res
	default:
		return nil
	}
	data, err := api.Marshal(censored)
	if warning := reply.Header.Get(api.HeaderWarning); warning != "" {
		data, _ = form.WithWarning(data, nil, warning)
	}
	reply.Data = data
	return api.AsError(err)
}

// discreet returns the error without a description that could name or count other streams.
func discreet(err *api.Error) *api.Error {
	for _, general := range []*api.Error{
		api.ErrEventIDConflict.With("an event id is given twice or was used before for something else, or only some " +
			"of these events are written already; repeat an append whole, and give new events new ids"),
		api.ErrReplicaDamaged.With("no replica of the store can answer at present; retry, or use another node"),
		api.ErrStoreFull, api.ErrInternal,
	} {
		if errors.Is(err, general) {
			return general
		}
	}
	return cmp.Or(err, api.ErrInternal)
}

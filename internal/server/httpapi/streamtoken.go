package httpapi

import (
	"cmp"
	"errors"
	"slices"
	"strings"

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

// checkStream does not depend on whether the stream exists.
func (c caller) checkStream(name string) *api.Error {
	if c.token.Streams.Has(name) {
		return nil
	}
	return api.ErrForbidden.With("the token's claim streams does not include %.520s; nothing was written", name)
}

// narrow checks the payload against the token, and returns the one to send.
func (x *exchange) narrow(payload []byte) ([]byte, *api.Error) {
	if !x.caller.ofStreams() {
		return payload, nil
	}
	m := &nats.Msg{Header: x.header, Data: payload}
	var decoded holding
	defer decoded.free()
	if !decoded.reach(x.server.bodies, x.share, 2*len(payload)+form.DecodedSize(m, x.asked)) {
		return nil, x.errBodies()
	}
	switch x.asked.Verb {
	case "stream":
		var q api.ReadStreamRequest
		err := api.Unmarshal(payload, &q)
		if err == nil && (q.Snapshot || q.SnapshotAt != nil) {
			err = api.ErrForbidden.With("the token has the role %s, which reads no snapshots", x.caller.token.Role)
		}
		return payload, err
	case "all", "query":
		return x.caller.narrowRead(payload)
	case "append", "appends":
		return x.narrowAppends(form.Request{Msg: m, Asked: x.subject, Subject: x.asked})
	}
	return payload, nil
}

// narrowRead limits a read of the whole store to the token's streams, or to those of them that it names.
func (c caller) narrowRead(payload []byte) ([]byte, *api.Error) {
	var q api.ReadAllRequest
	if err := api.Unmarshal(payload, &q); err != nil || c.token.Streams.HasAll() {
		return payload, err
	}
	q.Streams = cmp.Or(q.Streams, &c.token.Streams)
	for _, entry := range *q.Streams {
		if err := c.checkStream(entry); err != nil {
			return nil, err
		}
	}
	payload, err := api.Marshal(q)
	return payload, api.AsError(err)
}

// narrowAppends decodes and checks the appends, and returns them re-encoded. The leader might
// read the original differently, or accept an append that is invalid here. So one append that is invalid, or that
// the token does not allow, refuses them all.
func (x *exchange) narrowAppends(q form.Request) ([]byte, *api.Error) {
	// The leader applies these, within the store's limits. They name no stream and no type.
	x.header = nats.Header{}
	for name, values := range q.Msg.Header {
		if name == "nats-msg-id" || name == api.HeaderIncarnation ||
			slices.Contains(api.TraceHeaders[:], name) && !strings.HasPrefix(name, "ce-") {
			x.header[name] = values
			delete(q.Msg.Header, name)
		}
	}
	if q.Subject.Verb == "append" {
		a, err := q.Append()
		if err != nil {
			return nil, err
		}
		if a == nil {
			x.header = nats.Header{"content-type": {form.BatchedMode}}
			return []byte("[]"), nil
		}
		payload, failed := form.Encode(a)
		return payload, cmp.Or(x.caller.checkAppend(a), api.AsError(failed))
	}
	all, err := q.Appends()
	if err == nil {
		err = all.Check(x.caller.checkAppend)
	}
	if err != nil {
		return nil, err
	}
	var sent api.AppendsRequest
	err = api.Unmarshal(q.Msg.Data, &sent)
	for i := 0; err == nil && i < len(sent.Appends); i++ {
		var one api.OneAppend
		var failed error
		err = api.Unmarshal(sent.Appends[i], &one)
		sent.Appends[i], failed = api.Marshal(one)
		err = cmp.Or(err, api.AsError(failed))
	}
	payload, failed := api.Marshal(sent)
	return payload, cmp.Or(err, api.AsError(failed))
}

// mayAppend reports whether the token allows the type. Followers could take an event such as $dropped for a notice,
// so a type that begins with $ needs an entry that does.
func (c caller) mayAppend(typ string) bool {
	if strings.HasPrefix(typ, "$") {
		return slices.ContainsFunc(c.token.Types, func(entry string) bool {
			return entry != "*" && api.NameSet{entry}.Has(typ)
		})
	}
	return c.token.Types == nil || c.token.Types.Has(typ)
}

func (c caller) checkAppend(a *replica.Append) (err *api.Error) {
	for i := range a.Events {
		e := &a.Events[i]
		err = cmp.Or(err, c.checkStream(cmp.Or(a.Stream, e.Stream)))
		if err == nil && !c.mayAppend(e.Type) {
			err = api.ErrForbidden.With("the token's claim types does not include %s; nothing was written", e.Type)
		}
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
		censored = &res
	default:
		return nil
	}
	data, err := api.Marshal(censored)
	reply.Data = data
	return api.AsError(err)
}

// discreet returns the error without a description that could name or count other streams.
func discreet(err *api.Error) *api.Error {
	for _, general := range []*api.Error{
		api.ErrEventIDConflict, api.ErrStoreFull, api.ErrReplicaDamaged, api.ErrInternal,
	} {
		if errors.Is(err, general) {
			return general
		}
	}
	return cmp.Or(err, api.ErrInternal)
}

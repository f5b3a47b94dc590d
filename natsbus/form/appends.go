package form

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Appends are the appends of one request. Each is written or refused individually, but they are retried
// together when the leadership moves: if one finds no leader, the whole request is tried again. The event
// ids then identify what was already written.
type Appends struct {
	appends []*replica.Append // nil for an append that was refused during decoding
	refused []*api.Error      // parallel to appends
}

// Appends decodes a request of several appends.
func (r *Request) Appends() (*Appends, *api.Error) {
	if r.Subject.Name != "" {
		return nil, api.ErrBadSubject.With("write.appends takes no name after it: "+
			"each of appends names its stream; leave %q out", r.Subject.Name)
	}
	h, err := headersOfAppends(r)
	if err != nil {
		return nil, err
	}
	var q api.AppendsRequest
	if err := api.Unmarshal(r.Msg.Data, &q); err != nil {
		return nil, err
	}
	if n := len(q.Appends); n > api.MaxAppends {
		return nil, api.ErrTooLarge.With("%d appends; at most %d go into one request; split it; nothing was written",
			n, api.MaxAppends)
	}
	w := &Appends{appends: make([]*replica.Append, len(q.Appends)), refused: make([]*api.Error, len(q.Appends))}
	answer := 0
	for i, raw := range q.Appends {
		if w.refused[i] = refusedBefore(r, raw); w.refused[i] == nil {
			w.appends[i], w.refused[i] = readOne(r, raw, h)
		}
		if w.refused[i] != nil {
			w.appends[i] = nil
		} else {
			r.noteAfters(i, w.appends[i])
			r.Basis.addAppend(w.appends[i])
		}
		answer += answerSize(w.appends[i])
	}
	if answer > api.MaxPayload {
		return nil, api.ErrTooLarge.With("the answer may have %d bytes, and a message has at most %d; "+
			"split the request; nothing was written", answer, api.MaxPayload)
	}
	return w, nil
}

// headersOfAppends returns the request's headers. It refuses those that apply to a single append only.
func headersOfAppends(r *Request) (map[string]string, *api.Error) {
	if err := Readable(r.Msg); err != nil {
		return nil, err
	}
	h := Lower(r.Msg.Header)
	if _, err := forJetStream(h, r.Subject, nil); err != nil {
		return nil, err
	}
	if _, keyed := h["nats-msg-id"]; keyed {
		return nil, api.ErrBadRequest.With("Idempotency-Key or Nats-Msg-Id is about one append, and write.appends " +
			"carries several; give each event an id instead, or use write.append; nothing was written")
	}
	for name := range h {
		if name == "expected-version" || name == "tags" || strings.HasPrefix(name, "ce-") && !IsTraceAttribute(name) {
			return nil, api.ErrBadRequest.With("header %s is about one append, and write.appends carries several; "+
				"say it in each of appends, or use write.append; nothing was written", name)
		}
	}
	return h, nil
}

// readOne decodes and checks one of the request's appends.
func readOne(r *Request, raw json.RawMessage, h map[string]string) (*replica.Append, *api.Error) {
	var one api.OneAppend
	if err := api.Unmarshal(raw, &one); err != nil {
		return nil, err
	}
	a := &replica.Append{Stream: one.Stream, Expected: api.ExpectAny}
	if err := fill(a, &one.AppendRequest); err != nil {
		return nil, err
	}
	if t := one.Trace; t != nil {
		h = map[string]string{
			api.HeaderTraceparent: t.Parent, api.HeaderTracestate: t.State, api.HeaderCorrelation: t.Correlation,
			api.HeaderCausation: t.Causation,
		}
	}
	return a, r.complete(a, r.addTraces(a.Events, h, len(r.Msg.Data)+r.Added))
}

// refusal stands for an append that was refused by the node that forwards the others.
type refusal struct {
	Refused *api.Error `json:"refused"`
}

// refusedBefore returns the error with which the forwarding node has refused the append, if it has.
func refusedBefore(r *Request, raw json.RawMessage) *api.Error {
	var before refusal
	if !r.Forwarded || !bytes.HasPrefix(raw, []byte(`{"refused":`)) || json.Unmarshal(raw, &before) != nil {
		return nil
	}
	return before.Refused
}

// Sizes of results, in bytes of JSON.
const (
	resultSize    = 512 // one result, without names and descriptions
	resultOfParts = 256 // each stream or condition in a result, without its name
	resultText    = 512 // an error's description
)

// answerSize returns the maximum size of an append's result; a is nil for a refused append. Some characters
// of names take two bytes in JSON.
func answerSize(a *replica.Append) int {
	n := resultSize + 2*resultText
	if a == nil {
		return n
	}
	n += 2 * len(a.Stream)
	if a.Stream == "" {
		for i := range a.Events {
			n += resultOfParts + 2*len(a.Events[i].Stream)
		}
	}
	for i := range a.Conditions {
		n += resultOfParts + 2*len(a.Conditions[i].Stream)
	}
	return n
}

// Check returns the first error with which decoding or check refuses one of the appends.
func (w *Appends) Check(check func(*replica.Append) *api.Error) *api.Error {
	for i, a := range w.appends {
		err := w.refused[i]
		if err == nil {
			err = check(a)
		}
		if err != nil {
			return err.With("appends[%d]: %s", i, err.Description)
		}
	}
	return nil
}

// Len returns how many appends the request has.
func (w *Appends) Len() int { return len(w.appends) }

// Begin hands the appends to the store. Unless it returns an error, done is called once, from
// another goroutine, with the *Results or with the reason to try all again.
func (w *Appends) Begin(s *replica.Replica, done replica.Done) *api.Error {
	all := make([]outcome, len(w.appends))
	sound, places := make([]*replica.Append, 0, len(all)), make([]int, 0, len(all))
	for i, a := range w.appends {
		if a == nil {
			all[i].err = w.refused[i]
			continue
		}
		sound, places = append(sound, a), append(places, i)
	}
	var left atomic.Int64
	left.Store(int64(len(sound)) + 1)
	err := s.BeginAll(sound, func(i int, reply any, err *api.Error) {
		all[places[i]] = outcome{reply, err, WarningOfDuplicate(s, sound[i], reply, false)}
		if left.Add(-1) == 0 {
			done(w.together(all))
		}
	})
	if err != nil {
		return err
	}
	if left.Add(-1) == 0 { // all appends have already finished
		go done(w.together(all)) // exits when done returns
	}
	return nil
}

// outcome is what became of an append.
type outcome struct {
	reply   any
	err     *api.Error
	warning string
}

// together combines the outcomes into the reply, or returns the error for which the whole request must be
// retried.
func (w *Appends) together(all []outcome) (any, *api.Error) {
	var unknown, moved *api.Error
	written := false
	for _, o := range all {
		switch {
		case o.err == nil:
			written = true
		case errors.Is(o.err, api.ErrOutcomeUnknown):
			unknown = o.err
		case errors.Is(o.err, api.ErrNotLeader), errors.Is(o.err, api.ErrNoLeader),
			errors.Is(o.err, api.ErrShuttingDown):
			moved = o.err
		}
	}
	switch {
	case unknown != nil:
		return nil, unknown
	case moved != nil && written:
		return nil, api.ErrOutcomeUnknown.With("the leadership of the store moved when some of the appends were " +
			"written; send them again with the same event ids to find out")
	case moved != nil:
		return nil, moved
	}
	r := &Results{Raw: make([]json.RawMessage, len(all)), Failed: make(map[int]*api.Error)}
	for i, o := range all {
		r.Warning = Join(r.Warning, o.warning)
		if o.err != nil {
			r.Refuse(i, o.err)
		} else if raw, err := api.Marshal(o.reply); err != nil {
			r.Refuse(i, api.ErrInternal.With("encode the result: %v", err))
		} else {
			r.Raw[i] = raw
		}
	}
	return r, nil
}

// Payload returns the request as it is forwarded. An append that this node has refused is replaced by its
// refusal, since that may depend on the user, which only this node knows.
func (w *Appends) Payload() ([]byte, error) {
	q := api.AppendsRequest{Appends: make([]json.RawMessage, len(w.appends))}
	for i, a := range w.appends {
		var one any = refusal{w.refused[i]}
		if a != nil {
			replica.StampIDs(a)
			one = api.OneAppend{Stream: a.Stream, AppendRequest: requestOf(a)}
		}
		raw, err := api.Marshal(one)
		if err != nil {
			return nil, err
		}
		q.Appends[i] = raw
	}
	return api.Marshal(&q)
}

// Results are the answer to a request of several appends.
type Results struct {
	Raw     []json.RawMessage
	Failed  map[int]*api.Error // by index
	Warning string             // from the leader; see api.Reply
}

// ResultsOf decodes another node's answer. It returns nil if the answer has no results.
func ResultsOf(data []byte) *Results {
	var answer api.AppendsResponse
	if api.UnmarshalReply(data, &answer) != nil || answer.Error != nil {
		return nil
	}
	r := &Results{Raw: answer.Results, Failed: make(map[int]*api.Error), Warning: answer.Warning}
	for i, raw := range r.Raw {
		if !bytes.HasPrefix(raw, []byte(`{"type":"`+api.TypeAppend+`","error":`)) {
			continue
		}
		if err := ErrorOf(raw); err != nil {
			r.Failed[i] = err
		}
	}
	return r
}

// Refuse makes err the result of append i.
func (r *Results) Refuse(i int, err *api.Error) {
	if len(err.Description) > resultText {
		err = err.With("%s…", strings.ToValidUTF8(err.Description[:resultText-len("…")], ""))
	}
	r.Failed[i] = err
	r.Raw[i], _ = api.Marshal(api.Reply{Type: api.TypeAppend, Error: err}) // encoding cannot fail
}

// Doubt replaces retryable refusals with the error unsure, because an earlier try may have written those
// appends. A refusal that is not retryable stays, since the store has looked for the event ids first.
func (r *Results) Doubt(unsure *api.Error) {
	for i, err := range r.Failed {
		if err.Retryable() {
			r.Refuse(i, unsure)
		}
	}
}

// Response returns the reply.
func (r *Results) Response() *api.AppendsResponse {
	return &api.AppendsResponse{Type: api.TypeAppends, Results: r.Raw}
}

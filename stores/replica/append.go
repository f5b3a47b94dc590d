package replica

import (
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/internal/schema"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// Append is a request to append events to one stream or several, all or none.
type Append struct {
	Stream string // if empty, every event names its own stream
	// api.Expect*, or the stream's exact last version; ExpectAny when Stream is empty.
	Expected   int64
	Events     []api.NewEvent  // Begin fills in missing ids; see StampIDs
	Conditions []api.Condition // all must hold in the state before the append
	Came       timing.Moment   // when the request reached this node; if 0, it does not count in Times

	WithHistory bool // the reply is to have the store's history up to the last event
}

// Check reports the first thing that is wrong with the request.
func (a *Append) Check() *api.Error {
	if a.Stream != "" {
		if err := api.CheckStreamName(a.Stream); err != nil {
			return err
		}
	} else if a.Expected != api.ExpectAny {
		return api.ErrBadRequest.With("expected_version is about one stream, and the subject names none; "+
			"use conditions: [{\"stream\":…,\"version\":%d}]", a.Expected)
	}
	if len(a.Events) == 0 {
		return api.ErrBadRequest.With("events is empty; an append needs at least one event")
	}
	if len(a.Events) > api.MaxAppendEvents {
		return api.ErrTooLarge.With("%d events; at most %d go into one append; split it",
			len(a.Events), api.MaxAppendEvents)
	}
	if a.Expected < api.ExpectAny && a.Expected != api.ExpectExists {
		return api.ErrBadRequest.With("expected_version %d is not a version; "+
			"use n, -1 (must not exist), -2 (any) or -4 (must exist)", a.Expected)
	}
	for i := range a.Events {
		if err := a.checkStream(i); err != nil {
			return err
		}
		if err := a.Events[i].Check(i); err != nil {
			return err
		}
	}
	if err := api.CheckConditions(a.Conditions); err != nil {
		return err
	}
	return checkPrefixes(a.Conditions)
}

// checkPrefixes refuses a condition that would hold only because no stream's name has a wildcard.
// api.CheckConditions cannot, since it also judges the commands in the log.
func checkPrefixes(conditions []api.Condition) *api.Error {
	for i, c := range conditions {
		for j := 0; c.Query != nil && j < len(c.Query.Items); j++ {
			for _, prefix := range c.Query.Items[j].StreamPrefixes {
				if strings.ContainsAny(prefix, "*>") {
					return api.ErrBadRequest.With("conditions[%d]: the stream prefix %q matches no stream; "+
						"nothing was written; a prefix has no * or >", i, prefix)
				}
			}
		}
	}
	return nil
}

// checkTimes refuses events whose time is in the future.
func (a *Append) checkTimes(now func() time.Time) *api.Error {
	for i := range a.Events {
		if t := a.Events[i].Time; t != nil {
			if err := api.CheckEventTime(*t, now()); err != nil {
				return err.With("events[%d]: %s", i, err.Description)
			}
		}
	}
	return nil
}

func (a *Append) checkStream(i int) *api.Error {
	stream := a.Events[i].Stream
	switch {
	case a.Stream == "" && stream == "":
		return api.ErrBadName.With("events[%d]: the stream is missing; "+
			"give every event its stream, or name one stream after the verb, as in es.orders.write.append.order-42", i)
	case a.Stream == "":
		if err := api.CheckStreamName(stream); err != nil {
			return err.With("events[%d]: %s", i, err.Description)
		}
	case stream != "" && stream != a.Stream:
		return api.ErrBadRequest.With("events[%d]: stream is %q, and the subject names %q; "+
			"leave it out, or append to several streams without one in the subject", i, stream, a.Stream)
	}
	return nil
}

// StampIDs assigns an id to every event that has none, so that all attempts of the append, on any node, are
// the same append.
func StampIDs(a *Append) {
	for i := range a.Events {
		if a.Events[i].ID == "" {
			a.Events[i].ID = api.NewEventID()
		}
	}
}

// Append begins an append that names its stream, and waits for the result.
func (s *writer) Append(a *Append) (*api.AppendResponse, *api.Error) {
	if err := a.Check(); err != nil {
		return nil, err
	}
	reply, err := Await(func(done Done) *api.Error { return s.Begin(a, done) })
	res, _ := reply.(*api.AppendResponse)
	return res, err
}

// Await begins a write and waits for its result. begin calls done once, unless it returns an error.
func Await(begin func(done Done) *api.Error) (reply any, err *api.Error) {
	answered := make(chan struct{})
	refused := begin(func(v any, e *api.Error) {
		reply, err = v, e
		close(answered)
	})
	if refused != nil {
		return nil, refused
	}
	<-answered
	return reply, err
}

// Begin gives the events their ids and time and hands the append to the store's leader, which must
// be this replica. The append must have passed Check. Appends take effect in the order of the Begin
// calls.
//
// When Begin returns no error, done is called once, from another goroutine: with the result, once
// the append is committed and applied here, or with the reason for a refusal. done should not
// block. The result is an *api.AppendResponse, or an *api.AppendSeveralResponse when the request
// names no stream.
//
// Only after api.ErrOutcomeUnknown may the append still take effect. To find out, try the same
// Append again, here or at another leader.
func (s *writer) Begin(a *Append, done func(reply any, err *api.Error)) *api.Error {
	leadership := s.Leadership()
	if err := s.writable(); err != nil {
		return err
	}
	p, err := s.prepare(leadership, a, new(schema.Checker), done)
	if p != nil {
		s.batcher.add(p)
	}
	return err
}

// BeginAll is Begin for several independent appends. They take effect in order, and reach the batcher
// together, so if this replica stops leading, no append is accepted after one that was refused for that
// reason.
//
// An error means that no append was begun. Otherwise done is called once for each append, with its index,
// possibly before BeginAll returns.
func (s *writer) BeginAll(appends []*Append, done func(i int, reply any, err *api.Error)) *api.Error {
	leadership := s.Leadership()
	if leadership.Role != raftnode.Serving {
		return s.NotLeader(leadership)
	}
	if err := s.writable(); err != nil {
		return err
	}
	ready := make([]*pending, 0, len(appends))
	var work schema.Checker
	for i, a := range appends {
		p, err := s.prepare(leadership, a, &work, func(reply any, err *api.Error) { done(i, reply, err) })
		if err != nil {
			done(i, nil, err)
		}
		if p != nil {
			ready = append(ready, p)
		}
	}
	s.batcher.add(ready...)
	return nil
}

// prepare returns the pending append for the batcher. If the append is refused, it returns nil, and either
// returns the reason or passes it to done.
func (s *writer) prepare(
	leadership raftnode.Leadership, a *Append, work *schema.Checker, done Done,
) (*pending, *api.Error) {
	if err := a.checkTimes(s.host.Stamp); err != nil {
		return nil, err
	}
	cmd := s.command(a)
	if err := s.refuseErased(&cmd); err != nil {
		return nil, err
	}
	body := cmd.Body()
	if err := s.checkKind(body.Kind); err != nil {
		return nil, err
	}
	bytes := int64(0)
	for i := range a.Events {
		bytes += int64(a.Events[i].Size())
	}
	s.host.Space.begin(bytes)
	release, err := s.admit(a, bytes, work)
	if err != nil {
		s.host.Space.ongoing.Add(-bytes)
		return nil, s.Refuse(leadership, err, done)
	}
	done = after(func() { s.host.Space.ongoing.Add(-bytes) }, after(release, done))
	return &pending{
		body: body, stream: cmd.Stream, lists: a.Stream == "", withHistory: a.WithHistory, done: done, came: a.Came,
	}, nil
}

// writable returns an error when this replica takes no writes now: it does not lead, or its disk is
// behind.
func (s *writer) writable() *api.Error {
	if l := s.Group.Leadership(); l.Role != raftnode.Serving {
		return s.NotLeader(l)
	}
	if s.Machine.Pressure() > maxPressure {
		return api.ErrDiskBehind.With("the node that leads store %s has applied more than its disk has written; "+
			"nothing was written; slow down and retry", s.Name())
	}
	return nil
}

// maxPressure is the pressure (see fsm.FSM.Pressure) above which appends are refused. At 1, raft's
// own goroutine would wait, and delay heartbeats and entries that are accepted already.
const maxPressure = 0.5

// Done gets a write's result, or the reason for its refusal. It is called once, from another
// goroutine, and should not block.
type Done = func(reply any, err *api.Error)

// Change hands a change to the store's leader, as Begin does for an append. Changes take effect in the order
// of the calls. answer builds the reply from the state machine's result.
func (s *writer) Change(c fsm.Change, answer func(value any) any, done Done) *api.Error {
	if err := s.refuseErased(c); err != nil {
		return err
	}
	return s.propose(c, answer, done)
}

// propose is like Change, but allows the change to name an erased stream.
func (s *writer) propose(c fsm.Change, answer func(value any) any, done Done) *api.Error {
	if err := s.writable(); err != nil {
		return err
	}
	body := fsm.ChangeBody(c)
	if err := s.checkKind(body.Kind); err != nil {
		return err
	}
	s.batcher.add(&pending{body: body, answer: answer, done: done})
	return nil
}

// Submit is Change without any check. done gets the state machine's own result.
func (s *writer) Submit(c fsm.Change, done Done) {
	s.batcher.add(&pending{body: fsm.ChangeBody(c), answer: func(value any) any { return value }, done: done})
}

// checkKind refuses a kind of command that the previous release cannot apply, until the upgrade is finished.
func (s *writer) checkKind(kind int) *api.Error {
	if kind <= fsm.PreviousKinds {
		return nil
	}
	return s.checkUpgraded()
}

func (s *writer) checkUpgraded() *api.Error {
	if s.host.CheckUpgraded == nil {
		return nil
	}
	return s.host.CheckUpgraded("this request")
}

func (s *writer) command(a *Append) fsm.Append {
	StampIDs(a)
	cmd := fsm.Append{
		Time: s.Stamp(), Stream: a.Stream, Expected: a.Expected,
		Events: make([]fsm.EventRecord, len(a.Events)), Conditions: a.Conditions,
	}
	if a.Stream == "" {
		cmd.Stream, cmd.Others, cmd.Of = spread(a.Events)
	}
	for i := range a.Events {
		e := &a.Events[i]
		cmd.Events[i] = fsm.EventRecord{
			ID: e.ID, Type: e.Type, Data: e.DataBase64, Metadata: api.CompactJSON(e.Metadata), Tags: e.Tags,
		}
		// A forwarded append is re-encoded, and a retry must have the same bytes whichever way it came. So
		// the JSON is made compact.
		if e.Data != nil {
			cmd.Events[i].Data, cmd.Events[i].JSON = api.CompactJSON(e.Data), true
		}
		if e.Time != nil {
			cmd.Events[i].Timed, cmd.Events[i].Happened = true, e.Time.UnixMicro()
		}
	}
	if cmd.NamesOrigins() {
		cmd.SetOrigins()
		cmd.Confined = cmd.HasSources() && s.checkKind(fsm.KindConfined) == nil
	}
	return cmd
}

// spread lists the events' streams in the order of their first event, and the place of each event's
// stream in that list. places is nil when there is only one stream.
func spread(events []api.NewEvent) (first string, others []string, places []int) {
	first = events[0].Stream
	known := map[string]int{first: 0}
	places = make([]int, len(events))
	for i := range events {
		at, ok := known[events[i].Stream]
		if !ok {
			others = append(others, events[i].Stream)
			at = len(others)
			known[events[i].Stream] = at
		}
		places[i] = at
	}
	if others == nil {
		places = nil
	}
	return first, others, places
}

// reply returns the api.AppendResponse, or the api.AppendSeveralResponse when the request named no
// stream.
func (s *writer) reply(p *pending, a *fsm.AppendResult) any {
	common := api.Reply{Type: api.TypeAppend}
	var history api.History
	if p.withHistory {
		history = s.historyAt(a.Position)
	}
	if !p.lists {
		return &api.AppendResponse{
			Reply: common, Store: s.Name(), Stream: p.stream,
			FirstVersion: a.FirstVersion, Version: a.Version, FirstPosition: a.FirstPosition,
			Position: a.Position, Duplicate: a.Duplicate, History: history,
		}
	}
	results := a.Streams
	if results == nil {
		results = []api.StreamResult{{
			Stream: p.stream, FirstVersion: a.FirstVersion, Version: a.Version,
			FirstPosition: a.FirstPosition, Position: a.Position,
		}}
	}
	return &api.AppendSeveralResponse{
		Reply: common, Store: s.Name(), FirstPosition: a.FirstPosition, Position: a.Position,
		Duplicate: a.Duplicate, Results: results, History: history,
	}
}

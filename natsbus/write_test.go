package natsbus

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
)

// A store that is dropped, or closed for another reason, leaves no state in the bus, and late notifications
// of leadership changes create none.
func TestAClosedStoreIsForgotten(t *testing.T) {
	b, m, open := lone(t)
	known := func(name string) bool { return b.node.routes.Get(name) != nil }
	dropped, closed := open("dropped", 1), open("closed", 2)
	m.Follow(nil, []string{dropped.Name()})
	if !known("dropped") {
		t.Error("the route of a dropped store goes before other nodes know")
	}
	await(t, func() bool { return !known("dropped") }, "the route of a dropped store stays forever")
	again := open("dropped", 3)
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	await(t, func() bool { return !known("closed") && !known("dropped") }, "the routes of closed stores stay")
	for _, s := range []*stores.Store{dropped, closed, again} { // late notifications
		b.OnLeadership(s, raftnode.Leadership{Role: raftnode.Follower})
		if known(s.Name()) {
			t.Errorf("store %s is back", s.Name())
		}
	}
}

// If a leader may also have received a request, its refusal must not claim that nothing was written.
func TestADoubtfulCopy(t *testing.T) {
	b, _, _ := lone(t)
	r, reply := asked(t, b, "es.config.write.put.orders", "")
	b.writes.Doubt(r.msg)
	if got := reply().Data; !errors.Is(form.ErrorOf(got), api.ErrOutcomeUnknown) {
		t.Errorf("replied %s", got)
	}
}

// A fetch gets no event once its reply subject has no subscriber, as when its process has ended. The next
// consumer gets the event, as a first attempt.
func TestFetchOfWhoHasGone(t *testing.T) {
	b, _, open := lone(t)
	open("orders", 1)
	nc, err := nats.Connect("", nats.InProcessServer(b.Server.NATS))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	request := func(verb, payload string) string {
		t.Helper()
		m, err := nc.Request(b.node.subjects.Write("orders", verb, "w"), []byte(payload), 10*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		return string(m.Data)
	}
	request("subscription.create", ``)
	inbox, err := nc.SubscribeSync(nc.NewInbox())
	if err == nil {
		err = nc.PublishRequest(b.node.subjects.Write("orders", "subscription.fetch", "w"), inbox.Subject,
			[]byte(`{"wait_ms":60000}`))
	}
	if err != nil {
		t.Fatal(err)
	}
	// The ack reaches the subscription after the fetch, so the fetch is waiting once the ack is answered.
	request("subscription.ack", `{"positions":[7]}`)
	if m, err := inbox.NextMsg(time.Millisecond); err == nil {
		t.Fatalf("the fetch does not wait: %s", m.Data)
	}
	if err := inbox.Unsubscribe(); err != nil {
		t.Fatal(err)
	}
	request("append", `{"events":[{"type":"T"}]}`)
	if got := request("subscription.fetch", `{"wait_ms":5000}`); !strings.Contains(got, `"attempt":1`) {
		t.Errorf("the next consumer gets %s", got)
	}
}

// If the first try of a write has an unknown outcome, a later try does not refuse the write as never written,
// unless the leader has checked for the first try.
func TestAnUnknownOutcomeIsRemembered(t *testing.T) {
	b := alone(t)
	unknown := api.ErrOutcomeUnknown.With("the first try")
	first, _ := asked(t, b, "es.orders.write.append.a", `{"events":[{"type":"T"}]}`)
	appends, err := decodeAppend(first)
	if err != nil {
		t.Fatal(err)
	}
	for i, row := range []struct {
		refusal *api.Error
		w       *write
		passes  bool // the error reveals the outcome of the first try
	}{
		{api.ErrOverloaded, appends, false}, {api.ErrRateLimited, appends, false}, {api.ErrDiskBehind, appends, false},
		{api.ErrFeature, appends, false},
		// The leader checks the event ids before it returns these errors.
		{api.ErrWrongVersion, appends, true}, {api.ErrEventIDConflict, appends, true},
		{api.ErrStoreFull, appends, true},
		{api.ErrOverloaded, change(nil), false}, {api.ErrStreamNotFound, change(nil), true},
		{api.ErrWrongVersion, change(nil), false}, // a delete that took effect, and an append since
		{api.ErrStoreFull, change(nil), false},    // a snapshot that was stored, and filled the store
	} {
		raw, _ := form.Failure(first.subject, row.refusal)
		for _, o := range []route.Outcome{
			{}, {Doubt: unknown}, {Remote: &nats.Msg{Data: raw}}, {Remote: &nats.Msg{Data: raw}, Doubt: unknown},
		} {
			want := row.refusal
			o.Err = want
			if o.Doubt != nil && !row.passes {
				want = unknown
			}
			r, reply := asked(t, b, first.asked, "")
			r.conclude(row.w, o)
			if got := reply().Data; !errors.Is(form.ErrorOf(got), want) {
				t.Errorf("row %d, %+v: replied %s, want %s", i, o, got, want.Name)
			}
		}
	}
}

// If an earlier try has an unknown outcome, no append of a multi-append request is wrongly reported as
// unwritten. Each append is counted.
func TestAppendsInDoubt(t *testing.T) {
	var all api.AppendsResponse
	for _, failed := range []*api.Error{nil, api.ErrRateLimited, api.ErrWrongVersion} {
		raw, _ := api.Marshal(api.Reply{Type: api.TypeAppend, Error: failed})
		all.Results = append(all.Results, raw)
	}
	raw, _ := api.Marshal(&all)
	for doubt, limited := range map[*api.Error]*api.Error{
		nil: api.ErrRateLimited, api.ErrOutcomeUnknown: api.ErrOutcomeUnknown,
	} {
		for where, o := range map[string]route.Outcome{
			"here":  {Value: form.ResultsOf(raw)},
			"there": {Remote: &nats.Msg{Data: raw}},
		} {
			b := alone(t)
			r, reply := asked(t, b, "es.orders.write.appends", "")
			o.Doubt = doubt
			r.conclude(&write{}, o)
			got := form.ResultsOf(reply().Data)
			if got == nil || len(got.Raw) != 3 || len(got.Failed) != 2 || !errors.Is(got.Failed[1], limited) ||
				!errors.Is(got.Failed[2], api.ErrWrongVersion) {
				t.Errorf("%s, after %v: %+v", where, doubt, got)
			}
			if m := b.Meters(); m.Requests["append"] != 3 || m.Appends.Count != 1 || m.Errors[limited.Name] != 1 {
				t.Errorf("%s: counted as %v, %v", where, m.Requests, m.Errors)
			}
		}
	}
}

// Any body that a node accepts for a change of users can be forwarded.
func TestAChangeOfUsersIsForwarded(t *testing.T) {
	b := alone(t)
	for _, body := range []string{"", " \r\n", "\ufeff{}", "{}"} {
		r, _ := asked(t, b, "es.config.write.user_delete.bob", body)
		w, refused := b.config.userWrite(r)
		if refused != nil {
			t.Fatalf("%q: %v", body, refused)
		}
		if raw, err := w.Payload(); err != nil || string(raw) != `{"request":{}}` {
			t.Errorf("%q is forwarded as %s, %v", body, raw, err)
		}
	}
}

// The events of a forwarded fetch are returned to the subscription when its client has disconnected.
func TestForwardedFetchOfWhoHasGone(t *testing.T) {
	b, _, open := lone(t)
	open("orders", 1)
	request := func(verb, payload string) *nats.Msg {
		t.Helper()
		m, err := b.Server.Clients.Request("es.orders.write."+verb+".w", []byte(payload), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	request("subscription.create", ``)
	request("append", `{"events":[{"type":"T"}]}`)
	r, _ := asked(t, b, "es.orders.write.subscription.fetch.w", "")
	r.msg.Reply = nats.NewInbox() // without a subscriber
	r.conclude(&write{}, route.Outcome{Remote: request("subscription.fetch", `{"wait_ms":20000}`)})
	if got := request("subscription.fetch", `{"wait_ms":20000}`).Data; !bytes.Contains(got, []byte(`"attempt":1`)) {
		t.Errorf("the next consumer gets %s", got)
	}
}

// decodeAppend decodes an append to a store without limits.
func decodeAppend(r *request) (*write, *api.Error) {
	w := newWrite(nil).of(api.AppendRequest{})
	return w, oneAppend(&form.Request{Msg: r.msg, Asked: r.asked, Subject: r.subject, Came: r.began}, w)
}

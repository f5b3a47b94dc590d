package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// message is a request to a store: the subject after the store's name, and the body. In both, @
// stands for the name of the probe's own stream or subscription.
type message struct{ subject, body string }

// writeKind is a kind of write, and how a client sees whether it took effect.
type writeKind struct {
	given []message // requests that prepare for the write
	write message
	look  string // a read that shows the effect
	shows string // appears in that read's reply if and only if the write has taken effect
	twice string // appears in that reply if the write has taken effect twice
	// undo reverses the effect. It is for writes that no node may repeat, since a second try would
	// then remove an acknowledged write.
	undo message
	// again makes the client repeat the write until it is acknowledged, which is safe with ids.
	again bool
}

// inFlight reports whether an event is in flight when the write is sent. That keeps a store awake.
func (k writeKind) inFlight() bool {
	return len(k.given) > 0 && k.given[len(k.given)-1] == fetchFirstEvent
}

var (
	anEvent         = message{"write.append.@", `{"events":[{"id":"@-1","type":"T"}]}`}
	anotherEvent    = message{"write.append.@", `{"events":[{"id":"@-2","type":"T"}]}`}
	aSnapshot       = message{"write.snapshot.@", `{"version":0,"data":1}`}
	aSubscription   = message{"write.subscription.create.@", `{}`}
	parkFirstEvent  = message{"write.subscription.nack.@", `{"positions":[1],"park":true}`}
	fetchFirstEvent = message{"write.subscription.fetch.@", `{"limit":1}`}
)

func appendKind(subject, body string) writeKind {
	return writeKind{
		write: message{subject, body}, look: "read.metadata.@", shows: `"version":0`, twice: `"version":1`,
		again: strings.Contains(body, `"id"`),
	}
}

func deleteKind(body string) writeKind {
	return writeKind{
		given: []message{anEvent}, write: message{"write.delete.@", body}, look: "read.metadata.@",
		shows: `"deleted":true`, undo: anotherEvent,
	}
}

func streamKind(verb, body, shows string) writeKind {
	return writeKind{
		given: []message{anEvent}, write: message{"write." + verb + ".@", body}, look: "read.metadata.@", shows: shows,
	}
}

func subscriptionKind(verb, body, shows string, given ...message) writeKind {
	return writeKind{
		given: append([]message{aSubscription}, given...), write: message{"write.subscription." + verb + ".@", body},
		look: "read.subscription.@", shows: shows,
	}
}

func (k writeKind) undoneBy(undo message) writeKind {
	k.undo = undo
	return k
}

// writeKinds lists the kinds of writes that a sweep sends. They need a store that has an event at position 1.
var writeKinds = map[string]writeKind{
	"append":             appendKind("write.append.@", `{"events":[{"type":"T"}]}`),
	"append-id":          appendKind("write.append.@", `{"events":[{"id":"@","type":"T"}]}`),
	"append-expected":    appendKind("write.append.@", `{"events":[{"type":"T"}],"expected_version":-1}`),
	"append-expected-id": appendKind("write.append.@", `{"events":[{"id":"@","type":"T"}],"expected_version":-1}`),
	"streams": appendKind("write.append",
		`{"events":[{"stream":"@-a","type":"T"},{"stream":"@","type":"T"}]}`),
	"streams-id": appendKind("write.append",
		`{"events":[{"stream":"@-a","id":"@-a","type":"T"},{"stream":"@","id":"@","type":"T"}]}`),
	"appends":    appendKind("write.appends", `{"appends":[{"stream":"@","events":[{"type":"T"}]}]}`),
	"appends-id": appendKind("write.appends", `{"appends":[{"stream":"@","events":[{"id":"@","type":"T"}]}]}`),

	"delete":          deleteKind(`{}`),
	"delete-any":      deleteKind(`{"expected_version":-2}`),
	"delete-exists":   deleteKind(`{"expected_version":-4}`),
	"delete-expected": deleteKind(`{"expected_version":0}`),
	"delete-hard":     streamKind("delete", `{"hard":true}`, `"tombstoned":true`),
	"erase":           streamKind("erase", `{}`, `"erased":true`),
	"truncate":        streamKind("truncate", `{"before":1}`, `"first_version":1`),
	"metadata": streamKind("metadata", `{"max_count":7}`, `"max_count":7`).
		undoneBy(message{"write.metadata.@", `{"max_count":8}`}),

	"snapshot": {given: []message{anEvent}, write: aSnapshot, look: "read.snapshot.@", shows: `"data":1`},
	"snapshot-delete": {
		given: []message{anEvent, aSnapshot}, write: message{"write.snapshot_delete.@", `{}`},
		look: "read.snapshots.@", shows: `"snapshots":[]`, undo: aSnapshot,
	},
	"view": {write: message{"write.view.@", `{"position":1}`}, look: "read.subscriptions", shows: `"name":"@"`},

	"create": {write: aSubscription, look: "read.subscription.@", shows: `"name":"@"`},
	"update": subscriptionKind("update", `{"description":"new"}`, `"description":"new"`),
	"ack":    subscriptionKind("ack", `{"positions":[1]}`, `"acked":1`),
	"park":   subscriptionKind("nack", parkFirstEvent.body, `"parked":1`, fetchFirstEvent),
	"replay": subscriptionKind("replay", `{}`, `"parked":0`, fetchFirstEvent, parkFirstEvent),
	"drop":   subscriptionKind("drop", `{"all":true}`, `"parked":0`, fetchFirstEvent, parkFirstEvent),
	"remove": subscriptionKind("delete", `{}`, api.ErrSubscriptionNotFound.Name).undoneBy(aSubscription),
}

// TestSweepsHaveEveryWrite: every write verb needs a kind in writeKinds, or a reason here for having none.
func TestSweepsHaveEveryWrite(t *testing.T) {
	t.Parallel()
	covered := []string{
		"restore",            // it needs an empty store; see TestRestoreSurvivesItsLeader
		"subscription.fetch", // it leaves nothing that outlasts a leader
		"erased_ack",         // it needs an erasure before it, which would keep the store awake
	}
	for _, k := range writeKinds {
		covered = append(covered, strings.TrimSuffix(strings.TrimPrefix(k.write.subject, "write."), ".@"))
	}
	for _, v := range api.Verbs {
		if v.Scope == api.ScopeStore && v.Class == api.ClassWrite && !slices.Contains(covered, v.Verb) {
			t.Errorf("no sweep sends %s", v.Subject())
		}
	}
}

// probe is one write of a kind, sent once with a plain request.
type probe struct {
	writeKind
	store, name string
	undone      bool

	mu      sync.Mutex
	replies []*api.Error // nil for an acknowledgement
}

func (p *probe) subject(rest string) string { return "es." + p.store + "." + p.fill(rest) }
func (p *probe) fill(text string) string    { return strings.ReplaceAll(text, "@", p.name) }

// errorOf returns the error in a reply. For write.appends, that includes the error of its only append.
func errorOf(m *nats.Msg) *api.Error {
	var reply struct {
		api.Reply
		Results []api.Reply `json:"results"`
	}
	if json.Unmarshal(m.Data, &reply) != nil {
		return api.ErrNotReady.With("NATS says %v %q", m.Header, m.Data)
	}
	if len(reply.Results) == 1 {
		return reply.Results[0].Error
	}
	return reply.Error
}

// do repeats a request until it is acknowledged.
func (p *probe) do(t *testing.T, nc *nats.Conn, m message) {
	t.Helper()
	testcluster.Eventually(t, p.subject(m.subject)+" is acknowledged", func() error {
		reply, err := nc.Request(p.subject(m.subject), []byte(p.fill(m.body)), e2e.RequestTimeout)
		if err == nil && errorOf(reply) != nil {
			err = errorOf(reply)
		}
		return err
	})
}

// send sends the write, and records all replies that come until the subscription ends.
func (p *probe) send(nc *nats.Conn) (*nats.Subscription, error) {
	sub, err := nc.Subscribe(nc.NewInbox(), func(m *nats.Msg) {
		p.mu.Lock()
		defer p.mu.Unlock()
		// A new leader has nothing in flight, and answers that a nack has changed nothing.
		if !p.inFlight() || !strings.Contains(string(m.Data), `"done":0`) {
			p.replies = append(p.replies, errorOf(m))
		}
	})
	if err != nil {
		return nil, err
	}
	return sub, nc.PublishRequest(p.subject(p.write.subject), sub.Subject, []byte(p.fill(p.write.body)))
}

// state returns the reply to the probe's read, which is linearizable.
func (p *probe) state(t *testing.T, nc *nats.Conn) (state string) {
	t.Helper()
	testcluster.Eventually(t, p.subject(p.look)+" is answered", func() error {
		m, err := nc.Request(p.subject(p.look), nil, e2e.RequestTimeout)
		if err != nil {
			return err
		}
		if failed := errorOf(m); failed != nil && failed.Code != 404 {
			return failed
		}
		state = string(m.Data)
		return nil
	})
	return state
}

// undoIfDone reverses the write if it has taken effect.
func (p *probe) undoIfDone(t *testing.T, nc *nats.Conn) {
	t.Helper()
	if p.undo.subject != "" && strings.Contains(p.state(t, nc), p.fill(p.shows)) {
		p.do(t, nc, p.undo)
		p.undone = true
	}
}

// judge checks the replies against the final state. If calm is set, there was no fault, so the write must
// have been acknowledged, once.
func (p *probe) judge(state string, calm bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	shown := strings.Contains(state, p.fill(p.shows))
	switch {
	case p.twice != "" && strings.Contains(state, p.twice):
		return errors.New("it took effect twice")
	case p.undone && shown:
		return errors.New("it was repeated, and has removed a later write")
	case calm && !p.inFlight() && (len(p.replies) != 1 || p.replies[0] != nil):
		return fmt.Errorf("without a fault its replies are %v", p.replies)
	}
	for _, failed := range p.replies {
		switch {
		case failed == nil && !shown && !p.undone:
			return errors.New("it was acknowledged, and is lost")
		case failed != nil && (shown || p.undone) && !errors.Is(failed, api.ErrOutcomeUnknown):
			return fmt.Errorf("it took effect, and was refused: %w", failed)
		}
	}
	return nil
}

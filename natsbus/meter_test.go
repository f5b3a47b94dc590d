package natsbus

import (
	"testing"

	"github.com/quorate/quorate/api"
)

// Every request has a kind, and answers count once, under the name of their error if they have one.
func TestMeter(t *testing.T) {
	seen := map[kind]bool{kindUnknown: true}
	for _, v := range api.Verbs {
		store := v.Scope
		if store == api.ScopeStore {
			store = "orders"
		}
		subject := api.Subject{Store: store, Class: v.Class, Verb: v.Verb}
		k := (&request{subject: subject, verb: verbOf(subject)}).kind()
		if k == kindUnknown {
			t.Errorf("%s has no kind", v.Subject())
		}
		seen[k] = true
	}
	for k, name := range kinds {
		if !seen[kind(k)] {
			t.Errorf("no request is of the kind %s", name)
		}
	}
	var b requests
	r := &request{
		at:      &b,
		subject: api.Subject{Store: "orders", Class: api.ClassWrite, Verb: "append"},
		verb:    verb{traits: appends},
		tally:   &b.writes,
	}
	r.count(nil)
	r.count(api.ErrNoLeader)
	r.count(&api.Error{Name: "of_a_newer_node"})
	r.subject.Class, r.waits = api.ClassRead, true
	r.count(nil)
	r.tally = nil // as for a forwarded request, which another node counts
	r.count(api.ErrNoLeader)
	m := b.meter.snapshot()
	if m.Requests["append"] != 3 || m.Requests["read"] != 1 || m.Appends.Count != 1 || m.Reads.Count != 0 {
		t.Errorf("%+v", m)
	}
	if _, known := m.Errors["internal"]; !known || m.Errors["no_leader"] != 1 || m.Errors["of_a_newer_node"] != 1 {
		t.Errorf("%v", m.Errors)
	}
}

// BenchmarkCount measures the cost of counting an append when it is answered.
func BenchmarkCount(b *testing.B) {
	var bus requests
	r := &request{
		at:      &bus,
		subject: api.Subject{Store: "orders", Class: api.ClassWrite, Verb: "append"},
		verb:    verb{traits: appends},
		tally:   &bus.writes,
	}
	for b.Loop() {
		r.count(nil)
	}
}

package hub

import (
	"strings"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/configsvc"
)

// This file passes what the cluster publishes to the hubs' clients. The node that publishes a message to
// its own clients also sends it to its hubs, if a client there is subscribed and permitted.

// wants reports whether a client of the hub is subscribed to the subject and may receive it. A stopping node
// assumes that there is a subscriber, because its own subscription hides whether there are others.
func (l *leaf) wants(subject string) bool {
	return (l.withdrawn.Load() || l.hub.Interest(subject) > 0) && l.mayHear(subject, l.server.Users())
}

func (l *leaf) mayHear(subject string, users *configsvc.Users) bool {
	if users == nil || l.user == "" {
		return users != nil && !users.Required
	}
	user := users.Named(l.user)
	if user == nil {
		return false
	}
	store := l.server.StoreOf(subject)
	for _, heard := range l.server.Subjects.Hears(user.Grants, []string{store}) {
		if natsd.SubjectMatchesFilter(subject, heard) {
			return true
		}
	}
	return false
}

// Wants reports whether a client of a hub listens to what the cluster publishes on the subject.
func (h *Hub) Wants(subject string) bool {
	for _, l := range h.leaves {
		if l.wants(subject) {
			return true
		}
	}
	return false
}

// Publish sends one of the cluster's messages to the subscribed clients of hubs.
func (h *Hub) Publish(m *nats.Msg) {
	for _, l := range h.leaves {
		if l.wants(m.Subject) && l.fits(m) {
			l.send(m)
		}
	}
}

// fits reports whether the hub accepts the message's size. The hub would disconnect the leaf for a larger one.
func (l *leaf) fits(m *nats.Msg) bool {
	n := sizeOf(m)
	if n <= l.most {
		return true
	}
	if count := l.refused.Add(1); count == 1 || count%1000 == 0 {
		l.log.Warn("an event is too large for the hub, and its clients do not hear of it",
			"subject", m.Subject, "bytes", n, "allowed", l.most, "so_far", count,
			"hint", "raise max_payload of the hub's servers, and --leaf-max-payload")
	}
	return false
}

// Push delivers an event of a subscription to a hub's clients. The cluster's own clients take precedence,
// because an event that went to both would be processed twice. Push reports false if the event is not for a
// hub.
func (h *Hub) Push(store string, m *nats.Msg) bool {
	if len(h.leaves) == 0 || h.server.Clients.Interest(m.Subject) > 0 {
		return false
	}
	for _, l := range h.leaves {
		if l.wantsPush(store, m.Subject) && l.fits(m) {
			l.send(m)
			return true
		}
	}
	return false
}

// WantsPush reports whether a client of a hub waits for a subscription's events.
func (h *Hub) WantsPush(store, subject string) bool {
	for _, l := range h.leaves {
		if l.wantsPush(store, subject) {
			return true
		}
	}
	return false
}

// wantsPush reports whether a client of the hub waits for a subscription's events. Events go only to the
// store's own subjects; otherwise the creator of a subscription could publish to the hub's programs.
func (l *leaf) wantsPush(store, subject string) bool {
	return !l.withdrawn.Load() && strings.HasPrefix(subject, l.server.Subjects.Push(store, "")) && l.wants(subject)
}

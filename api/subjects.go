package api

import (
	"slices"
	"strings"
)

// DefaultPrefix begins every subject unless a cluster is started with another.
const DefaultPrefix = "es"

// Classes of subjects. Permissions are granted by class.
const (
	ClassWrite = "write" // reaches the leader only
	ClassRead  = "read"  // served by any node
	// ClassSubmit is accepted by any node and written later. It is separate from ClassWrite, so that the
	// permissions to write now and to submit for later can be granted independently.
	ClassSubmit = "submit"
	ClassEvent  = "event" // published by the cluster
	// ClassCloudEvent is published by the cluster too: the same events in structured mode, for subscribers
	// that accept no other format.
	ClassCloudEvent = "cloudevent"
	classPush       = "push" // see Subjects.Push
)

// verbSubscription begins the write verbs of subscriptions: subscription.create and so on.
const verbSubscription = "subscription"

// Subject is a parsed subject: <prefix>.<store>.<class>.<verb>[.<name>].
type Subject struct {
	Store string // a store's name, or config or cluster
	Class string
	Verb  string
	Name  string // the rest; may hold dots
}

// IsFetch reports whether the subject asks for the events of a subscription, in one store or in several.
func (s Subject) IsFetch() bool {
	return s.Class == ClassWrite && (s.Verb == "subscription.fetch" || s.Store == ClusterStore && s.Verb == "fetch")
}

// Subjects builds and parses subjects under one prefix. The zero value uses DefaultPrefix.
type Subjects struct{ Prefix string }

func (s Subjects) prefix() string {
	if s.Prefix == "" {
		return DefaultPrefix
	}
	return s.Prefix
}

// Of joins the tokens under the prefix.
func (s Subjects) Of(tokens ...string) string {
	// On the stack, since every append request builds three subjects.
	b := append(append(make([]byte, 0, 128), s.prefix()...), '.')
	for i, token := range tokens {
		if i > 0 {
			b = append(b, '.')
		}
		b = append(b, token...)
	}
	return string(b)
}

// Write returns the subject of a store's write verb; an empty name is left out.
func (s Subjects) Write(store, verb, name string) string {
	return s.verb(store, ClassWrite, verb, name)
}

// Read returns the subject of a store's read verb; an empty name is left out.
func (s Subjects) Read(store, verb, name string) string { return s.verb(store, ClassRead, verb, name) }

// Submit returns the subject on which a change of a store's record is submitted, to be written later.
func (s Subjects) Submit(verb, store string) string {
	return s.verb(ConfigStore, ClassSubmit, verb, store)
}

func (s Subjects) verb(store, class, verb, name string) string {
	// A store's name may come from a tenant. With a dot in it, it could choose the verb; this way it is invalid.
	store = strings.ReplaceAll(store, ".", "%2E")
	if name == "" {
		return s.Of(store, class, verb)
	}
	return s.Of(store, class, verb, name)
}

// Event returns the subject on which a stream's committed events are published.
func (s Subjects) Event(store, stream string) string { return s.Of(store, ClassEvent, stream) }

// CloudEvent returns the subject on which a stream's committed events are published as CloudEvents
// in structured mode.
func (s Subjects) CloudEvent(store, stream string) string {
	return s.Of(store, ClassCloudEvent, stream)
}

// Push returns a subject on which events of a store's subscriptions may be pushed to users. Users may
// subscribe to it if they may consume from the store's subscriptions.
func (s Subjects) Push(store, name string) string { return s.Of(store, classPush, name) }

// Source returns the CloudEvents source of a store's events, for events that came without one.
func (s Subjects) Source(store string) string { return "/" + s.prefix() + "/" + store }

// LeaderEvent returns the subject on which a store's leadership changes are published.
func (s Subjects) LeaderEvent(store string) string {
	return s.Of(ClusterStore, ClassEvent, "leader", store)
}

// MemberEvent returns the subject on which it is published that a node is up or down.
func (s Subjects) MemberEvent(node string) string {
	return s.Of(ClusterStore, ClassEvent, "member", node)
}

// Parse splits a request's subject and checks every token. Subject.Name is checked by the verb's handler,
// which knows what kind of name it is.
func (s Subjects) Parse(subject string) (Subject, *Error) {
	rest, ok := strings.CutPrefix(subject, s.prefix()+".")
	if !ok {
		return Subject{}, ErrBadSubject.With("subject %q does not begin with %q", subject, s.prefix()+".")
	}
	parts := strings.SplitN(rest, ".", 4)
	if len(parts) < 3 || parts[2] == "" {
		return Subject{}, ErrBadSubject.With("subject %q is too short; "+
			"the grammar is %s.<store>.<class>.<verb>[.<name>]", subject, s.prefix())
	}
	p := Subject{Store: parts[0], Class: parts[1], Verb: parts[2]}
	if len(parts) == 4 {
		if parts[3] == "" {
			return Subject{}, ErrBadSubject.With("subject %q ends in a dot", subject)
		}
		p.Name = parts[3]
	}
	if p.Class == ClassWrite && p.Verb == verbSubscription && p.Name != "" { // subscription verbs have two tokens
		verb, name, named := strings.Cut(p.Name, ".")
		if named && name == "" {
			return Subject{}, ErrBadSubject.With("subject %q ends in a dot", subject)
		}
		if err := checkStoreToken(verb); err != nil {
			return Subject{}, ErrBadSubject.With("verb subscription.%q contains characters that are not allowed", verb)
		}
		p.Verb, p.Name = verbSubscription+"."+verb, name
	}
	if err := checkStoreToken(p.Store); err != nil {
		return Subject{}, err
	}
	if p.Class != ClassWrite && p.Class != ClassRead && p.Class != ClassSubmit && p.Class != ClassEvent {
		return Subject{}, ErrBadSubject.With("class %q is not one of write, read, submit, event", p.Class)
	}
	if err := checkStoreToken(parts[2]); err != nil {
		return Subject{}, ErrBadSubject.With("verb %q contains characters that are not allowed", p.Verb)
	}
	return p, nil
}

// CheckPrefix returns nil when prefix may begin all subjects: one or more tokens of A-Z a-z 0-9 _ -
// joined by dots.
func CheckPrefix(prefix string) *Error {
	for token := range strings.SplitSeq(prefix, ".") {
		if err := checkStoreToken(token); err != nil {
			return ErrBadName.With("prefix %q: every token needs 1 to %d of A-Z a-z 0-9 _ -", prefix, MaxStoreName)
		}
	}
	return nil
}

// Classes returns one wildcard subject for each class of the verbs, which matches any store.
func (s Subjects) Classes(verbs []Verb) []string {
	var subjects []string
	for _, v := range verbs {
		if subject := s.Of("*", v.Class, ">"); !slices.Contains(subjects, subject) {
			subjects = append(subjects, subject)
		}
	}
	return subjects
}

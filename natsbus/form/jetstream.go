package form

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/api"
)

// Headers with which a publisher tells JetStream under which condition, and how, to store a message. An
// append either honours them or is refused, because the sender relies on them. Headers that JetStream adds
// to the messages it delivers, such as Nats-Sequence, have no effect here.
const (
	headerExpectedStream  = "nats-expected-stream"
	headerExpectedSubject = "nats-expected-last-subject-sequence"
	headerTTL             = "nats-ttl"
	// Longer names with this prefix mark scheduled messages that JetStream has delivered.
	headerSchedule = "nats-schedule"

	headerSequence = "nats-sequence"
)

// instead suggests alternatives for headers that have no equivalent, by name prefix.
var instead = []struct{ prefix, hint string }{
	{headerExpectedSubject, "versions count inside a stream here: " +
		"send Expected-Version with the version that the last append or read answered"},
	{"nats-expected-last-", "send Expected-Version, or conditions"},
	{headerTTL, "set max_age with write.metadata.<stream>"},
	{"nats-rollup", "remove older events with write.truncate.<stream>, or keep a snapshot"},
	{"nats-incr", "append an event with the increment, and add the increments up when you read"},
	{"nats-batch-", "send all events in one append: it writes all of them or none"},
	{headerSchedule, "send the event when it is due"},
}

// forJetStream applies JetStream's headers to an append, or refuses it. expected is the value of
// Expected-Version; the result is the expected version after all headers are applied.
func forJetStream(h map[string]string, to api.Subject, expected *int64) (*int64, *api.Error) {
	if h[headerSequence] != "" { // JetStream has already applied the headers, and is passing the stored message on
		return expected, nil
	}
	for name, value := range h {
		if !strings.HasPrefix(name, "nats-") || value == "" {
			continue
		}
		switch name {
		case headerExpectedStream: // a JetStream stream corresponds to a store, but our stream's name is accepted too
			if value != to.Store && value != to.Name {
				return nil, api.ErrBadRequest.With("header Nats-Expected-Stream is %q, "+
					"and the append goes to store %s; nothing was written", value, to.Store)
			}
			continue
		case headerExpectedSubject:
			if n, err := strconv.ParseUint(value, 10, 64); err == nil && n == 0 && to.Name != "" &&
				h[headerExpectedSubject+"-subject"] == "" {
				none := api.ExpectNoStream
				if expected != nil && *expected != none {
					return nil, api.ErrBadRequest.With("header Expected-Version is %d, "+
						"and Nats-Expected-Last-Subject-Sequence 0 says that the stream must not exist; send one",
						*expected)
				}
				expected = &none
				continue
			}
		case headerTTL:
			if strings.EqualFold(value, "never") {
				continue
			}
		}
		for _, i := range instead {
			if strings.HasPrefix(name, i.prefix) && (i.prefix != headerSchedule || name == headerSchedule) {
				return nil, api.ErrBadRequest.With("header %s is for JetStream, and has no equivalent in an append; "+
					"nothing was written; %s", name, i.hint)
			}
		}
	}
	return expected, nil
}

// identify gives the message's id, Nats-Msg-Id, to the events that have no id, so that a resent message is
// recognized. A single event gets the id unchanged; several get it with their index appended.
func identify(events []api.NewEvent, id string) {
	if len(events) > 1 {
		id = batchID(id)
	}
	for i := range events {
		if events[i].ID != "" {
			continue
		}
		events[i].ID = id
		if len(events) > 1 {
			events[i].ID += "#" + strconv.Itoa(i)
		}
	}
}

// batchID returns the message's id, or its hash if it would not be valid with an index appended.
func batchID(id string) string {
	if api.CheckEventID(id+"#9999") == nil {
		return id
	}
	sum := sha256.Sum256([]byte(id))
	return hex.EncodeToString(sum[:])
}

// TwinIDs returns ids that the message's id would have given to another number of events. The store cannot see that
// the two appends belong together. It returns nil if all events have their own ids.
func TwinIDs(events []api.NewEvent, id string) []string {
	if id == "" {
		return nil
	}
	prefix := batchID(id) + "#"
	isOfBatch := func(e api.NewEvent) bool { return strings.HasPrefix(e.ID, prefix) }
	switch {
	case len(events) == 1 && events[0].ID == id:
		return []string{prefix + "0", prefix + "1"}
	case len(events) > 1 && slices.ContainsFunc(events, isOfBatch):
		return []string{id, prefix + strconv.Itoa(len(events))}
	}
	return nil
}

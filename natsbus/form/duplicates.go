package form

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// A store recognizes a retry by its events' ids, streams, types and data. This file finds what else a duplicate has
// brought that the store does not have, so that its sender can be warned.

// HasLabels reports whether one of the events has tags, a time of its own, or the attributes of a CloudEvent.
func HasLabels(a *replica.Append) bool {
	return slices.ContainsFunc(a.Events, func(e api.NewEvent) bool {
		return e.Tags != nil || e.Time != nil || hasAttribute(&e)
	})
}

// WarningOfDuplicate returns the warning for an append that the store has answered with the reply, or "". The store's
// other writes wait for it, so its work must stay in proportion to the request, whatever the stored events have.
//
// Other metadata than a CloudEvent's attributes counts only if keyed, which means that an idempotency key has given the
// ids. A key stands for a whole request, while programs that choose ids are told to put into the metadata what differs
// between their tries.
func WarningOfDuplicate(s *replica.Replica, a *replica.Append, reply any, keyed bool) string {
	first, last := positionsOfDuplicate(reply)
	if first == 0 || !keyed && !HasLabels(a) {
		return ""
	}
	if last-first+1 != uint64(len(a.Events)) { // they were appended apart, and other streams' events lie between them
		return warnUncompared
	}
	c := comparison{keyed: keyed, room: addedMetadata}
	for after := first - 1; after < last && c.room >= 0; {
		page, err := s.Page(after, last, len(a.Events), nil)
		if err != nil || page.Next <= after {
			break
		}
		for i := 0; i < len(page.Events) && c.room >= 0; i++ {
			c.add(&a.Events[page.Events[i].Position-first], &page.Events[i])
		}
		after = page.Next
	}
	return Join(c.warning, If(c.compared < len(a.Events), warnUncompared))
}

// addedMetadata is the metadata that stored events may have beyond twice that of a duplicate, such as the trace of an
// earlier try.
const addedMetadata = 64 << 10

// comparison collects the differences between a duplicate's events and the stored ones.
type comparison struct {
	keyed    bool
	room     int // for stored metadata, in bytes; the comparison ends once it is negative
	compared int
	warning  string
}

func (c *comparison) add(sent *api.NewEvent, stored *api.Event) {
	c.warning = Join(c.warning, If(!slices.Equal(setOf(sent.Tags), setOf(stored.Tags)), warnOtherTags),
		If(sent.Time != nil && sent.Time.UnixMicro() != stored.Time.UnixMicro(), warnOtherTime))
	if c.room += 2*len(sent.Metadata) - len(stored.Metadata); c.room < 0 {
		return
	}
	c.compared++
	if bytes.Equal(sent.Metadata, stored.Metadata) || !c.keyed && !hasAttribute(sent) {
		return
	}
	given, kept := ownMetadata(sent.Metadata), ownMetadata(stored.Metadata)
	differs := func(attribute string) bool {
		var a, b string
		_, _ = json.Unmarshal(given[attribute], &a), json.Unmarshal(kept[attribute], &b) // either may be missing
		delete(given, attribute)
		delete(kept, attribute)
		return !agrees(attribute, a, b)
	}
	c.warning = Join(c.warning, If(differs("ce-time"), warnOtherTime), If(differs("ce-subject"), warnOtherSubject))
	differences := warnOtherMetadata
	if !c.keyed {
		differences = warnOtherExtension
		maps.DeleteFunc(given, mayDiffer)
		maps.DeleteFunc(kept, mayDiffer)
	}
	c.warning = Join(c.warning, If(!maps.EqualFunc(given, kept, sameJSON), differences))
}

// mayDiffer reports whether an entry of the metadata is no attribute of a CloudEvent, or one that depends on the way
// that the event has taken.
func mayDiffer(key string, _ json.RawMessage) bool {
	return !strings.HasPrefix(key, "ce-") || strings.HasPrefix(key, "ce-knative") || IsTraceAttribute(key) ||
		key == "ce-specversion" || key == "ce-datacontenttype"
}

func hasAttribute(e *api.NewEvent) bool { return bytes.Contains(e.Metadata, []byte(`"ce-`)) }

// positionsOfDuplicate returns those of an append that was written before, or zeroes.
func positionsOfDuplicate(reply any) (first, last uint64) {
	if r, is := reply.(*api.AppendResponse); is && r.Duplicate {
		return r.FirstPosition, r.Position
	} else if r, is := reply.(*api.AppendSeveralResponse); is && r.Duplicate {
		return r.FirstPosition, r.Position
	}
	return 0, 0
}

func setOf(tags []string) []string { return slices.Compact(slices.Sorted(slices.Values(tags))) }

// ownMetadata returns the entries of an event's metadata, without those that differ between a request's tries.
func ownMetadata(metadata json.RawMessage) (entries map[string]json.RawMessage) {
	_ = json.Unmarshal(metadata, &entries) // there may be none
	for _, key := range api.TraceHeaders {
		delete(entries, key)
	}
	return entries
}

func sameJSON(a, b json.RawMessage) bool { return bytes.Equal(api.CompactJSON(a), api.CompactJSON(b)) }

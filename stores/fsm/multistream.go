package fsm

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/wire"
)

// An append over several streams, or with conditions:
//
//	several    time (varint, Unix µs) · expected (varint) · streams (uvarint) · stream (text)… ·
//	           events (uvarint) · numbered… · conditions (uvarint) · condition…
//	numbered   stream (uvarint: its place in the list, from 0) · event as in command.go
//	condition  1 · stream (text) · version (varint)
//	           2 · after (uvarint) · items (uvarint) · item…; no items: every event
//	item       types · type prefixes · tags · stream prefixes, each a count (uvarint) and that many texts
//
// Streams are listed in the order in which events first name them, so one append has one encoding.
const (
	conditionStream = 1
	conditionQuery  = 2
)

func (a *Append) encodeSeveral(b []byte) []byte {
	if b == nil {
		b = make([]byte, 0, a.size())
	}
	b = binary.AppendVarint(b, a.Time)
	b = binary.AppendVarint(b, a.Expected)
	b = binary.AppendUvarint(b, uint64(len(a.Others)+1))
	b = appendBytes(b, a.Stream)
	for _, s := range a.Others {
		b = appendBytes(b, s)
	}
	b = binary.AppendUvarint(b, uint64(len(a.Events)))
	for i := range a.Events {
		b = binary.AppendUvarint(b, uint64(a.streamOf(i)))
		b = a.Events[i].encode(b)
	}
	b = binary.AppendUvarint(b, uint64(len(a.Conditions)))
	for i := range a.Conditions {
		b = encodeCondition(b, &a.Conditions[i])
	}
	return b
}

func (a *Append) extended() bool {
	return slices.ContainsFunc(a.Conditions, func(c api.Condition) bool { return c.Query != nil && c.Query.All })
}

func encodeCondition(b []byte, c *api.Condition) []byte {
	if c.Query == nil {
		b = append(b, conditionStream)
		b = appendBytes(b, c.Stream)
		return binary.AppendVarint(b, *c.Version)
	}
	b = append(b, conditionQuery)
	b = binary.AppendUvarint(b, c.After)
	b = binary.AppendUvarint(b, uint64(len(c.Query.Items)))
	for i := range c.Query.Items {
		it := &c.Query.Items[i]
		for _, texts := range [][]string{it.Types, it.TypePrefixes, it.Tags, it.StreamPrefixes} {
			b = binary.AppendUvarint(b, uint64(len(texts)))
			for _, t := range texts {
				b = appendBytes(b, t)
			}
		}
	}
	return b
}

// streamOf returns the index of event i's stream: 0 for Stream, and n for Others[n-1].
func (a *Append) streamOf(i int) int {
	if a.Of == nil {
		return 0
	}
	return a.Of[i]
}

func (a *Append) streamName(place int) string {
	if place == 0 {
		return a.Stream
	}
	return a.Others[place-1]
}

// results allocates a result for each stream of an append to several streams. It returns nil for one stream.
func (a *Append) results() []api.StreamResult {
	if len(a.Others) == 0 {
		return nil
	}
	return make([]api.StreamResult, len(a.Others)+1)
}

// result records the version and position of event i in results.
func (a *Append) result(results []api.StreamResult, i int, version, position uint64) {
	if results == nil {
		return
	}
	at := a.streamOf(i)
	r := &results[at]
	if r.Stream == "" {
		*r = api.StreamResult{Stream: strings.Clone(a.streamName(at)), FirstVersion: version, FirstPosition: position}
	}
	r.Version, r.Position = version, position
}

func (d *decoder) several(body []byte) error {
	r := reader{Decoder: wire.NewDecoder(body, errMalformed), share: d.share, origins: d.origins}
	a := d.next()
	a.Time, a.Expected = r.Varint(), r.Varint()
	streams := r.Count(1)
	if streams == 0 {
		r.Fail()
	}
	for i := range streams {
		if name := r.text(); i == 0 {
			a.Stream = name
		} else {
			a.Others = append(a.Others, name)
		}
	}
	n := r.Count(7)
	d.room(a, n)
	named := 0 // streams that an event named so far
	if streams > 1 {
		a.Of = make([]int, n)
	}
	for i := range n {
		at := r.Uvarint()
		switch {
		case at == uint64(named):
			named++
		case at > uint64(named):
			r.Fail()
		}
		if a.Of != nil && at < uint64(streams) {
			a.Of[i] = int(at)
		}
		d.event(&r, a)
	}
	// Encode never writes an append that lists a stream without an event for it, or that kind 1 could
	// express.
	if named != streams && (streams > 1 || n > 0) {
		r.Fail()
	}
	if n := r.Count(3); n > 0 {
		a.Conditions = make([]api.Condition, n)
		for i := range a.Conditions {
			a.Conditions[i] = r.condition()
		}
	} else if streams == 1 {
		r.Fail()
	}
	return r.End()
}

func (r *reader) condition() (c api.Condition) {
	switch r.Byte() {
	case conditionStream:
		c.Stream = r.text()
		version := r.Varint()
		c.Version = &version
	case conditionQuery:
		c.After = r.Uvarint()
		c.Query = &api.Query{Items: make([]api.QueryItem, r.Count(4))}
		c.Query.All = len(c.Query.Items) == 0
		for i := range c.Query.Items {
			it := &c.Query.Items[i]
			it.Types, it.TypePrefixes, it.Tags, it.StreamPrefixes = r.texts(), r.texts(), r.texts(), r.texts()
		}
	default:
		r.Fail()
	}
	return c
}

func (r *reader) texts() []string {
	n := r.Count(1)
	if n == 0 {
		return nil
	}
	texts := make([]string, n)
	for i := range texts {
		texts[i] = r.text()
	}
	return texts
}

package httpapi

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/quorate/quorate/api"
)

// pageEvents is how many events a stream reads at a time.
const pageEvents = 1000

// follows reports whether the request can be answered with server-sent events.
func follows(s api.Subject) bool {
	verb, _ := api.FindVerb(s)
	return verb.Scope == api.ScopeStore && s.Class == api.ClassRead &&
		(s.Verb == "all" || s.Verb == "query" || s.Verb == "stream")
}

// cursor is the progress of a stream of server-sent events. An event's id is its store's incarnation and its
// position, or its version if one stream of the store is followed.
type cursor struct {
	byVersion bool
	request   api.ReadStreamRequest // From is the next version, or the last position
	streams   *api.NameSet          // see api.ReadAllRequest
}

// newCursor begins at the start given in the payload, or after the event with the id, if one is given.
func newCursor(s api.Subject, payload []byte, lastID string) (*cursor, *api.Error) {
	if !follows(s) {
		return nil, api.ErrBadRequest.With("only read.all, read.query and read.stream of a store can be followed; "+
			"ask %s.%s without Accept: %s", s.Class, s.Verb, eventStream)
	}
	c := &cursor{byVersion: s.Verb == "stream"}
	q := &c.request
	var err *api.Error
	if c.byVersion {
		err = api.Unmarshal(payload, q)
	} else {
		var all api.ReadAllRequest
		err = api.Unmarshal(payload, &all)
		c.streams = all.Streams
		*q = api.ReadStreamRequest{
			ReadOptions: all.ReadOptions, From: all.After, Limit: all.Limit, Backward: all.Backward, WaitMS: all.WaitMS,
			FromTime: all.FromTime, Query: all.Query, Incarnation: all.Incarnation,
		}
	}
	switch {
	case err != nil:
		return nil, err
	case q.Limit != 0 || q.Backward || q.WaitMS != 0 || q.Snapshot || q.SnapshotAt != nil:
		return nil, api.ErrBadRequest.With("a stream goes forward and has no end; "+
			"leave out limit, backward, wait_ms and snapshot, or ask without Accept: %s", eventStream)
	case q.Consistency != "" && q.Consistency != api.Linearizable:
		return nil, api.ErrBadRequest.With("a stream is always linearizable; leave out consistency")
	case lastID != "":
		return c, c.resumeAfter(lastID)
	case q.From == nil:
		q.From = new(uint64)
	}
	return c, nil
}

// firstPage returns the request for the first page of a stream of server-sent events.
func firstPage(s api.Subject, payload []byte, lastID string) ([]byte, *api.Error) {
	c, err := newCursor(s, payload, lastID)
	if err != nil {
		return nil, err
	}
	return c.next()
}

// resumeAfter moves the cursor after the event with the id. It also accepts a bare position or version.
func (c *cursor) resumeAfter(id string) *api.Error {
	first, second, paired := strings.Cut(strings.TrimSpace(id), "-")
	number, err := strconv.ParseUint(first, 10, 64)
	if paired && err == nil {
		c.request.Incarnation = number
		number, err = strconv.ParseUint(second, 10, 64)
	}
	if err != nil || number >= math.MaxInt64 {
		return api.ErrBadRequest.With("the last event id is %.80q; "+
			"send the id of the last event that you have received, such as 1-42", id)
	}
	if c.byVersion {
		number++
	}
	c.request.From = &number
	return nil
}

// next returns the request for the next page.
func (c *cursor) next() ([]byte, *api.Error) {
	q := c.request
	q.Limit = pageEvents
	if c.byVersion {
		payload, err := api.Marshal(q)
		return payload, api.AsError(err)
	}
	payload, err := api.Marshal(api.ReadAllRequest{
		ReadOptions: q.ReadOptions, After: q.From, Limit: q.Limit, FromTime: q.FromTime,
		Query: q.Query, Incarnation: q.Incarnation, Streams: c.streams,
	})
	return payload, api.AsError(err)
}

// checkStart refuses a start that the store has not reached: the events up to there would be skipped
// without notice.
func (c *cursor) checkStart(first *api.ReadResponse) *api.Error {
	at, end, what := *c.request.From, first.LastPosition, "position"
	if c.byVersion && first.LastVersion != nil {
		end, what = uint64(*first.LastVersion+1), "version"
	}
	if at <= end {
		return nil
	}
	return api.ErrPositionUnknown.With("store %s has not reached that %s; "+
		"if it was recreated or restored, follow it from the beginning", first.Store, what)
}

// advance moves past the page, and appends its events to a stream's text.
func (c *cursor) advance(text []byte, page *api.ReadResponse) ([]byte, *api.Error) {
	for i := range page.Events {
		e := &page.Events[i]
		data, err := api.Marshal(e)
		if err != nil {
			return nil, api.AsError(err)
		}
		number := e.Position
		if c.byVersion {
			number = e.Version
		}
		text = append(strconv.AppendUint(append(text, "id: "...), page.Incarnation, 10), '-')
		text = append(strconv.AppendUint(text, number, 10), "\ndata: "...)
		text = append(append(text, onOneLine(data)...), "\n\n"...)
	}
	c.request.From, c.request.Incarnation = new(max(page.Next, *c.request.From)), page.Incarnation
	return text, nil
}

// onOneLine escapes the characters of compact JSON that some libraries take for the end of a line. An event's text
// could otherwise pass for a message's id.
func onOneLine(data []byte) []byte {
	for _, r := range "\u0085\u2028\u2029" {
		if bytes.ContainsRune(data, r) {
			data = bytes.ReplaceAll(data, []byte(string(r)), fmt.Appendf(nil, `\u%04x`, r))
		}
	}
	return data
}

package httpapi

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

func TestTheMarkFollowsTheCursorPastEventsThatAreLeftOut(t *testing.T) {
	sent := []api.Event{{Position: 4, Version: 1}}
	for name, c := range map[string]struct {
		cursor cursor
		page   api.ReadResponse
		want   uint64
	}{
		"a stream from its end":    {cursor{byVersion: true}, api.ReadResponse{Next: 1}, 9},
		"a stream with no news":    {cursor{byVersion: true, last: mark{position: 3}}, api.ReadResponse{Next: 1}, 0},
		"a stream with a gap":      {cursor{byVersion: true, last: mark{position: 3}}, api.ReadResponse{Next: 2}, 9},
		"a stream with a query":    {cursor{byVersion: true}, api.ReadResponse{Events: sent, Next: 3}, 9},
		"a whole stream":           {cursor{byVersion: true}, api.ReadResponse{Events: sent, Next: 2}, 0},
		"a query without history":  {cursor{}, api.ReadResponse{Events: sent, Next: 7}, 7},
		"a query with its history": {cursor{}, api.ReadResponse{Events: sent, Next: 7, History: "h"}, 0},
	} {
		c.cursor.marked, c.cursor.request.From, c.page.LastPosition = true, new(uint64(1)), 9
		if got := c.cursor.passed(&c.page); got != c.want {
			t.Errorf("%s: got position %d, want %d", name, got, c.want)
		}
	}
}

// A restore to a point in time may leave a gap in a stream's versions.
func TestGapsInAndAfterAPageAreAnnounced(t *testing.T) {
	page := &api.ReadResponse{Events: []api.Event{{Version: 0}, {Version: 1}, {Version: 4}}, Next: 7}
	for query, want := range map[*api.Query]int{nil: 1, {}: 0} {
		c := cursor{byVersion: true, request: api.ReadStreamRequest{From: new(uint64), Query: query}}
		text, err := c.advance(nil, page)
		if err != nil || strings.Count(string(text), "warning") != 2*want ||
			strings.Count(string(text), warnRemoved+"\n\nid: 0-4") != want {
			t.Errorf("with the query %v: %s, %v", query, text, err)
		}
	}
}

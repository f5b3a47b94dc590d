package httpapi

import (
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

package replica

import (
	"testing"

	"github.com/quorate/quorate/api"
)

func TestAConditionOnAPrefixWithAStarIsRefused(t *testing.T) {
	for prefix, refused := range map[string]bool{"user-*": true, "seat.>": true, "*.7.": true, "user-": false} {
		query := &api.Query{Items: []api.QueryItem{{Tags: []string{"a"}, StreamPrefixes: []string{prefix}}}}
		a := Append{
			Stream: "s", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "A"}},
			Conditions: []api.Condition{{Query: query}},
		}
		if err := a.Check(); (err != nil) != refused {
			t.Errorf("%s: %v", prefix, err)
		}
	}
}

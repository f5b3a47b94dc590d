package client

import (
	"testing"

	"github.com/quorate/quorate/api"
)

// streams builds a batch of events for the named streams.
func streams(names string) (batch []api.NewEvent) {
	for _, name := range names {
		batch = append(batch, api.NewEvent{Stream: string(name)})
	}
	return batch
}

// Where possible, an import ends and splits its appends at the boundary between two streams.
func TestImportParts(t *testing.T) {
	for names, want := range map[string]int{
		"a": 0, "aa": 1, "ab": 1, "aaaa": 2, "abbb": 1, "aaab": 3, "aabbbb": 2, "aaaabb": 4, "abcd": 2, "abbbbbbc": 1,
	} {
		if got := middle(streams(names)); got != want {
			t.Errorf("%s is parted at %d, want %d", names, got, want)
		}
	}
	for names, want := range map[string]int{"aabb": 2, "aaba": 4, "bbbb": 0, "a": 1} {
		if got := neighbours(streams(names), "b"); got != want {
			t.Errorf("%s: what precedes another b begins at %d, want %d", names, got, want)
		}
	}
}

package replica

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/internal/storetest"
)

// A stream's custom metadata must be valid UTF-8. encoding/json accepts other bytes too, which would make
// every reply that contains them invalid JSON.
func TestCustomIsText(t *testing.T) {
	s := openLone(t, options{})
	var a storetest.Answers
	for custom, want := range map[string]*api.Error{`{"a":"ü"}`: nil, "{\"a\":\"\xff\"}": api.ErrBadRequest} {
		_, err := storetest.Ask[api.StreamStateResponse](&a, func(done Done) *api.Error {
			return s.PutStreamMetadata("s", api.StreamMetadataRequest{Custom: []byte(custom)}, done)
		})
		if (err != nil || want != nil) && !errors.Is(err, want) {
			t.Errorf("%q: %v", custom, err)
		}
	}
}

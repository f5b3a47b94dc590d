package form

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// TestNameUser checks that events name the user who appended them, whatever their metadata, and that only an
// admin may name another user.
func TestNameUser(t *testing.T) {
	writer, admin := &Request{User: "alice"}, &Request{User: "root", Imports: true}
	for _, row := range []struct {
		metadata, want string // an empty want means that the append is refused
		by             *Request
	}{
		{``, `{"quorate-user":"alice"}`, writer},
		{`{}`, `{"quorate-user":"alice"}`, writer},
		{` { } `, `{"quorate-user":"alice" }`, writer},
		{`{"a":1}`, `{"quorate-user":"alice","a":1}`, writer},
		{`{"b":"quorate-user"}`, `{"quorate-user":"alice","b":"quorate-user"}`, writer},
		{`{"quorate-user":"bob"}`, ``, writer},
		{`{"\u0071uorate-user":"bob"}`, ``, writer},
		{`{"quorate-user":"bob"}`, `{"quorate-user":"bob"}`, admin},
		{`[1]`, `[1]`, writer}, // refused later
		{`{"a":1}`, `{"a":1}`, &Request{}},
	} {
		events := []api.NewEvent{{Metadata: json.RawMessage(row.metadata)}}
		added, err := row.by.nameUser(events)
		if row.want == "" {
			if !errors.Is(err, api.ErrForbidden) {
				t.Errorf("%s by %s: %v", row.metadata, row.by.User, err)
			}
			continue
		}
		if before := len(row.metadata); row.by == writer && row.want != row.metadata &&
			strings.HasPrefix(row.metadata, `{"`) && events[0].Size() != before {
			t.Errorf("%s by %s: limits are about %d bytes, and %d were sent",
				row.metadata, row.by.User, events[0].Size(), before)
		}
		if got := string(events[0].Metadata); err != nil || got != row.want || added != len(got)-len(row.metadata) {
			t.Errorf("%s by %s: got %s, %d bytes more, %v; want %s",
				row.metadata, row.by.User, got, added, err, row.want)
		}
	}
}

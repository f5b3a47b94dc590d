package form

import (
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// The store's other writes wait for the comparison, so a small duplicate must not have large metadata decoded.
func TestComparingADuplicateCostsWhatItHas(t *testing.T) {
	var fields []string
	for i := range 10_000 {
		fields = append(fields, fmt.Sprintf(`"%d":1`, i))
	}
	stored := &api.Event{ID: "a", Metadata: []byte("{" + strings.Join(fields, ",") + "}")}
	sent := &api.NewEvent{ID: "a", Metadata: []byte(`{"ce-source":"/"}`)}
	c := comparison{keyed: true, room: addedMetadata}
	if allocations := testing.AllocsPerRun(1, func() { c.add(sent, stored) }); allocations > 100 || c.room >= 0 ||
		c.compared > 0 {
		t.Errorf("%v allocations for %+v", allocations, c)
	}
}

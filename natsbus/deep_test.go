package natsbus

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// Data of 0.3.0: that release accepted a snapshot nested 9,999 levels deep, and a reply adds two levels.
func TestADeepSnapshotCanBeRead(t *testing.T) {
	b := alone(t)
	deep := []byte(strings.Repeat(`{"a":`, 9_999) + "1" + strings.Repeat("}", 9_999))
	for _, v := range []any{
		&api.SnapshotResponse{Snapshot: &api.Snapshot{Data: deep, Metadata: deep}},
		&api.ReadResponse{Snapshot: &api.Snapshot{Data: deep, Metadata: deep}},
	} {
		r, reply := asked(t, b, "es.orders.read.snapshot.a", "")
		r.reply(v, nil)
		var got api.SnapshotResponse
		if err := json.Unmarshal(reply().Data, &got); err != nil || !bytes.Equal(got.Snapshot.Body(), deep) {
			t.Errorf("%T: %v", v, err)
		}
	}
}

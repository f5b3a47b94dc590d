//go:build !race

package fsm

import (
	"testing"

	"github.com/quorate/quorate/api"
)

// TestScavengeGivesSpaceBack: the blocks of deleted events are returned to the file system while events are
// appended. A copy of the file has the same state, and so does a replay of the whole log.
func TestScavengeGivesSpaceBack(t *testing.T) {
	t.Parallel()
	for name, size := range map[string]int{"usual events": 300, "events of several pages": 20_000} {
		t.Run(name, func(t *testing.T) {
			f := openNew(t)
			const total = 16 << 20
			n := total / size
			for i := 0; i < n; i += 200 {
				mustApply(t, f, bigEvents("gone", i, 200, size), bigEvents("stays", i/10, 20, size))
			}
			full := diskUsed(t, f.cfg.Path)
			before := readStream(t, f, "stays")
			last := f.state.position
			changeStream(t, f, &StreamChange{Op: StreamDelete, Stream: "gone", Expected: api.ExpectAny})
			hash := hashOf(t, f)
			events, given := scavenge(t, f)
			n = (n + 199) / 200 * 200
			if events != n {
				t.Errorf("%d records were scavenged, want %d", events, n)
			}
			if hashOf(t, f) != hash {
				t.Error("scavenging changed the state")
			}
			used := diskUsed(t, f.cfg.Path)
			t.Logf("%d bytes of disk, %d after scavenging; %d given back", full, used, given)
			if used > full/2 || given < total/3 {
				t.Errorf("%d of %d bytes are still used, %d were given back", used, full, given)
			}
			if info, err := f.Info(); err != nil || info.DiskBytes != used || info.Events != last {
				t.Errorf("info says %+v, %v; want %d bytes and %d events", info, err, used, last)
			}
			if did, err := f.Scavenge(); err != nil || did != (Scavenged{}) {
				t.Errorf("scavenging again: %+v, %v", did, err)
			}
			mustApply(t, f, bigEvents("stays", n/10, 5, size), bigEvents("gone", n, 5, size))
			if got := readStream(t, f, "gone"); len(got) != 5 || got[0].Version != uint64(n) {
				t.Errorf("the stream that came back has %d events from %+v on", len(got), got[0])
			}
			if got := readStream(t, f, "stays"); len(got) != len(before)+5 || got[7].Position != before[7].Position ||
				string(got[7].DataBase64) != string(before[7].DataBase64) {
				t.Error("what was not deleted has changed")
			}
			copied := openNew(t)
			if err := restore(copied, snapshotOf(t, f)); err != nil {
				t.Fatal(err)
			}
			if hashOf(t, copied) != hashOf(t, f) {
				t.Error("a copy of a file with holes is another state")
			}
			if _, given := scavenge(t, copied); given < total/3 { // a copy has no holes
				t.Errorf("%d bytes of a copy were given back", given)
			}
		})
	}
}

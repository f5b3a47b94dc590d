package renumber

import (
	"math"
	"testing"
)

// The bounds are the extremes of Leap and Skip, so the order holds whatever they draw.
func TestOrderThroughAThousandRestores(t *testing.T) {
	for _, leap := range []uint64{leastLeap, mostLeap} {
		highest, oldSkip := uint64(1), uint64(0)
		for range 1000 {
			least := recreations + highest/64
			most := least + recreations - 1
			if skip := Skip(highest); skip < least || skip > most {
				t.Fatalf("Skip(%d) = %d", highest, skip)
			}
			if least < oldSkip+recreations {
				t.Fatalf("a skip of %d follows one of %d", least, oldSkip)
			}
			// The old cluster has created the store, so its backup has at least this incarnation.
			backup := max(oldSkip, recreations) - recreations + 1
			if restored := Leap(backup) + 1; HasLeapt(1+most, backup) || !HasLeapt(restored, backup) {
				t.Fatalf("from incarnation %d, a new store gets %d and a restored one %d", backup, 1+most, restored)
			}
			highest, oldSkip = highest+leap+1, most
		}
		if highest > math.MaxInt32 {
			t.Errorf("incarnation %d", highest)
		}
	}
}

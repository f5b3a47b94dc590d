package stores

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

func TestOnlyTheOldestDebtsAreKept(t *testing.T) {
	var oldest oldestUnacked
	for _, i := range rand.Perm(10 * maxUnacked) {
		oldest.add(UnackedErasure{Store: fmt.Sprint(i), Since: time.Unix(int64(i), 0)})
		oldest.add(UnackedErasure{})
	}
	if len(oldest) != maxUnacked {
		t.Fatalf("%d are kept", len(oldest))
	}
	for i, erasure := range oldest {
		if erasure.Store != fmt.Sprint(i) {
			t.Errorf("place %d has %+v", i, erasure)
		}
	}
}

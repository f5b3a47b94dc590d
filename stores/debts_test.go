package stores

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

func TestOnlyTheOldestDebtsAreKept(t *testing.T) {
	var oldest oldestDebts
	for _, i := range rand.Perm(10 * maxDebts) {
		oldest.add(Debt{Store: fmt.Sprint(i), Since: time.Unix(int64(i), 0)})
		oldest.add(Debt{})
	}
	if len(oldest) != maxDebts {
		t.Fatalf("%d are kept", len(oldest))
	}
	for i, debt := range oldest {
		if debt.Store != fmt.Sprint(i) {
			t.Errorf("place %d has %+v", i, debt)
		}
	}
}

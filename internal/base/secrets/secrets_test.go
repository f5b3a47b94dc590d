package secrets

import (
	"testing"
	"time"
)

func TestEntriesEnd(t *testing.T) {
	table, now := NewTable[int](time.Hour, 2), time.Now()
	var all []string
	for i, user := range []string{"shop", "till", "till", "till"} {
		all = append(all, table.Add(user, i+1, now.Add(time.Duration(i))))
	}
	for i, want := range []int{1, 0, 3, 4} {
		if got, _ := table.Get(all[i], now); got != want {
			t.Errorf("entry %d is %d, want %d", i, got, want)
		}
	}
	if _, found := table.Get(all[0], now.Add(time.Hour)); found {
		t.Error("an entry outlives its time")
	}
	for _, want := range []bool{true, false} {
		if _, found := table.Take(all[2], now); found != want {
			t.Errorf("taken: %v, want %v", found, want)
		}
	}
	table.Add("shop", 0, now.Add(2*time.Hour))
	if len(table.entries) != 1 {
		t.Errorf("%d entries are kept", len(table.entries))
	}
}

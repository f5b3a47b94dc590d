package cluster

import (
	"testing"
	"time"
)

func TestUsersElsewhere(t *testing.T) {
	now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	_, d := formedAt(t, &now)
	pass := func(time time.Duration, newest, want uint64) {
		t.Helper()
		now = now.Add(time)
		for id, position := range map[string]uint64{"b~1": newest, "c~1": 5, "x~1": 99} { // x is no member
			h := hello(id)
			h.Users, h.Schemas = position, position
			d.hear(h)
		}
		d.age()
		if got := d.UsersElsewhere(); got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	}
	pass(0, 7, 0)
	pass(usersTravel, 8, 0)
	pass(1, 9, 7)
	pass(1, 10, 7)
	pass(usersTravel, 11, 9)
	now = now.Add(downAfter + 1)
	d.age()
	d.age()
	if users, schemas := d.UsersElsewhere(), d.SchemasElsewhere(); users != 9 || schemas != 11 {
		t.Errorf("once the others are down, the positions are %d and %d", users, schemas)
	}
	d.RefuteUsers(9)
	pass(0, 5, 0)
}

package cli

import (
	"testing"
	"time"
)

func TestWhen(t *testing.T) {
	zone := time.FixedZone("here", 2*3600)
	now := time.Date(2026, 3, 4, 12, 0, 0, 0, zone)
	hour, none := time.Hour, time.Duration(0)
	for _, row := range []struct {
		flags whenFlags
		want  string // in UTC; empty if refused
	}{
		{whenFlags{}, "0001-01-01T00:00:00Z"},
		{whenFlags{Since: &hour}, "2026-03-04T09:00:00Z"},
		{whenFlags{Since: &none}, ""},
		{whenFlags{Since: &hour, FromTime: "2026-03-04"}, ""},
		{whenFlags{FromTime: "2026-03-04"}, "2026-03-03T22:00:00Z"},
		{whenFlags{FromTime: "2026-03-04 05:06"}, "2026-03-04T03:06:00Z"},
		{whenFlags{FromTime: "2026-03-04T05:06:07Z"}, "2026-03-04T05:06:07Z"},
		{whenFlags{FromTime: "2026-03-04T05:06:07.250000+01:00"}, "2026-03-04T04:06:07.25Z"},
		{whenFlags{FromTime: "04.03.2026"}, ""},
		{whenFlags{FromTime: "yesterday"}, ""},
	} {
		got, err := row.flags.from(now)
		if (err != nil) != (row.want == "") || err == nil && got.UTC().Format(time.RFC3339Nano) != row.want {
			t.Errorf("%+v: %v, %v; want %q", row.flags, got.UTC(), err, row.want)
		}
	}
}

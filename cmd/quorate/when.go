package main

import (
	"fmt"
	"os"
	"strings"
	"time"
	_ "time/tzdata" // images may have no files of zones

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/cmd/quorate/internal/shell"
)

// whenFlags say from which time on events are wanted.
type whenFlags struct {
	Since    *time.Duration `help:"Only events of the last hours or days, such as 1h or 30d." placeholder:"DURATION"`
	FromTime string         `help:"Only events from this time on: 2026-03-04, 2026-03-04 05:06, 2026-03-04T05:06:07Z. Without a zone it is this machine's time." placeholder:"TIME"`
}

// from returns the time; zero when none is given.
func (w *whenFlags) from(now time.Time) (time.Time, error) {
	switch {
	case w.Since != nil && w.FromTime != "":
		return time.Time{}, usagef("--since and --from-time do not go together")
	case w.Since != nil && *w.Since <= 0:
		return time.Time{}, usagef("--since %v: %s", *w.Since, shell.DurationForms)
	case w.Since != nil:
		return now.Add(-*w.Since), nil
	case w.FromTime == "":
		return time.Time{}, nil
	}
	t, ok := api.ParseTime(w.FromTime, now.Location())
	if !ok {
		return t, usagef("--from-time %q is no time; write it as %s", w.FromTime, fmt.Sprintf("2026-03-04, %q or 2026-03-04T05:06:07Z", "2026-03-04 05:06"))
	}
	if _, zoned := api.ParseTime(w.FromTime, nil); !zoned {
		if tz := os.Getenv("TZ"); unknownZone(tz, now.Location()) {
			return t, usagef("--from-time %q names no zone, and the one of this machine, TZ=%s, is none that is known here; write a zone behind the time, such as 2026-03-04T05:06:07+01:00, or name one in TZ, such as Europe/Paris", w.FromTime, tz)
		}
	}
	return t, nil
}

// unknownZone reports whether the variable TZ says another zone than here, which is UTC when Go does
// not know the zone: TZ may have a form of POSIX, such as CET-1CEST.
func unknownZone(tz string, here *time.Location) bool {
	tz = strings.TrimPrefix(tz, ":")
	return tz != "" && tz != "UTC" && tz != "UTC0" && here.String() == "UTC"
}

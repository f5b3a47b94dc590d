package configsvc

import (
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// FilterKept is how long a consumer's filter stays the present one after its last report, before one that it has
// replaced may return.
const FilterKept = 2 * api.FollowerReportEvery

// filters records which version of a consumer is the newest, by the order in which their filters were first reported.
// An older version must not fetch, since its filter would skip events in stores that the newest has not reached.
type filters struct {
	Recent [8]uint32 `json:"recent"` // the present one first
	Seen   time.Time `json:"seen"`   // when the present one was last reported
}

// report returns the filters after a report. It changes nothing if the present one has just been reported.
func (f filters) report(filter uint32, now time.Time) filters {
	switch i, age := slices.Index(f.Recent[:], filter), now.Sub(f.Seen); {
	case filter == 0, i == 0 && age.Abs() < api.FollowerReportEvery/2, i > 0 && age < FilterKept:
		return f
	case i < 0:
		copy(f.Recent[1:], f.Recent[:])
	default:
		copy(f.Recent[1:], f.Recent[:i])
	}
	f.Recent[0], f.Seen = filter, now
	return f
}

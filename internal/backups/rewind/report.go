package rewind

import (
	"fmt"
	"io"
	"time"

	"github.com/quorate/quorate/internal/base/english"
)

// Report describes the state that was reconstructed, and where the files had too little information to be exact.
type Report struct {
	Time     time.Time `json:"time,omitzero"`   // the requested time
	Position uint64    `json:"position"`        // of the last event
	Before   time.Time `json:"before,omitzero"` // time of the last file before the restore point, if there is one
	After    time.Time `json:"after,omitzero"`  // time of the next file; zero if the state is that of Before

	// Changes that were undone, although they may precede the restore point.
	Undone []Change `json:"undone,omitempty"`
	// Events that are missing, although they may have existed at the restore point.
	Lost     []Loss   `json:"lost,omitempty"`
	Aging    []string `json:"aging,omitempty"`    // streams with a maximum age
	Misdated uint64   `json:"misdated,omitempty"` // events after Position with times before the point
	Parted   bool     `json:"parted,omitempty"`   // the event after Position has the same time
}

// IsExact reports whether the events and streams are known to be as they were at the point.
func (r *Report) IsExact() bool { return len(r.Undone)+len(r.Lost) == 0 && r.Misdated == 0 }

// Change is what has happened to a stream between two files.
type Change struct {
	Stream string `json:"stream"`
	Kind   string `json:"kind"`
}

// Kinds of changes.
const (
	Deleted   = "deleted"
	Truncated = "truncated" // or deleted, and written again
	Metadata  = "metadata changed"
)

// Loss is the number of a stream's events for which the files have only stubs.
type Loss struct {
	Stream string `json:"stream"`
	Events uint64 `json:"events"`
}

// Stamp formats a time in the local time zone, such that ParsePoint reads it back exactly.
func Stamp(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05.999999Z07:00") }

// Print writes the report in human-readable form.
func (r *Report) Print(w io.Writer) {
	if !r.Time.IsZero() {
		fmt.Fprintf(w, "The last event up to %s is at position %d.\n", Stamp(r.Time), r.Position)
	}
	switch {
	case r.After.IsZero() && r.Time.After(r.Before):
		fmt.Fprintf(w, "NOT EXACT: the backup ends earlier, at %s. Later events are missing.\n", Stamp(r.Before))
	case r.After.IsZero():
		fmt.Fprintf(w, "Everything is as in the backup of %s.\n", Stamp(r.Before))
	case r.Before.IsZero():
		fmt.Fprintf(
			w, "NOT EXACT: no backup before that point was given. Streams' metadata, subscriptions and snapshots\n"+
				"are those of %s, cut back to position %d. Give an earlier backup too, or their folder.\n",
			Stamp(r.After), r.Position,
		)
	default:
		fmt.Fprintf(w, "Subscriptions and snapshots are as in the backup of %s.\n", Stamp(r.Before))
	}
	list(w, r.Undone, "NOT EXACT: these changes were made by "+Stamp(r.After)+
		", and no file says when.\nThey are undone; repeat those that were intended:",
		func(c Change) string { return c.Stream + "\t" + c.Kind })
	list(w, r.Lost, "NOT EXACT: these events were gone before one of the files could take them, and are missing:",
		func(l Loss) string { return l.Stream + "\t" + english.Count(l.Events, "event") })
	list(w, r.Aging, "These streams have a max_age, and lose the events that have expired by today:",
		func(name string) string { return name })
	if r.Misdated > 0 {
		fmt.Fprintf(w, "NOT EXACT: times are out of order there: %s left out, though stamped earlier.\n",
			english.Are(r.Misdated, "later event"))
	}
	if r.Parted {
		fmt.Fprintf(w, "Events %d and %d have the same time: the position may lie within an append.\n",
			r.Position, r.Position+1)
	}
}

// listed is how many streams are named under one heading.
const listed = 20

func list[T any](w io.Writer, items []T, heading string, line func(T) string) {
	if len(items) > 0 {
		fmt.Fprintln(w, heading)
	}
	for _, item := range items[:min(len(items), listed)] {
		fmt.Fprintln(w, " ", line(item))
	}
	if len(items) > listed {
		fmt.Fprintf(w, "  and %d more, which --check --json lists\n", len(items)-listed)
	}
}

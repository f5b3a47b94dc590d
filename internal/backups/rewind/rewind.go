// Package rewind reconstructs the state of a store at a point between two of its backups.
//
// Events have positions and times, so they can be cut off exactly. Deletes, truncations and metadata changes
// have neither: a file records only their outcome, in its keys. The state is therefore built from the keys of
// the last file before the point, plus the effect of the appends since. The first file after the point shows
// what else happened between the two files. A change that cannot be shown to precede the point is undone,
// since a delete can be repeated, and is listed in the Report.
package rewind

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/shell"
)

// ErrNoEvent matches the error of To for a time before the store's first event, if no file is that old.
var ErrNoEvent = errors.New("the backup has no event")

// Point is the point to restore to: a time, or the moment right after the event at a position.
type Point struct {
	Time     time.Time
	Position uint64 // if 0, Time is used
}

// ParsePoint parses a position or a time. A time without a zone is interpreted in the location here.
func ParsePoint(text string, here *time.Location) (Point, error) {
	text = shell.Unquoted(text)
	if n, err := strconv.ParseUint(text, 10, 64); err == nil && n > 0 {
		return Point{Position: n}, nil
	}
	if t, ok := api.ParseTime(text, here); ok {
		return Point{Time: t}, nil
	}
	return Point{}, fmt.Errorf("%q is neither a position, from 1, nor a time; write 4711, %q or 2026-03-04T05:06:07Z",
		text, "2026-03-04 05:06")
}

// Follows reports whether everything in the file precedes the point. That is not the case for a file that
// ends with the point's event, since the file may include a later delete.
func (p Point) Follows(f *client.BackupFile) bool {
	if p.Position > 0 {
		return f.Summary.Position < p.Position
	}
	return !f.Moment.After(p.Time)
}

// To returns the state of the store at the point, and a report on how exact that state is.
func To(b *client.Backup, p Point) (*client.Backup, *Report, error) {
	r := &rewinder{point: p, streams: make(map[string]*stream), subscriptions: make(map[string]*subscription)}
	next := slices.IndexFunc(b.Files, func(f *client.BackupFile) bool { return !p.Follows(f) })
	switch {
	case next < 0 && p.Position > 0:
		return nil, nil, fmt.Errorf("the backup ends at position %d, before %d; continue it first, or give a later one",
			b.Summary.Position, p.Position)
	case next < 0:
		return r.asOf(b, b.Files)
	case next > 0 && b.Files[next-1].Moment.Equal(p.Time):
		return r.asOf(b, b.Files[:next])
	}
	r.before, r.after = b.Files[:next], b.Files[:next+1]
	for _, step := range []func() error{r.readStreams, r.dropErased, r.readEvents, r.readSubscriptions} {
		if err := step(); err != nil {
			return nil, nil, err
		}
	}
	if differs := r.settleStreams(); !differs && p.Position > 0 && p.Position == r.after.Last().Summary.Position {
		return r.asOf(b, r.after)
	}
	r.report.Time, r.report.After = p.Time, r.after.Last().Moment
	cut, err := b.Cut(r.report.Position, r.keys)
	if err == nil && next > 0 {
		r.report.Before = r.before.Last().Moment
		describeAs(cut, r.before.Last())
	}
	return cut, &r.report, err
}

// rewinder holds the working data for reconstructing one state. It tracks only streams that have keys.
type rewinder struct {
	point         Point
	before, after client.BackupChain // the files before the point, if any; and the same files plus the next one
	time          int64              // the time of the restore point, in Unix µs
	streams       map[string]*stream
	subscriptions map[string]*subscription // from the later file; used only if there is no earlier file
	report        Report
}

// asOf returns the state at the end of files.
func (r *rewinder) asOf(b *client.Backup, files client.BackupChain) (*client.Backup, *Report, error) {
	f := files.Last()
	report := &Report{Time: r.point.Time, Position: f.Summary.Position, Before: f.Moment, Lost: r.report.Lost}
	cut, err := b.Cut(report.Position, files.Keys())
	if err == nil {
		describeAs(cut, f)
	}
	return cut, report, err
}

// describeAs gives a cut the options and the followers of the file that its subscriptions are from.
func describeAs(cut *client.Backup, f *client.BackupFile) {
	h := &cut.Header
	h.Options, h.Patterns, cut.Summary.Time = f.Header.Options, f.Header.Patterns, f.Summary.Time
	h.Followers = slices.Compact(slices.Sorted(slices.Values(slices.Concat(h.Followers, f.Header.Followers))))
}

// readEvents finds the last event before the point, and counts the streams' events.
func (r *rewinder) readEvents() error {
	known := uint64(0) // events up to this position precede the point, whatever their times
	if len(r.before) > 0 {
		known = r.before.Last().Summary.Position
	}
	byTime, report := r.point.Position == 0, &r.report
	r.time = r.point.Time.UnixMicro()
	first := r.after.Last().Moment
	for e, err := range r.after.Events() {
		if err != nil {
			return err
		}
		if e.Position == 1 {
			first = time.UnixMicro(e.Time)
		}
		follows := e.Position == report.Position+1
		switch {
		case e.Position <= r.point.Position:
			report.Position, r.time = e.Position, e.Time
		case !byTime:
			report.Parted = report.Parted || follows && e.Time == r.time
		case follows && (e.Position <= known || e.Time <= r.time):
			report.Position = e.Position
		case e.Time <= r.time:
			report.Misdated++
		}
		if s := r.streams[e.Stream]; s != nil {
			s.add(e, e.Position <= known, e.Position <= report.Position)
		}
	}
	if report.Position == 0 && len(r.before) == 0 {
		return fmt.Errorf("%w up to %s: it begins at %s; "+
			"the time refers to when the store accepted an event", ErrNoEvent, Stamp(r.point.Time), Stamp(first))
	}
	return nil
}

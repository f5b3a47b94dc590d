package cli

import (
	"context"
	"fmt"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/server/recovery"
)

// fromDisk exports what a stopped node's replica has. If anything is missing, it writes the rest, and then fails.
func (c *exportCmd) fromDisk(e *env) (exported, error) {
	if c.Incarnation != 0 {
		return exported{}, usagef("--data and --incarnation do not go together")
	}
	disk, err := recovery.Open(c.Data)
	if err != nil {
		return exported{}, err
	}
	defer disk.Close()
	replica, warnings, err := disk.Salvage(c.Store)
	if err != nil {
		return exported{}, err
	}
	defer replica.Close()
	for _, warning := range warnings {
		fmt.Fprintln(e.stderr, "quorate:", shell.Cell(warning))
	}
	skipper := damageSkipper{log: e.stderr}
	done, err := c.write(e, skipper.skip(e.ctx, replica.Events(c.After, time.Now().UnixMicro())), 0)
	var lacks []string
	if replica.Differs {
		lacks = append(lacks, "other replicas have different events, so these may be wrong; compare their exports")
	}
	if skipper.skipped > 0 {
		lacks = append(lacks, english.Count(skipper.skipped, "position")+" could not be read")
	}
	if replica.Lacks != nil {
		lacks = append(lacks, replica.Lacks.Error()+", so the last appends, deletes and erasures may be missing")
	}
	if len(lacks) > 0 && err != nil { // the command that resumes would not report the skipped positions
		fmt.Fprintf(e.stderr, "quorate: the export of %s stays incomplete: %s\n", c.Store, strings.Join(lacks, "; "))
	} else if len(lacks) > 0 {
		err = fmt.Errorf("%s written, up to position %d, but the export of %s is incomplete: %s",
			english.Were(done.Events, "event"), done.Position, c.Store, strings.Join(lacks, "; "))
	}
	return done, err
}

// damageSkipper leaves out damaged events, and logs each run of them with its first error.
type damageSkipper struct {
	log         io.Writer
	skipped     int
	first, last uint64 // of the run that is not logged yet
	why         error  // nil if there is no such run
}

func (d *damageSkipper) skip(ctx context.Context, events iter.Seq2[api.Event, error]) iter.Seq2[api.Event, error] {
	return func(yield func(api.Event, error) bool) {
		defer d.endRun()
		for event, err := range events {
			switch {
			case ctx.Err() != nil:
				yield(api.Event{}, ctx.Err())
				return
			case recovery.IsDamage(err):
				d.add(event.Position, err)
			case !yield(event, err):
				return
			}
		}
	}
}

func (d *damageSkipper) add(position uint64, why error) {
	if d.why == nil || position > d.last+1 {
		d.endRun()
		d.first, d.why = position, why
	}
	d.last = position
	d.skipped++
}

func (d *damageSkipper) endRun() {
	switch {
	case d.why == nil:
	case d.first == d.last:
		fmt.Fprintf(d.log, "quorate: skipped position %d: %v\n", d.first, d.why)
	default:
		fmt.Fprintf(d.log, "quorate: skipped positions %d to %d: %v\n", d.first, d.last, d.why)
	}
	d.why = nil
}

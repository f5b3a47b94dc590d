package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/cli/eventline"
)

// importFlags are the flags of commands that append events read from text.
type importFlags struct {
	Undelete bool `help:"Write the events of deleted streams again, with new ids. Otherwise they are skipped: a store remembers the ids of deleted events, so that no retry brings them back."`
	NoTimes  bool `help:"Ignore the times of events, and use the time of the import."`

	StreamAttribute string `help:"The attribute of a CloudEvent that names its stream. Default: subject." placeholder:"NAME"`
}

// readEvent decodes the object that begins at the given line. stream is the command's stream, or - for none.
func (f *importFlags) readEvent(line int, raw []byte, stream string) (api.NewEvent, error) {
	o := eventline.Options{NoTimes: f.NoTimes, StreamAttribute: f.StreamAttribute}
	if stream != "-" {
		o.Stream = stream
	}
	return eventline.Read(line, raw, o)
}

type importCmd struct {
	clientFlags
	importFlags
	Store string `arg:"" help:"The store."`
	File  string `arg:"" optional:"" default:"-" help:"The output of quorate export, CloudEvents, or JSON objects like {\"stream\":…,\"type\":…,\"data\":…,\"id\":…,\"time\":…,\"tags\":…,\"metadata\":…}, one per line or in an array; may be compressed with gzip or zstd. Default, or -: standard input."`
	Quiet bool   `help:"Do not print progress." short:"q"`
}

// Run appends every event. Ids, order, times, types, data, metadata and tags are preserved. Positions and
// versions are not: the target store assigns new ones.
func (c *importCmd) Run(e *env) error {
	in, size := e.stdin, int64(0)
	if c.File != "-" {
		file, err := os.Open(c.File)
		if err != nil {
			return err
		}
		defer file.Close()
		if info, err := file.Stat(); err == nil && info.Mode().IsRegular() {
			size = info.Size()
		}
		in = &interruptible{ctx: e.ctx, from: file} // the file may be a pipe
	}
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	if _, err := c.answers(e, cl.Store(c.Store)); err != nil {
		return err
	}
	from := &counting{Reader: in}
	im := newIngest(cl.Store(c.Store), c.importFlags)
	show := newShown(e, c.Quiet)
	im.progress = func() {
		show.say(func() string {
			part := ""
			if size > 0 {
				part = fmt.Sprintf(", %d %% of %s read", 100*from.n/size, c.File)
			}
			return fmt.Sprintf("%s imported, %.0f/s%s",
				english.Count(im.Events, "event"), show.rate(uint64(im.Events)), part)
		})
	}
	err = eachObject(from, func(line int, raw []byte) error { return im.add(e.ctx, line, raw) })
	if err == nil {
		err = im.flush(e.ctx)
	}
	show.end()
	if err != nil {
		return remarkf(err, "%s imported so far; %s", english.Count(im.Events, "event"), im.howToResume(err))
	}
	return c.print(e, im.summary(), func(w *tabwriter.Writer) {
		if im.Events == 0 {
			fmt.Fprintf(w, "the input has no events; nothing was written to %s\n", c.Store)
			return
		}
		fmt.Fprintf(w, "%s in %s%s; the last has position %d\n",
			english.Are(im.Events-im.Deleted, "event"), c.Store, im.already(im.Events), im.Position)
		im.explainDeleted(w)
	})
}

// counting counts the bytes that were read.
type counting struct {
	io.Reader
	n int64
}

func (r *counting) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.n += int64(n)
	return n, err
}

// ingest appends events that come as text, and knows which lines are not in the store yet.
type ingest struct {
	*client.Importer
	flags    importFlags
	store    string
	progress func()

	waiting []textLine // lines of events that were added but are not yet appended
	counted int        // number of the Importer's events already removed from waiting
	unnamed int        // how many of the counted events had no id
}

type textLine struct {
	number int
	named  bool // its event has an id
}

func newIngest(store *client.Store, flags importFlags) *ingest {
	im := &ingest{Importer: store.Import(), flags: flags, store: store.Name(), progress: func() {}}
	im.Undelete = flags.Undelete
	return im
}

// add decodes and adds the event that begins at the given line.
func (im *ingest) add(ctx context.Context, line int, raw []byte) error {
	event, err := im.flags.readEvent(line, raw, "-")
	if err != nil {
		return remarkf(err, "line %d", line)
	}
	return im.addEvent(ctx, textLine{line, event.ID != ""}, event)
}

func (im *ingest) addEvent(ctx context.Context, line textLine, event api.NewEvent) error {
	if err := checkEvent(&event); err != nil {
		return remarkf(err, "line %d", line.number)
	}
	if err := im.forgetAppended(im.Add(ctx, event)); err != nil {
		return err
	}
	im.waiting = append(im.waiting, line)
	im.progress()
	return nil
}

func (im *ingest) flush(ctx context.Context) error { return im.forgetAppended(im.Flush(ctx)) }

// forgetAppended removes the appended lines from waiting, and annotates err with the lines that it concerns.
func (im *ingest) forgetAppended(err error) error {
	appended := im.Events - im.counted
	im.unnamed += countUnnamed(im.waiting[:appended])
	im.waiting, im.counted = im.waiting[appended:], im.Events
	if err == nil || len(im.waiting) == 0 {
		return err
	}
	if (errors.Is(err, api.ErrEventIDConflict) || errors.Is(err, api.ErrSchemaViolation)) && !im.Undelete {
		// The Importer has narrowed it down to the next event.
		return aboutLines(err, im.waiting[:1])
	}
	return aboutLines(err, im.waiting)
}

// howToResume returns the advice after a failure. The store recognizes only events that have an id.
func (im *ingest) howToResume(err error) string {
	if countUnnamed(im.waiting) > 0 && errors.Is(err, client.ErrOutcomeUnknown) {
		remove := "those of these lines that were written"
		if im.unnamed > 0 {
			remove = fmt.Sprintf("the first %s and %s", english.Count(im.Events, "event"), remove)
		}
		return "before you import again, remove " + remove + " from the input"
	}
	if im.unnamed == 0 && errors.Is(err, api.ErrSchemaViolation) {
		return "correct the event, or give this store a schema of its own with --warn until the import is done, " +
			"and import again to resume"
	} else if im.unnamed == 0 {
		return "import again to resume"
	}
	return fmt.Sprintf("%d without an id would be written twice, "+
		"so remove the first %d from the input before you import again", im.unnamed, im.Events)
}

func countUnnamed(lines []textLine) (n int) {
	for _, l := range lines {
		if !l.named {
			n++
		}
	}
	return n
}

// aboutLines annotates the error of a failed append with its line numbers, and warns about lines without an id.
func aboutLines(err error, lines []textLine) error {
	if unnamed := countUnnamed(lines); unnamed > 0 && errors.Is(err, client.ErrOutcomeUnknown) {
		// The usual advice, to retry with the same ids, does not apply to events without ids.
		err = explained{err, api.ErrOutcomeUnknown.With("the write may or may not take effect")}
		err = remarkf(err,
			"%d of these lines have no id and may be written twice when they are sent again; check their streams first",
			unnamed)
	}
	if len(lines) == 1 {
		return remarkf(err, "line %d", lines[0].number)
	}
	return remarkf(err, "lines %d to %d", lines[0].number, lines[len(lines)-1].number)
}

func (im *ingest) summary() map[string]any {
	s := map[string]any{"store": im.store, "events": im.Events, "duplicates": im.Duplicates, "position": im.Position}
	if im.Deleted > 0 {
		s["deleted"] = im.Deleted
	}
	if im.Skipped > 0 {
		s["skipped"] = im.Skipped
	}
	if im.Undeleted > 0 {
		s["undeleted"] = im.Undeleted
	}
	return s
}

// already returns a phrase stating how many of the events were in the store before.
func (im *ingest) already(events int) string {
	return english.Already(im.Duplicates+im.Skipped-im.Deleted-im.Undeleted, events-im.Deleted)
}

// explainDeleted prints what happened to events that had been deleted from the store.
func (im *ingest) explainDeleted(w io.Writer) {
	if im.Undeleted > 0 {
		fmt.Fprintf(w, "%s written again with a new id\n", english.Were(im.Undeleted, "deleted event"))
	}
	if im.Skipped > 0 {
		fmt.Fprintf(w, "%s NOT written: an erased or hard-deleted stream accepts no events\n",
			english.Were(im.Skipped, "event"))
	}
	if im.Deleted == im.Skipped {
		return
	}
	fmt.Fprintf(w, "%s NOT written again: the store remembers the ids of deleted and truncated events, "+
		"so that a retry cannot bring them back\n", english.Were(im.Deleted-im.Skipped, "event"))
	if !im.flags.Undelete {
		fmt.Fprintln(w, "to write the events of deleted streams again with new ids, repeat the command with --undelete")
		return
	}
	fmt.Fprintln(w, "events of truncated or hard-deleted streams can be imported only into another store")
}

// checkEvent rejects an event that no store would accept. It removes the index from the message of package
// api, which is worded for an append of several events.
func checkEvent(e *api.NewEvent) error {
	if err := api.CheckStreamName(e.Stream); err != nil {
		return err
	}
	if err := e.Check(0); err != nil {
		return err.With("%s", strings.TrimPrefix(err.Description, "events[0]: "))
	}
	return nil
}

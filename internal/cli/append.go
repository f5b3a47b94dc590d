package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
)

type appendCmd struct {
	clientFlags
	Store           string   `arg:"" help:"The store."`
	Stream          string   `arg:"" help:"The stream; with --ndjson, - means that each line names its own."`
	Type            string   `arg:"" optional:"" help:"The event's type."`
	Data            *string  `arg:"" optional:"" emptyisvalue:"" help:"The event's data: JSON, or any text, stored byte for byte; - for standard input. If omitted or empty, the event has none. Put -- before data that begins with a dash."`
	Bytes           bool     `help:"Store DATA byte for byte, whatever it looks like. Otherwise, data in {…} or […] must be valid JSON."`
	ExpectedVersion int64    `help:"Append only if the stream is at this version. none (-1): it must not exist; exists (-4): it must exist; any (-2): no check. With --ndjson, it applies to the first line." default:"-2"`
	ID              *string  `name:"id" emptyisvalue:"" help:"The event's id; generated if omitted or empty. Not with --ndjson."`
	Tag             []string `emptyisvalue:"" help:"A tag; repeat for more. Empty tags are ignored. Not with --ndjson." sep:"none" placeholder:"T"`
	Metadata        *string  `emptyisvalue:"" help:"A JSON object. Not with --ndjson."`
	Condition       []string `help:"A condition as described in subjects.md, such as {\"stream\":\"audit\",\"version\":3}; repeat for more. Not with --ndjson." sep:"none" placeholder:"JSON"`
	NDJSON          bool     `name:"ndjson" help:"Read events from standard input, as quorate import does: {\"stream\":…,\"type\":…,\"data\":…,\"id\":…,\"time\":…,\"tags\":…,\"metadata\":…}, one per line or in an array. Consecutive events of a stream share an append, up to the store's limits."`
	importFlags
}

// Run appends one event, or with --ndjson every line of standard input.
func (c *appendCmd) Run(e *env) error {
	if c.NDJSON {
		if c.Type != "" {
			return usagef("with --ndjson every line has its own type; leave TYPE and DATA out")
		}
		if c.ID != nil || c.Metadata != nil || len(c.Tag) > 0 || c.Bytes {
			return usagef("with --ndjson every line has its own id, metadata and tags; " +
				"leave --id, --metadata, --tag and --bytes out")
		}
		if len(c.Condition) > 0 {
			return usagef("--condition applies to one append, and --ndjson sends many")
		}
		return c.appendLines(e)
	}
	if c.importFlags != (importFlags{}) {
		return usagef("--undelete and --no-times apply only to --ndjson")
	}
	if c.Type == "" {
		return usagef("the event's TYPE is missing: quorate append %s %s TYPE DATA", c.Store, c.Stream)
	}
	if c.Data == nil && api.MeantAsJSON([]byte(c.Type)) {
		return usagef("TYPE is %s, which looks like DATA; "+
			"an argument before it may be missing, such as a variable that is not set", c.Type)
	}
	event, err := c.event(e)
	if err != nil {
		return err
	}
	conditions := make([]api.Condition, len(c.Condition))
	for i, text := range c.Condition {
		if err := api.Unmarshal([]byte(text), &conditions[i]); err != nil {
			return usagef("--condition %s: %s", text, err.Description)
		}
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		if c.Data == nil { // checked this late to give the other end of a pipe time to write
			if err := nothingPiped(e); err != nil {
				return err
			}
		}
		events := []api.NewEvent{event}
		res, err := cl.Store(c.Store).Append(ctx, c.Stream, events, c.ExpectedVersion, conditions...)
		if errors.Is(err, client.ErrOutcomeUnknown) {
			return remarkf(err, "the event's id is %s: run it again with --id %s, and it is written once",
				events[0].ID, events[0].ID)
		}
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			remark := ""
			switch {
			case res.Duplicate:
				remark = " (it was there already)"
			case event.Data == nil && len(event.DataBase64) == 0:
				remark = " (without data)"
			}
			fmt.Fprintf(w, "%s/%s version %d, position %d%s\n",
				res.Store, res.Stream, res.Version, res.Position, remark)
		})
	})
}

func (c *appendCmd) event(e *env) (api.NewEvent, error) {
	event := api.NewEvent{ID: leftOut(e, "--id", c.ID), Type: c.Type}
	for _, tag := range c.Tag {
		tag = leftOut(e, "--tag", &tag)
		if tag != "" {
			event.Tags = append(event.Tags, tag)
		}
	}
	var err error
	if c.Data != nil && *c.Data != "" {
		if event.Data, event.DataBase64, err = payload(e, *c.Data, c.Bytes); err != nil {
			return event, err
		}
	}
	if metadata := leftOut(e, "--metadata", c.Metadata); metadata != "" && metadata != "null" {
		var err error
		if event.Metadata, err = jsonFlag("--metadata", metadata); err != nil {
			return event, err
		}
	}
	if err := event.Check(0); err != nil {
		return event, err.With("%s", strings.TrimPrefix(err.Description, "events[0]: "))
	}
	return event, nil
}

// leftOut returns the value of a flag for an optional field of the event. An empty value counts as omitted,
// because scripts pass variables that may be empty. It causes a warning, because a variable may be misspelt.
func leftOut(e *env, flag string, given *string) string {
	if given == nil {
		return ""
	}
	if *given == "" {
		fmt.Fprintf(e.stderr, "quorate: %s is empty and counts as left out\n", flag)
	}
	return *given
}

// appendLines appends the events on standard input. If the events have ids, an interrupted import can be
// repeated: existing events are not written twice.
func (c *appendCmd) appendLines(e *env) error {
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	l := &expecting{
		ingest: newIngest(cl.Store(c.Store), c.importFlags), cmd: c, to: cl.Store(c.Store), streams: map[string]bool{},
	}
	l.Patience = c.Timeout
	if err = eachObject(e.stdin, func(line int, raw []byte) error { return l.line(e.ctx, line, raw) }); err == nil {
		if err = l.begin(e.ctx); err == nil {
			err = l.flush(e.ctx)
		}
	}
	// The only target stream is deleted, so skipped events are an error.
	if err == nil && l.Skipped > 0 && c.Stream != "-" {
		err = api.ErrStreamDeleted.With("stream %s is erased or deleted forever; use another name", c.Stream)
	}
	if err != nil {
		return remarkf(err, "%s appended before", english.Were(l.events()-l.Skipped, "event"))
	}
	summary := l.summary()
	summary["events"], summary["streams"], summary["position"] = l.events(), len(l.streams), max(l.Position, l.position)
	return c.print(e, summary, func(w *tabwriter.Writer) {
		fmt.Fprintf(w, "%s in %s appended to %s%s; the last has position %d\n",
			english.Count(l.events()-l.Deleted, "event"), english.Count(len(l.streams), "stream"), c.Store,
			l.already(l.events()), max(l.Position, l.position))
		l.explainDeleted(w)
	})
}

// expecting is an ingest that can require each stream to be at an expected version. To check the version, it
// writes the first consecutive lines of each stream in a separate append.
type expecting struct {
	*ingest
	cmd     *appendCmd
	to      *client.Store
	streams map[string]bool // streams seen so far

	first    []api.NewEvent // pending first events of a stream not seen before
	lines    []textLine
	bytes    int
	appended int // events appended with an expected version
	position uint64
}

// Bounds of an append with an expected version.
const (
	expectingEvents = 500
	expectingBytes  = api.MaxAppendRequest / 2
)

func (l *expecting) events() int { return l.Events + l.appended }

func (l *expecting) line(ctx context.Context, line int, raw []byte) error {
	event, err := l.flags.readEvent(line, raw, l.cmd.Stream)
	if err != nil {
		return remarkf(err, "line %d", line)
	}
	if stream := l.cmd.Stream; stream != "-" {
		if event.Stream != "" && event.Stream != stream {
			return remarkf(api.ErrBadRequest.With("the line is for stream %s, the command for %s; "+
				"give - as the stream to let every line name its own", event.Stream, stream), "line %d", line)
		}
		event.Stream = stream
	}
	isNew := !l.streams[event.Stream]
	if len(l.first) > 0 &&
		(event.Stream != l.first[0].Stream || len(l.first) == expectingEvents || l.bytes+len(raw) > expectingBytes) {
		if err := l.begin(ctx); err != nil {
			return err
		}
	}
	l.streams[event.Stream] = true
	if l.cmd.ExpectedVersion == client.Any || !isNew && len(l.first) == 0 {
		return l.addEvent(ctx, textLine{line, event.ID != ""}, event)
	}
	if l.flags.NoTimes {
		event.Time = nil
	}
	if err := checkEvent(&event); err != nil {
		return remarkf(err, "line %d", line)
	}
	l.first, l.lines, l.bytes = append(l.first, event),
		append(l.lines, textLine{line, event.ID != ""}), l.bytes+len(raw)
	return nil
}

// begin appends the first events of a stream. If some of them exist already, or the append is too large for
// the store, only the first event is appended with the expected version.
func (l *expecting) begin(ctx context.Context) error {
	first, lines := l.first, l.lines
	l.first, l.lines, l.bytes = nil, nil, 0
	if len(first) == 0 {
		return nil
	}
	if err := l.flush(ctx); err != nil {
		return err
	}
	n := len(first)
	res, err := l.expect(ctx, first)
	if n > 1 && (errors.Is(err, api.ErrEventIDConflict) || errors.Is(err, api.ErrTooLarge)) {
		n = 1
		res, err = l.expect(ctx, first[:n])
	}
	switch {
	case errors.Is(err, api.ErrStreamDeleted) || err == nil && res.Duplicate:
		n = 0 // pass all events to the importer, which counts them as skipped or duplicate
	case err != nil:
		return aboutLines(err, lines)
	default:
		l.appended += n
		l.position = max(l.position, res.Position)
	}
	for i, e := range first[n:] {
		if err := l.addEvent(ctx, lines[n+i], e); err != nil {
			return err
		}
	}
	return nil
}

func (l *expecting) expect(ctx context.Context, events []api.NewEvent) (*api.AppendResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, l.cmd.Timeout)
	defer cancel()
	return l.to.Append(ctx, events[0].Stream, events, l.cmd.ExpectedVersion)
}

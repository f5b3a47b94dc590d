package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // container images may have no time zone files
	"unicode"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/shell"
)

type readCmd struct {
	clientFlags
	Store   string  `arg:"" pattern:"" help:"A store, or a pattern in quotes, such as 'tenant-*'."`
	Stream  string  `arg:"" optional:"" help:"Default: the whole store, in position order."`
	From    *uint64 `help:"With a stream: start at this version. Without one: start after this position. Default: the beginning; with --backward the end." placeholder:"N"`
	FromEnd bool    `help:"With --follow: only new events."`
	incarnationFlag
	whenFlags
	Backward     bool     `help:"Newest first."`
	Limit        int      `help:"How many events at most; 0: all." default:"0"`
	Type         []string `help:"Only events of this type; repeat for more." sep:"none" placeholder:"T"`
	Tag          []string `help:"Only events with this tag; repeated: with all of them." sep:"none" placeholder:"T"`
	TypePrefix   []string `help:"Only events whose type has this prefix; repeat for more." sep:"none" placeholder:"P"`
	StreamPrefix []string `help:"When reading a whole store: only streams with this prefix; repeat for more." sep:"none" placeholder:"P"`
	Contains     []string `help:"Only events with this text in stream, id, type, tags, data or metadata, ignoring case and JSON escapes. If repeated, all must match. This scans every event." sep:"none" placeholder:"TEXT"`
	Position     *uint64  `help:"Only the event at this position." env:"-" placeholder:"N"`
	EventID      *string  `help:"Only the event with this id." env:"-" placeholder:"ID"`
	EventSource  string   `help:"With --event-id: the source of a CloudEvent." env:"-" placeholder:"URI"`
	Follow       bool     `help:"Print existing events, and wait for new ones." short:"f"`
	Consistency  string   `help:"linearizable or local." enum:"linearizable,local" default:"linearizable"`
}

// incarnationFlag identifies the incarnation of the store in which a position was saved.
type incarnationFlag struct {
	Incarnation uint64 `help:"The store's incarnation when you saved the position, from quorate store info. Fails if the store has been recreated or restored with other events up to that position." placeholder:"N"`
}

// Run prints events, one per line.
func (c *readCmd) Run(e *env) error {
	if api.IsPattern(c.Store) {
		if err := c.checkPattern(); err != nil {
			return err
		}
	}
	if c.Position != nil || c.EventID != nil || c.EventSource != "" {
		return c.one(e)
	}
	if c.Follow && c.Backward {
		return usagef("--follow and --backward do not go together")
	}
	if c.FromEnd && (!c.Follow || c.From != nil) {
		return usagef("--from-end goes with --follow, and without --from")
	}
	if c.Limit < 0 {
		return usagef("--limit %d: it must be 0 or more", c.Limit)
	}
	if c.Stream != "" && len(c.StreamPrefix) > 0 {
		return usagef("--stream-prefix is about the whole store; leave STREAM out")
	}
	from, err := c.whenFlags.from(time.Now())
	if err != nil {
		return err
	}
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	if api.IsPattern(c.Store) {
		return c.pattern(e, cl, from)
	}
	o := client.ReadOptions{
		Backward: c.Backward, FromEnd: c.FromEnd || c.Backward && c.From == nil, Follow: c.Follow,
		Consistency: c.Consistency, Limit: c.Limit, FromTime: from, Incarnation: c.Incarnation,
		Query: c.query(),
	}
	if c.From != nil {
		o.From = *c.From
	}
	st := cl.Store(c.Store)
	if err := c.begins(e, cl); err != nil {
		if c.Follow && e.ctx.Err() != nil {
			return nil
		}
		return err
	}
	return c.events(e, st, o)
}

// query returns what the flags select, or nil for all events.
func (c *readCmd) query() *api.Query {
	if len(c.Type)+len(c.Tag)+len(c.TypePrefix)+len(c.StreamPrefix) == 0 {
		return nil
	}
	return &api.Query{Items: []api.QueryItem{{
		Types: c.Type, TypePrefixes: c.TypePrefix, Tags: c.Tag, StreamPrefixes: c.StreamPrefix,
	}}}
}

// one prints the event that --position or --event-id names.
func (c *readCmd) one(e *env) error {
	if c.Stream != "" || c.From != nil || c.Follow || c.Incarnation != 0 || c.whenFlags != (whenFlags{}) ||
		len(slices.Concat(c.Type, c.Tag, c.TypePrefix, c.StreamPrefix, c.Contains)) > 0 {
		return usagef("--position and --event-id name one event of the store; " +
			"leave out STREAM and all else that selects")
	}
	r := api.EventRequest{
		Consistency: c.Consistency,
		Position:    *cmp.Or(c.Position, new(uint64)),
		ID:          *cmp.Or(c.EventID, new(string)),
		Source:      c.EventSource,
	}
	if err := r.Check(); err != nil {
		return usagef("%s", err.Description)
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		event, found, err := cl.Store(c.Store).Event(ctx, r)
		switch {
		case err != nil:
			return err
		case found:
			return c.show(e, &event)
		case r.ID != "":
			return fmt.Errorf("store %s has no event with the id %q; "+
				"to find a CloudEvent, add --event-source, or search with --contains", c.Store, r.ID)
		}
		return fmt.Errorf("store %s has no event at position %d", c.Store, r.Position)
	})
}

// events prints what is read.
func (c *readCmd) events(e *env, st *client.Store, o client.ReadOptions) error {
	contains := api.Containing(c.Contains)
	if len(c.Contains) > 0 {
		o.Limit = 0 // the limit is applied below, after filtering
	}
	read := func(ctx context.Context, answered func()) iter.Seq2[api.Event, error] {
		o.OnPage = answered
		if c.Stream != "" {
			return st.ReadStream(ctx, c.Stream, o)
		}
		return st.ReadAll(ctx, o)
	}
	events := patiently(e, c.Timeout, read)
	if c.Follow { // no timeout, since the next event may take arbitrarily long
		events = read(e.ctx, nil)
	}
	shown := 0
	for event, err := range events {
		if err != nil {
			if c.Follow && e.ctx.Err() != nil {
				return nil // the user interrupted the command
			}
			return err
		}
		if !contains(&event) {
			continue
		}
		if err := c.show(e, &event); err != nil {
			return err
		}
		shown++
		if shown == c.Limit {
			return nil
		}
	}
	return nil
}

// begins checks, within the time limit, that the store can be read. Asking for a store's info needs its
// leader, but a local read does not, so for a local read it is enough that the cluster answers.
func (c *readCmd) begins(e *env, cl *client.Client) error {
	if c.Consistency != api.Local {
		_, err := c.answers(e, cl.Store(c.Store))
		return err
	}
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	_, err := cl.Whoami(ctx) // allowed for every user
	return err
}

func (c *readCmd) show(e *env, event *api.Event) error {
	if c.JSON {
		return printJSON(e, event)
	}
	_, err := fmt.Fprintln(e.stdout, eventLine(event))
	return err
}

func eventLine(event *api.Event) string {
	data := string(event.Data)
	if text, ok := readable(event.DataBase64); ok {
		data = text
	} else if event.DataBase64 != nil {
		raw, _ := json.Marshal(event.DataBase64)
		data = "base64 " + string(raw)
	}
	return fmt.Sprintf("%8d  %s  %s@%d  %s  %s",
		event.Position, event.Time.Format(time.RFC3339), event.Stream, event.Version, event.Type, data)
}

// readable formats data as one line, if it is text. Trailing line breaks are dropped and others are shown as
// \n, so that each event stays on one line. Data that could control a terminal does not count as text.
func readable(data []byte) (text string, ok bool) {
	text = strings.TrimRight(string(data), "\r\n")
	if text == "" || !utf8.ValidString(text) {
		return "", false
	}
	for _, r := range text {
		if !unicode.IsPrint(r) && !unicode.IsSpace(r) {
			return "", false
		}
	}
	return strings.NewReplacer("\r\n", `\n`, "\n", `\n`, "\r", `\r`).Replace(text), true
}

// whenFlags select the time from which events are read.
type whenFlags struct {
	Since    *time.Duration `help:"Only events of the last hours or days, such as 1h or 30d." placeholder:"DURATION"`
	FromTime string         `help:"Only events from this time on: 2026-03-04, 2026-03-04 05:06, 2026-03-04T05:06:07Z. A time without a zone is local." placeholder:"TIME"`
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
		return t, usagef("--from-time %q is not a time; write it as %s",
			w.FromTime, fmt.Sprintf("2026-03-04, %q or 2026-03-04T05:06:07Z", "2026-03-04 05:06"))
	}
	if _, zoned := api.ParseTime(w.FromTime, nil); !zoned {
		if tz := os.Getenv("TZ"); unknownZone(tz, now.Location()) {
			return t, usagef("--from-time %q names no zone, and the one of this machine, TZ=%s, is unknown; write "+
				"a zone after the time, such as 2026-03-04T05:06:07+01:00, or name one in TZ, such as Europe/Paris",
				w.FromTime, tz)
		}
	}
	return t, nil
}

// unknownZone reports whether Go has failed to load the zone in the variable TZ, in which case here is UTC.
// That happens with POSIX forms such as CET-1CEST.
func unknownZone(tz string, here *time.Location) bool {
	tz = strings.TrimPrefix(tz, ":")
	return tz != "" && tz != "UTC" && tz != "UTC0" && here.String() == "UTC"
}

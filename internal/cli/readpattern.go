package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

const (
	patternPage = 1000        // events read from one store before switching to the next
	seekers     = 16          // how many stores are searched for the start time concurrently
	seekAtMost  = time.Second // time limit of that search; then the store is read from its first event
)

// errEnough ends the read of a pattern at --limit.
var errEnough = errors.New("enough events are printed")

// patternRead prints the events of all stores of a pattern.
type patternRead struct {
	*readCmd
	env      *env
	stores   *client.Across
	since    time.Time // zero: all events
	contains func(*api.Event) bool
	stop     context.CancelCauseFunc
	shown    int
	// unsure has the stores whose last known position may be out of date. With --from-end, events that they
	// accepted before the command began are skipped.
	unsure map[string]bool
	began  time.Time

	stderr sync.Mutex
}

// checkPattern rejects the flags that work only on a single store.
func (c *readCmd) checkPattern() error {
	switch {
	case c.Position != nil || c.EventID != nil || c.EventSource != "":
		return usagef("--position and --event-id name an event of one store; " +
			"name that store, or search all with --contains")
	case c.From != nil || c.Incarnation != 0:
		return usagef("--from and --incarnation are about one store, since each has its own positions; " +
			"for a pattern give --since, --from-time, or --follow --from-end")
	case c.Backward:
		return usagef("--backward needs one store, since there is no order between stores; " +
			"for the newest events of a pattern give --since")
	case c.Consistency == api.Local:
		return usagef("--consistency local needs one store; " +
			"leave it out for a pattern, where a store without a leader holds up no other")
	}
	if c.Stream != "" {
		if err := api.CheckStreamName(c.Stream); err != nil {
			return usagef("%s", err.Description)
		}
	}
	return nil
}

func (c *readCmd) pattern(e *env, cl *client.Client, since time.Time) error {
	ctx, stop := context.WithCancelCause(e.ctx)
	defer stop(nil)
	r := &patternRead{
		readCmd: c, env: e, stores: cl.Across(c.Store), since: since,
		contains: api.Containing(c.Contains), stop: stop, began: time.Now(),
	}
	switch err := r.run(ctx); {
	case errors.Is(context.Cause(ctx), errEnough), c.Follow && e.ctx.Err() != nil:
		return nil
	case e.ctx.Err() == nil && ctx.Err() != nil: // printing has failed
		return context.Cause(ctx)
	default:
		return err
	}
}

func (r *patternRead) run(ctx context.Context) error {
	first, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	heads, err := r.stores.Heads(first)
	if err != nil {
		return err
	}
	if len(heads) == 0 {
		r.note("no store that you may read matches %s", r.Store)
	}
	start := r.start(ctx, heads)
	views := &client.Views{
		Stores: r.stores, Query: r.query(), BatchSize: patternPage, Apply: r.print, OnStuck: r.onStuck,
		Load: func(context.Context) (map[string]client.Progress, error) { return start, nil },
		Drop: func(_ context.Context, store string) error {
			r.note("store %s was deleted, or has lost events; what it has next is read from its first event", store)
			return nil
		},
	}
	if r.Stream != "" { // print drops streams that merely have this prefix
		views.Query = &api.Query{Items: []api.QueryItem{{
			Types: r.Type, TypePrefixes: r.TypePrefix, Tags: r.Tag, StreamPrefixes: []string{r.Stream},
		}}}
	}
	if r.Follow {
		return views.Run(ctx)
	}
	err = views.CatchUp(ctx)
	if stuck, ok := errors.AsType[*client.StuckError](err); ok { // onStuck has already printed each store
		return fmt.Errorf("%d of %d stores could not be read to their end", len(stuck.Stores), views.Status().Stores)
	}
	return err
}

// start returns the position after which each store is read. Other stores are read from their first event.
func (r *patternRead) start(ctx context.Context, heads map[string]api.Head) map[string]client.Progress {
	var mu sync.Mutex // guards start
	start := map[string]client.Progress{}
	after := func(h api.Head, position uint64) {
		mu.Lock()
		defer mu.Unlock()
		if position > 0 {
			p := client.Progress{Incarnation: h.Incarnation, Position: position}
			if position == h.Position && !h.Unsure {
				p.History = h.History.Events()
			}
			start[h.Store] = p
		}
	}
	r.unsure = map[string]bool{}
	var seeking sync.WaitGroup
	slots := make(chan struct{}, seekers)
	for _, h := range heads {
		switch {
		case r.FromEnd:
			after(h, h.Position)
			if h.Unsure {
				r.unsure[h.Store] = true
			}
		case !r.since.IsZero() && h.Position > patternPage && !h.Unsure:
			slots <- struct{}{}
			seeking.Go(func() { // ends within seekAtMost
				after(h, r.seek(ctx, h))
				<-slots
			})
		}
	}
	seeking.Wait()
	return start
}

// seek returns a position up to which all events of the store are too old.
func (r *patternRead) seek(ctx context.Context, h api.Head) uint64 {
	ctx, cancel := context.WithTimeout(ctx, seekAtMost)
	defer cancel()
	for event, err := range r.stores.Store(h.Store).ReadAll(ctx, client.ReadOptions{FromTime: r.since, Limit: 1}) {
		if err != nil {
			return 0
		}
		return event.Position - 1
	}
	return h.Position
}

func (r *patternRead) print(_ context.Context, b client.StoreBatch) error {
	for i := range b.Events {
		event := &b.Events[i]
		if r.Stream != "" && event.Stream != r.Stream || !r.since.IsZero() && event.Time.Before(r.since) ||
			!r.contains(event) || r.unsure[b.Store] && event.Accepted().Before(r.began) {
			continue
		}
		err := r.showOf(b.Store, event)
		r.shown++
		if err == nil && r.shown == r.Limit {
			err = errEnough
		}
		if err != nil {
			r.stop(err)
			return err
		}
	}
	return nil
}

func (r *patternRead) showOf(store string, event *api.Event) error {
	if !r.JSON {
		_, err := fmt.Fprintf(r.env.stdout, "%s  %s\n", store, eventLine(event))
		return err
	}
	raw, err := api.Marshal(event)
	if err == nil { // a store's name needs no escapes
		err = printJSON(r.env, json.RawMessage(fmt.Sprintf(`{"store":"%s",%s`, store, raw[1:])))
	}
	return err
}

func (r *patternRead) onStuck(store string, err error) {
	if err != nil {
		r.note("store %s cannot be read; the others continue: %v", store, sink.WithRole(err))
	} else {
		r.note("store %s can be read again", store)
	}
}

func (r *patternRead) note(format string, args ...any) {
	r.stderr.Lock()
	defer r.stderr.Unlock()
	fmt.Fprintf(r.env.stderr, "quorate: "+format+"\n", args...)
}

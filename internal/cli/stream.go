package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/cli/erasure"
)

type streamCmd struct {
	List     streamListCmd     `cmd:"" help:"List streams in name order."`
	Info     streamInfoCmd     `cmd:"" help:"Show a stream's first and last version, limits and metadata."`
	Delete   streamDeleteCmd   `cmd:"" help:"Delete a stream; an append recreates it at the next version. --hard: permanently."`
	Erase    streamEraseCmd    `cmd:"" help:"Delete a stream permanently, and remove it from every file of every node."`
	Erased   streamErasedCmd   `cmd:"" help:"List erasures, with the progress of each node and follower."`
	Truncate streamTruncateCmd `cmd:"" help:"Cut off the events below a version."`
	Metadata streamMetadataCmd `cmd:"" help:"Replace a stream's limits and metadata; an omitted limit is removed."`
}

type streamListCmd struct {
	clientFlags
	Store string `arg:"" help:"The store."`
	Begin string `type:"name" help:"Only streams with this prefix." placeholder:"TEXT"`
	Limit int    `help:"How many at most; 0: all." default:"0"`
}

// Run prints the streams as it reads them, since there may be many.
func (c *streamListCmd) Run(e *env) error {
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	if c.Prefix != api.DefaultPrefix {
		if err := e.noStreams(c.Store); err != nil {
			return err
		}
	}
	n := 0
	streams := patiently(e, c.Timeout, func(ctx context.Context, _ func()) iter.Seq2[api.StreamInfo, error] {
		return cl.Store(c.Store).Streams(ctx, c.Begin)
	})
	for s, err := range streams {
		if err != nil {
			return err
		}
		if c.JSON {
			err = printJSON(e, s)
		} else {
			_, err = fmt.Fprintf(e.stdout, "%s  %s, version %d\n", s.Name, english.Count(s.Events, "event"), s.Version)
		}
		n++
		if err != nil || n == c.Limit {
			return err
		}
	}
	return nil
}

// streamFlags are the arguments of the subcommands that work on one stream.
type streamFlags struct {
	clientFlags
	Store  string `arg:"" help:"The store."`
	Stream string `arg:"" help:"The stream."`
}

// change sends a change and prints the stream's resulting state.
func (f *streamFlags) change(
	e *env, send func(ctx context.Context, s *client.Store) (*api.StreamStateResponse, error),
) error {
	return f.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := send(ctx, cl.Store(f.Store))
		if err != nil {
			return err
		}
		return f.print(e, res, func(w *tabwriter.Writer) {
			if !res.Changed {
				fmt.Fprintln(w, "nothing has changed")
			}
			printStream(w, &res.StreamState)
		})
	})
}

func printStream(w *tabwriter.Writer, s *api.StreamState) {
	state := "there"
	switch {
	case s.Erased:
		state = "erased"
	case s.Tombstoned:
		state = "deleted forever"
	case s.Deleted:
		state = "deleted; an append continues it without the old events"
	case s.Version < 0:
		state = "not written yet"
	}
	fmt.Fprintf(w, "stream\t%s\n", s.Stream)
	fmt.Fprintf(w, "state\t%s\n", state)
	fmt.Fprintf(w, "first version\t%d\n", s.FirstVersion)
	fmt.Fprintf(w, "last version\t%d\n", s.Version)
	if s.MaxAge > math.MaxInt64/uint64(time.Second) { // more than a time.Duration holds
		fmt.Fprintf(w, "max age\t%ds\n", s.MaxAge)
	} else if s.MaxAge > 0 {
		age := time.Duration(s.MaxAge) * time.Second
		fmt.Fprintf(w, "max age\t%s\n", age)
		if age >= 24*time.Hour {
			fmt.Fprintf(w, "\tthat is %s\n", shell.Days(age))
		}
	}
	if s.MaxCount > 0 {
		fmt.Fprintf(w, "max count\t%d\n", s.MaxCount)
	}
	if len(s.Custom) > 0 {
		fmt.Fprintf(w, "custom\t%s\n", s.Custom)
	}
}

type streamInfoCmd struct{ streamFlags }

func (c *streamInfoCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.Store(c.Store).StreamState(ctx, c.Stream)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) { printStream(w, res) })
	})
}

type streamDeleteCmd struct {
	streamFlags
	Hard            bool   `help:"Delete it permanently: the stream can never be written again."`
	ExpectedVersion *int64 `help:"Delete only when this is the last version."`
}

func (c *streamDeleteCmd) Run(e *env) error {
	return c.change(e, func(ctx context.Context, s *client.Store) (*api.StreamStateResponse, error) {
		return s.DeleteStream(ctx, c.Stream, api.DeleteStreamRequest{Hard: c.Hard, ExpectedVersion: c.ExpectedVersion})
	})
}

type streamEraseCmd struct {
	streamFlags
	ExpectedVersion *int64        `help:"Erase only when this is the last version."`
	Wait            time.Duration `help:"How long to wait for the nodes; 0: do not ask them." default:"1m"`
	Followers       bool          `help:"Also wait for views, feeds and subscriptions, and fail unless all have followed."`
}

// followersGrace is how long stream erase waits for followers without --followers.
const followersGrace = 5 * time.Second

// unfinished returns an error unless all nodes are done and, if followers is set, all followers too.
func unfinished(res *api.ErasedResponse, stream string, followers bool) error {
	if err := erasure.Unfinished(res, stream); err != nil || !followers {
		return err
	}
	return erasure.Unfollowed(res)
}

func (c *streamEraseCmd) Run(e *env) error {
	if c.Wait < 0 {
		return usagef("--wait %s: it cannot be negative", c.Wait)
	}
	patience := erasure.Patience{Wait: c.Wait, Followers: followersGrace, Timeout: c.Timeout}
	if c.Followers {
		if c.Wait == 0 {
			return usagef("--followers needs time to wait; leave out --wait 0")
		}
		patience.Followers, patience.Unknown = c.Wait, true
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		s := cl.Store(c.Store)
		erased, err := s.EraseStream(ctx, c.Stream, api.EraseRequest{ExpectedVersion: c.ExpectedVersion})
		if err != nil {
			return err
		}
		if !c.JSON {
			fmt.Fprintf(e.stdout, "%s is deleted forever.\n", c.Stream)
		}
		subs, _ := s.Subscriptions(ctx) // errors are ignored, since the list is needed only for a hint
		for _, sub := range subs {
			if erasure.Mentions(sub, c.Stream) {
				fmt.Fprintf(e.stderr,
					"quorate: the subscription %s has the stream's name in its own name or config, which stay\n",
					sub.Name)
			}
		}
		if c.Wait == 0 {
			return c.print(e, erased, func(w *tabwriter.Writer) { erasure.PrintBackups(w, erased.Erasure) })
		}
		res, err := erasure.Await(e.ctx, s, c.Stream, patience)
		if err != nil {
			return err
		}
		if c.Followers && res.Followers != nil {
			erasure.WarnOfUnlisted(e.ctx, e.stderr, s, c.Timeout)
		}
		return cmp.Or(c.print(e, res, func(w *tabwriter.Writer) {
			erasure.PrintNodes(w, res.Nodes, time.Now())
			erasure.PrintFollowers(w, res.Followers, res.FollowersUnknown, time.Now())
			erasure.PrintBackups(w, erased.Erasure)
		}), unfinished(res, c.Stream, c.Followers))
	})
}

type streamErasedCmd struct {
	clientFlags
	Store     string        `arg:"" help:"The store."`
	Stream    string        `arg:"" optional:"" help:"The stream. Default: all erasures."`
	Wait      time.Duration `help:"Wait this long for the nodes, including those that are down, and fail unless all are done." placeholder:"DURATION"`
	Followers bool          `help:"Also fail unless all views, feeds and subscriptions have followed; --wait waits for them too."`
}

func (c *streamErasedCmd) Run(e *env) error {
	patience := erasure.Patience{Wait: c.Wait, Down: true, Timeout: c.Timeout}
	if c.Followers {
		patience.Followers, patience.Unknown = c.Wait, true
	}
	return c.with(e, func(_ context.Context, cl *client.Client) error {
		res, err := erasure.Await(e.ctx, cl.Store(c.Store), c.Stream, patience)
		deleted := errors.Is(err, api.ErrStoreNotFound) || errors.Is(err, api.ErrStreamNotFound)
		if deleted {
			res = erasure.AwaitDeleted(e.ctx, cl, c.Store, c.Stream, patience)
		}
		// The erasure in a deleted store proves nothing about a later store of the same name.
		if res != nil && len(res.Erasures) > 0 && errors.Is(err, api.ErrStoreNotFound) {
			err = nil
		}
		if res == nil || err != nil && c.JSON {
			return err
		}
		if c.Followers && res.Followers != nil {
			erasure.WarnOfUnlisted(e.ctx, e.stderr, cl.Store(c.Store), c.Timeout)
		}
		if c.Stream == "" && !deleted {
			erasure.WarnOfDeleted(e.ctx, e.stderr, cl, res, c.Timeout)
		}
		err = cmp.Or(c.print(e, res, func(w *tabwriter.Writer) { erasure.PrintList(w, res, deleted) }), err)
		if err != nil || c.Wait == 0 && !c.Followers {
			return err
		}
		return unfinished(res, c.Stream, c.Followers)
	})
}

type streamTruncateCmd struct {
	streamFlags
	Before          uint64 `arg:"" help:"The first version that stays."`
	ExpectedVersion *int64 `help:"Truncate only when this is the last version."`
}

func (c *streamTruncateCmd) Run(e *env) error {
	return c.change(e, func(ctx context.Context, s *client.Store) (*api.StreamStateResponse, error) {
		return s.TruncateStream(ctx, c.Stream,
			api.TruncateStreamRequest{Before: c.Before, ExpectedVersion: c.ExpectedVersion})
	})
}

type streamMetadataCmd struct {
	streamFlags
	MaxAge          time.Duration `help:"Remove events older than this, such as 30d or 12h; whole seconds."`
	MaxCount        uint64        `help:"Keep only this many of the newest events."`
	Custom          string        `help:"A JSON object of your own."`
	ExpectedVersion *int64        `help:"Set it only when this is the last version; -1: the stream must not exist."`
}

func (c *streamMetadataCmd) Run(e *env) error {
	if c.MaxAge < 0 || c.MaxAge%time.Second != 0 {
		return usagef("--max-age %s: it needs whole seconds", c.MaxAge)
	}
	r := api.StreamMetadataRequest{
		MaxAge: uint64(c.MaxAge / time.Second), MaxCount: c.MaxCount, ExpectedVersion: c.ExpectedVersion,
	}
	if c.Custom != "" {
		var err error
		if r.Custom, err = jsonFlag("--custom", c.Custom); err != nil {
			return err
		}
	}
	return c.change(e, func(ctx context.Context, s *client.Store) (*api.StreamStateResponse, error) {
		return s.SetStreamMetadata(ctx, c.Stream, r)
	})
}

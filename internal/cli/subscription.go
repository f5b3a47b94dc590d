package cli

import (
	"cmp"
	"context"
	"fmt"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/shell"
)

type subscriptionCmd struct {
	Create subscriptionCreateCmd `cmd:"" help:"Create a durable subscription."`
	Update subscriptionUpdateCmd `cmd:"" help:"Change the filter or settings of a subscription, which keeps its position."`
	List   subscriptionListCmd   `cmd:"" help:"List the subscriptions of a store."`
	Info   subscriptionInfoCmd   `cmd:"" help:"Describe a subscription: cursor, lag, parked and failing events, erasures owed."`
	Fetch  subscriptionFetchCmd  `cmd:"" help:"Fetch events; they are redelivered unless they are acknowledged."`
	Ack    subscriptionAckCmd    `cmd:"" help:"Acknowledge events."`
	Nack   subscriptionNackCmd   `cmd:"" help:"Reject events: redeliver, postpone or park them."`
	Parked subscriptionParkedCmd `cmd:"" help:"List parked events."`
	Replay subscriptionReplayCmd `cmd:"" help:"Redeliver parked events."`
	Drop   subscriptionDropCmd   `cmd:"" help:"Remove parked events from the subscription. They stay in the store."`
	Delete subscriptionDeleteCmd `cmd:"" help:"Delete a subscription and what it parked."`
}

// subscriptionFlags name a subscription.
type subscriptionFlags struct {
	clientFlags
	Store string `arg:"" help:"The store."`
	Name  string `arg:"" help:"1 to 64 of A-Z a-z 0-9 _ -"`
}

// on runs fn with a handle on the subscription.
func (c *subscriptionFlags) on(e *env, fn func(ctx context.Context, p *client.Subscription) error) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		return fn(ctx, cl.Store(c.Store).Subscription(c.Name))
	})
}

// filterFlags select events.
type filterFlags struct {
	Type         []string `help:"Only events of this type; repeat for more." sep:"none" placeholder:"T"`
	Tag          []string `help:"Only events with this tag; repeated: with all of them." sep:"none" placeholder:"T"`
	StreamPrefix []string `help:"Only streams with this prefix; repeat for more." sep:"none" placeholder:"P"`
	Query        string   `help:"Only what this query selects, as JSON; instead of the three flags above." placeholder:"JSON"`
}

// query returns what the flags select, or nil if none is given.
func (c *filterFlags) query() (*api.Query, error) {
	filtered := len(c.Type)+len(c.Tag)+len(c.StreamPrefix) > 0
	switch {
	case filtered && c.Query != "":
		return nil, usagef("--query replaces the other filters; leave out --type, --tag and --stream-prefix")
	case filtered:
		return &api.Query{Items: []api.QueryItem{{Types: c.Type, Tags: c.Tag, StreamPrefixes: c.StreamPrefix}}}, nil
	case c.Query == "":
		return nil, nil
	}
	var q api.Query
	if err := api.Unmarshal([]byte(c.Query), &q); err != nil {
		return nil, usagef("--query: %s", err.Description)
	}
	return &q, nil
}

type subscriptionCreateCmd struct {
	subscriptionFlags
	After   uint64 `help:"Begin after this position." placeholder:"N"`
	FromEnd bool   `help:"Begin after the last existing event."`
	whenFlags
	filterFlags
	AckWait        time.Duration `help:"Redeliver an event that is not acknowledged within this time." default:"30s"`
	MaxInFlight    int           `help:"The most events that may be delivered and not yet acknowledged." default:"1000"`
	MaxAttempts    int           `help:"Park an event after this many failed deliveries; -1: never." default:"10"`
	Backoff        time.Duration `help:"The pause after the first failed delivery; it doubles with each further one." placeholder:"DURATION"`
	MaxBackoff     time.Duration `help:"The longest such pause. Default: an hour." placeholder:"DURATION"`
	Ordered        bool          `help:"An event waits until those before it in its stream are acknowledged or parked."`
	DeliverSubject string        `type:"name" help:"Push events to this subject while a consumer is subscribed." placeholder:"SUBJECT"`
	NoAck          bool          `help:"Treat events as acknowledged on delivery."`
	Description    string        `help:"Free text."`
}

func (c *subscriptionCreateCmd) Run(e *env) error {
	from, err := c.whenFlags.from(time.Now())
	if err != nil {
		return err
	}
	config := api.SubscriptionConfig{
		After: c.After, FromEnd: c.FromEnd, AckWaitMS: int(c.AckWait.Milliseconds()), MaxInFlight: c.MaxInFlight,
		MaxAttempts: c.MaxAttempts, Ordered: c.Ordered, DeliverSubject: c.DeliverSubject, Description: c.Description,
		BackoffMS: int(c.Backoff.Milliseconds()), MaxBackoffMS: int(c.MaxBackoff.Milliseconds()),
	}
	if !from.IsZero() {
		config.FromTime = &from
	}
	if c.NoAck {
		config.Ack = api.AckNone
	}
	if config.Query, err = c.query(); err != nil {
		return err
	}
	return c.on(e, func(ctx context.Context, p *client.Subscription) error {
		res, err := p.Create(ctx, config)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			did := "is created"
			if !res.Created {
				did = "was there already"
			}
			fmt.Fprintf(w, "subscription %s %s; it begins after position %d, with a lag of %d\n",
				res.Name, did, res.Cursor, res.Lag)
		})
	})
}

type subscriptionUpdateCmd struct {
	subscriptionFlags
	filterFlags
	All            bool           `help:"Remove the filter."`
	AckWait        *time.Duration `help:"Redeliver an event that is not acknowledged within this time." placeholder:"DURATION"`
	MaxInFlight    *int           `help:"The most events that may be delivered and not yet acknowledged." placeholder:"N"`
	MaxAttempts    *int           `help:"Park an event after this many failed deliveries; -1: never." placeholder:"N"`
	Backoff        *time.Duration `help:"The pause after the first failed delivery; it doubles with each further one. 0: none." placeholder:"DURATION"`
	MaxBackoff     *time.Duration `help:"The longest such pause." placeholder:"DURATION"`
	Ordered        *bool          `help:"An event waits for those before it in its stream; --ordered=no: it does not."`
	DeliverSubject *string        `type:"name" emptyisvalue:"" help:"Push events to this subject; empty stops pushing." placeholder:"SUBJECT"`
	NoAck          *bool          `help:"Treat events as acknowledged on delivery; --no-ack=no turns that off."`
	Description    *string        `emptyisvalue:"" help:"Free text."`
}

func (c *subscriptionUpdateCmd) request() (r api.SubscriptionUpdateRequest, err error) {
	ms := func(d *time.Duration) *int {
		if d == nil {
			return nil
		}
		return new(int(d.Milliseconds()))
	}
	r = api.SubscriptionUpdateRequest{
		AckWaitMS: ms(c.AckWait), BackoffMS: ms(c.Backoff), MaxBackoffMS: ms(c.MaxBackoff),
		MaxInFlight: c.MaxInFlight, MaxAttempts: c.MaxAttempts, Ordered: c.Ordered,
		DeliverSubject: c.DeliverSubject, Description: c.Description,
	}
	if c.NoAck != nil {
		r.Ack = new(api.AckExplicit)
		if *c.NoAck {
			r.Ack = new(api.AckNone)
		}
	}
	switch r.Query, err = c.query(); {
	case err != nil:
	case c.All && r.Query != nil:
		err = usagef("--all selects every event; leave the other filters out")
	case c.All:
		r.Query = new(client.SelectAll())
	case r == api.SubscriptionUpdateRequest{}:
		err = usagef("name what to change, such as --type OrderPaid or --max-attempts 20")
	}
	return r, err
}

func (c *subscriptionUpdateCmd) Run(e *env) error {
	request, err := c.request()
	if err != nil {
		return err
	}
	return c.on(e, func(ctx context.Context, p *client.Subscription) error {
		res, err := p.Update(ctx, request)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			did := "is changed"
			if !res.Changed {
				did = "was so already"
			}
			config, _ := api.Marshal(res.Config)
			fmt.Fprintf(w, "subscription %s %s; the cursor is at %d\n%s\n", res.Name, did, res.Cursor, config)
		})
	})
}

type subscriptionListCmd struct {
	clientFlags
	Store string `arg:"" help:"The store."`
}

func (c *subscriptionListCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		list, err := cl.Store(c.Store).Subscriptions(ctx)
		if err != nil {
			return err
		}
		return c.print(e, list, func(w *tabwriter.Writer) {
			fmt.Fprintln(w,
				"SUBSCRIPTION\tCURSOR\tLAG\tACKED\tPARKED\tFAILING\tERASURES OWED\tDELIVERS TO\tDESCRIPTION")
			for _, s := range list {
				if s.ID == 0 {
					s.Config.Description = "follows " + s.Pattern + ", and has no entry here yet"
				}
				fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%s\t%s\t%s\n", s.Name, s.Cursor, s.Lag, s.Acked, s.Parked,
					s.Failing, erasuresOwed(&s), shell.Cell(s.Config.DeliverSubject), shell.Cell(s.Config.Description))
			}
		})
	})
}

// erasuresOwed formats the number of unacknowledged erasures for a follower of erasures. For any other
// subscription it returns the state, or "-".
func erasuresOwed(s *api.SubscriptionInfo) string {
	if s.Erasures == api.FollowerDone || s.Erasures == api.FollowerOwing {
		return fmt.Sprint(s.ErasuresOwed)
	}
	return cmp.Or(s.Erasures, "-")
}

func showErasuresOwed(w *tabwriter.Writer, s *api.SubscriptionInfo) {
	switch {
	case s.ErasuresOwed > 0:
		fmt.Fprintf(w, "erasures owed\t%d, since %s UTC\n", s.ErasuresOwed, s.ErasuresOwedSince.Format(time.DateTime))
	case s.Erasures != "":
		fmt.Fprintf(w, "erasures owed\t%s\n", erasuresOwed(s))
	}
}

type subscriptionInfoCmd struct{ subscriptionFlags }

func (c *subscriptionInfoCmd) Run(e *env) error {
	return c.on(e, func(ctx context.Context, p *client.Subscription) error {
		res, err := p.Info(ctx)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) { showSubscription(w, res) })
	})
}

func showSubscription(w *tabwriter.Writer, res *api.SubscriptionResponse) {
	if res.Config.View {
		fmt.Fprintf(w, "view\t%s of %s\ncursor\t%d\nlag\t%d\nparked\t%d\n",
			res.Name, res.Store, res.Cursor, res.Lag, res.Parked)
		showErasuresOwed(w, &res.SubscriptionInfo)
		return
	}
	fmt.Fprintf(w, "subscription\t%s of %s\n", res.Name, res.Store)
	fmt.Fprintf(w, "created\t%s\n", res.Created.Format(time.DateTime))
	fmt.Fprintf(w, "cursor\t%d\n", res.Cursor)
	fmt.Fprintf(w, "lag\t%d\n", res.Lag)
	fmt.Fprintf(w, "acknowledged\t%d\n", res.Acked)
	fmt.Fprintf(w, "parked\t%d\n", res.Parked)
	fmt.Fprintf(w, "failing\t%d\n", res.Failing)
	showErasuresOwed(w, &res.SubscriptionInfo)
	if res.Postponed > 0 {
		fmt.Fprintf(w, "postponed\t%d; the first is due at %s UTC\n", res.Postponed, res.NextDue.Format(time.DateTime))
	}
	if res.InFlight != nil {
		fmt.Fprintf(w, "in flight\t%d of %d\n", *res.InFlight, res.Config.MaxInFlight)
		fmt.Fprintf(w, "fetches waiting\t%d\n", *res.Waiting)
	}
	raw, _ := api.Marshal(res.Config)
	fmt.Fprintf(w, "config\t%s\n", raw)
}

type subscriptionFetchCmd struct {
	subscriptionFlags
	Limit int           `help:"How many events at most." default:"10"`
	Wait  time.Duration `help:"Wait this long for the first event." default:"0s"`
	Ack   bool          `help:"Acknowledge what was printed."`
}

func (c *subscriptionFetchCmd) Run(e *env) error {
	if c.Wait < 0 || c.Wait > api.MaxWait*time.Millisecond {
		return usagef("--wait %v: 0 to %v", c.Wait, api.MaxWait*time.Millisecond)
	}
	c.Timeout += c.Wait
	return c.on(e, func(ctx context.Context, p *client.Subscription) error {
		res, err := p.Fetch(ctx, c.Limit, c.Wait)
		if err != nil {
			return err
		}
		var shown []uint64
		for i := range res.Events {
			if err := c.show(e, &res.Events[i]); err != nil {
				return err
			}
			shown = append(shown, res.Events[i].Position)
		}
		if !c.Ack || len(shown) == 0 {
			return nil
		}
		_, err = p.AckFetched(ctx, res, shown...)
		return err
	})
}

func (c *subscriptionFetchCmd) show(e *env, event *api.DeliveredEvent) error {
	if c.JSON {
		return printJSON(e, event)
	}
	if !event.Due.IsZero() {
		fmt.Fprintf(e.stdout, "due since %s UTC:\n", event.Due.Format(time.DateTime))
	}
	if event.Attempt > 1 {
		if _, err := fmt.Fprintf(e.stdout, "attempt %d:\n", event.Attempt); err != nil {
			return err
		}
	}
	return (&readCmd{}).show(e, &event.Event)
}

type subscriptionAckCmd struct {
	subscriptionFlags
	Positions []uint64 `arg:"" optional:"" help:"The positions of the events. One that is already acknowledged or does not exist is ignored, and is not counted."`
	UpTo      uint64   `help:"Every event in flight up to this position." placeholder:"N"`
}

func (c *subscriptionAckCmd) Run(e *env) error {
	if len(c.Positions) == 0 && c.UpTo == 0 {
		return usagef("give the positions to acknowledge, or --up-to")
	}
	return c.report(e, "acknowledged", func(
		ctx context.Context, p *client.Subscription,
	) (*api.SubscriptionAckResponse, error) {
		before := 0
		if c.UpTo > 0 {
			res, err := p.AckUpTo(ctx, c.UpTo)
			if err != nil || len(c.Positions) == 0 {
				return res, err
			}
			before = res.Done
		}
		res, err := p.Ack(ctx, c.Positions...)
		if err != nil {
			return nil, err
		}
		res.Done += before
		return res, nil
	})
}

// report carries out an ack, nack or replay, and prints the resulting cursor.
func (c *subscriptionFlags) report(
	e *env, did string, send func(ctx context.Context, p *client.Subscription) (*api.SubscriptionAckResponse, error),
) error {
	return c.on(e, func(ctx context.Context, p *client.Subscription) error {
		res, err := send(ctx, p)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "%d %s; the cursor is at %d\n", res.Done, did, res.Cursor)
		})
	})
}

type subscriptionNackCmd struct {
	subscriptionFlags
	Positions []uint64       `arg:"" help:"The positions of the events."`
	Delay     time.Duration  `help:"Wait this long before redelivering them."`
	Postpone  *time.Duration `help:"Postpone them for up to 90d. This is durable, uses no attempt, and blocks no other event." placeholder:"DURATION"`
	Park      bool           `help:"Park them at once."`
	Reason    string         `help:"The reason, which is saved with parked events."`
}

func (c *subscriptionNackCmd) Run(e *env) error {
	request := api.SubscriptionNackRequest{
		Positions: c.Positions, DelayMS: int(c.Delay.Milliseconds()), Park: c.Park, Reason: c.Reason,
	}
	did := "rejected"
	if c.Park {
		did = "parked"
	}
	if c.Postpone != nil {
		did, request.LaterMS = "postponed", api.Delays{c.Postpone.Milliseconds()}
	}
	return c.report(e, did, func(ctx context.Context, p *client.Subscription) (*api.SubscriptionAckResponse, error) {
		return p.Nack(ctx, request)
	})
}

type subscriptionParkedCmd struct {
	subscriptionFlags
	After uint64 `help:"Only after this position." placeholder:"N"`
	Limit int    `help:"How many events at most." default:"100"`
}

func (c *subscriptionParkedCmd) Run(e *env) error {
	return c.on(e, func(ctx context.Context, p *client.Subscription) error {
		res, err := p.ParkedPage(ctx, c.After, c.Limit)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintln(w, "POSITION\tSTREAM\tVERSION\tTYPE\tATTEMPTS\tPARKED\tREASON")
			for _, p := range res.Events {
				fmt.Fprintf(w, "%d\t%s\t%d\t%s\t%d\t%s\t%s\n", p.Position, p.Stream, p.Version, p.Type, p.Attempts,
					p.ParkedAt.Format(time.DateTime), shell.Cell(p.Reason))
			}
			if !res.End {
				fmt.Fprintf(w, "more: --after %d\n", res.Next)
			}
		})
	})
}

type subscriptionReplayCmd struct {
	subscriptionFlags
	Positions []uint64 `arg:"" optional:"" help:"The positions of the events. Default: all parked events."`
}

func (c *subscriptionReplayCmd) Run(e *env) error {
	return c.report(e, "to be delivered again", func(
		ctx context.Context, p *client.Subscription,
	) (*api.SubscriptionAckResponse, error) {
		return p.Replay(ctx, c.Positions...)
	})
}

type subscriptionDropCmd struct {
	subscriptionFlags
	Positions []uint64 `arg:"" optional:"" help:"The positions of the events."`
	All       bool     `help:"All parked events." env:"-"`
}

func (c *subscriptionDropCmd) Run(e *env) error {
	if c.All == (len(c.Positions) > 0) {
		return usagef("give the positions to drop, or --all")
	}
	return c.report(e, "dropped", func(
		ctx context.Context, p *client.Subscription,
	) (*api.SubscriptionAckResponse, error) {
		return p.Drop(ctx, api.SubscriptionDropRequest{Positions: c.Positions, All: c.All})
	})
}

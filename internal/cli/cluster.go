package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

type clusterCmd struct {
	Info     clusterInfoCmd     `cmd:"" help:"List the nodes."`
	Leaders  clusterLeadersCmd  `cmd:"" help:"List the leaders of stores."`
	Transfer clusterTransferCmd `cmd:"" help:"Move a store's leadership."`
	Add      clusterAddCmd      `cmd:"" help:"Add a node."`
	Replace  clusterReplaceCmd  `cmd:"" help:"Accept the new disk of a node whose old one is lost."`
	Remove   clusterRemoveCmd   `cmd:"" help:"Remove a node, once other nodes have its replicas."`
	Drain    clusterDrainCmd    `cmd:"" help:"Move all leaderships away from a node, for maintenance."`
	Undrain  clusterUndrainCmd  `cmd:"" help:"Let a drained node lead again."`
	Set      clusterSetCmd      `cmd:"" help:"Change settings of the whole cluster."`
	Balance  clusterBalanceCmd  `cmd:"" help:"Spread leaderships and replicas over the nodes at once."`
	Upgrade  clusterUpgradeCmd  `cmd:"" help:"Finish an upgrade to a new release."`
	Alerts   clusterAlertsCmd   `cmd:"" help:"List the current alerts."`
}

type clusterInfoCmd struct{ clientFlags }

func (c *clusterInfoCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		info, err := cl.ClusterInfo(ctx)
		if err != nil {
			return err
		}
		zoned := slices.ContainsFunc(slices.Concat(info.Nodes, info.Unlisted),
			func(n api.NodeInfo) bool { return n.Zone != "" })
		zone := func(name string) string { // the last column, omitted in a cluster without zones
			if !zoned {
				return ""
			}
			return "\t" + cmp.Or(name, "-")
		}
		return c.print(e, info, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "cluster %s, %s, as %s sees it\n\nNODE\tUP\tVERSION\tRAFT\tMEMBER\tREPLICAS%s\n",
				info.Cluster, english.Count(info.Stores, "store"), info.Node, zone("ZONE"))
			for _, n := range info.Nodes {
				replicas, state := fmt.Sprint(n.Replicas), ""
				if n.Copying > n.Lost {
					replicas += fmt.Sprintf(" (%d on the way)", n.Copying-n.Lost)
				}
				if info.Spreading != nil && info.Spreading.ToCome[n.Name] > 0 {
					replicas += fmt.Sprintf(" (%d to come)", info.Spreading.ToCome[n.Name])
				}
				if n.Lost > 0 {
					replicas += fmt.Sprintf(" (%d lost)", n.Lost)
				}
				if n.State != "" {
					state = ", " + n.State
				}
				if n.Reader {
					state += ", reader"
					replicas += ", " + n.LagText()
				}
				fmt.Fprintf(w, "%s\t%v\t%s\t%s\t%s%s\t%s%s\n",
					n.Name, n.Up, n.Version, n.Raft, n.ServerID, state, replicas, zone(n.Zone))
			}
			for _, n := range info.Unlisted {
				rest := zone(n.Zone)
				if zoned {
					rest = "\t" + rest
				}
				fmt.Fprintf(w, "%s\t%v\t%s\t%s\tnot a member (%s)%s\n",
					n.Name, n.Up, n.Version, n.Raft, n.ServerID, rest)
			}
			before := "\n"
			for _, n := range info.Nodes {
				if n.Note != "" {
					fmt.Fprintf(w, "%s%s: %s\n", before, n.Name, n.Note)
					before = ""
				}
				if n.ZoneMissing {
					fmt.Fprintf(w, "%s%s: %s\n", before, n.Name, n.ZoneMissingText())
					before = ""
				}
			}
			if info.Spreading != nil {
				fmt.Fprintf(w, "%s%s\n", before, info.Spreading.Text())
				before = ""
			}
			for _, risk := range info.ZoneRisks {
				fmt.Fprintf(w, "%s%s\n", before, risk.Text())
				before = ""
			}
			if info.Upgrade != nil {
				fmt.Fprintf(w, "%s%s\n", before, info.Upgrade.Text())
				before = ""
			}
			if info.Exposed {
				fmt.Fprintf(w, "%sWARNING: anyone who reaches %s may do everything: clients need no user. "+
					"%s explains users;\nstart nodes with --insecure if this is intended\n",
					before, info.Node, documentURL("docs/operations/users.md"))
			}
		})
	})
}

type clusterLeadersCmd struct {
	clientFlags
	Store string `arg:"" optional:"" help:"Only this store."`
	All   bool   `help:"List every sleeping store, however many there are. --json always does."`
}

// listedAsleep is the largest number of sleeping stores that are listed individually.
const listedAsleep = 50

func (c *clusterLeadersCmd) ask(ctx context.Context, cl *client.Client) (*api.LeadersResponse, error) {
	r := api.LeadersRequest{Store: c.Store, Awake: c.Store == "" && !c.All && !c.JSON}
	res, err := cl.LeadersSince(ctx, r)
	if err != nil {
		return nil, err
	}
	if c.Store != "" && len(res.Stores) == 0 {
		return nil, api.ErrStoreNotFound.With("there is no store %q; quorate store list lists the stores", c.Store)
	}
	if others := res.Asleep + res.Stranded; r.Awake && others > 0 && others <= listedAsleep {
		return cl.Leaders(ctx)
	}
	return res, nil
}

func (c *clusterLeadersCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := c.ask(ctx, cl)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintln(w, "STORE\tLEADER\tTERM\tSINCE\tMEMBERS\tELECTIONS\tPREVIOUS\tREASON")
			none := 0
			for _, s := range res.Stores {
				leader, since := s.Leader, "-"
				if s.Asleep && leader == "" { // this node has not yet learned on which node the store will wake
					leader = "(asleep)"
				} else if leader == "" {
					leader, none = "(none)", none+1
				}
				if !s.Since.IsZero() {
					since = s.Since.Format(time.DateTime)
				}
				fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%d\t%s\t%s\n", s.Store, leader, s.Term, since,
					strings.Join(slices.Sorted(slices.Values(s.Members)), ","), s.Elections, s.Previous, s.Reason)
			}
			if c.Store != "" {
				return
			}
			if others := res.Asleep + res.Stranded; !c.All && others > listedAsleep {
				fmt.Fprintf(w, "and %s that are not awake: name one, or list them with --all\n",
					english.Count(others, "store"))
				none += res.Stranded
			}
			if res.Asleep > 0 {
				fmt.Fprintf(w, "%s asleep; each counts at the node where it will wake\n",
					english.Count(res.Asleep, "store"))
			}
			fmt.Fprintln(w, "\nNODE\tUP\tLEADS")
			for _, n := range res.Nodes {
				fmt.Fprintf(w, "%s\t%v\t%d\n", n.Node, n.Up, n.Leads)
			}
			if none > 0 { // printed last, so that it stays on the screen after a long list
				fmt.Fprintf(w, "(none)\t\t%d\n", none)
			}
		})
	})
}

type clusterTransferCmd struct {
	clientFlags
	Store string `arg:"" help:"The store."`
	To    string `type:"name" help:"The new leader. Default: a follower that is up to date and not drained." placeholder:"NODE"`
}

func (c *clusterTransferCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.Transfer(ctx, c.Store, c.To)
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			if res.From == res.Leader {
				fmt.Fprintf(w, "store %s is already led by %s (term %d)\n", res.Store, res.Leader, res.Term)
				return
			}
			fmt.Fprintf(w, "store %s moved from %s to %s (term %d)\n", res.Store, res.From, res.Leader, res.Term)
		})
	})
}

type watchCmd struct {
	Leaders watchLeadersCmd `cmd:"" help:"Elections and losses of leadership."`
	Members watchMembersCmd `cmd:"" help:"Nodes that go down or come up, as each other node sees it."`
	Alerts  watchAlertsCmd  `cmd:"" help:"Alerts that are raised and cleared."`
	Config  watchConfigCmd  `cmd:"" help:"Stores created, changed and deleted."`
}

type watchLeadersCmd struct{ clientFlags }

func (c *watchLeadersCmd) Run(e *env) error {
	return c.watch(e, api.ClusterStore+".event.leader.>", func(raw []byte) string {
		var l api.LeaderEvent
		json.Unmarshal(raw, &l)
		if l.Reason == api.ReasonAsleep {
			return fmt.Sprintf("%s  %s  asleep, led last by %s, term %d",
				l.Time.Format(time.RFC3339), l.Store, l.Node, l.Term)
		}
		previous := ""
		if l.Previous != "" {
			previous = ", before: " + l.Previous
		}
		return fmt.Sprintf("%s  %s  %s by %s, term %d (%s%s)",
			l.Time.Format(time.RFC3339), l.Store, l.Kind, l.Node, l.Term, l.Reason, previous)
	})
}

type watchMembersCmd struct{ clientFlags }

func (c *watchMembersCmd) Run(e *env) error {
	return c.watch(e, api.ClusterStore+".event.member.>", func(raw []byte) string {
		var m api.MemberEvent
		json.Unmarshal(raw, &m)
		return fmt.Sprintf("%s  %s is %s, says %s", m.Time.Format(time.RFC3339), m.Node, m.Kind, m.By)
	})
}

type watchConfigCmd struct{ clientFlags }

func (c *watchConfigCmd) Run(e *env) error {
	return c.watch(e, api.ConfigStore+".event.>", func(raw []byte) string {
		var v api.ConfigEvent
		json.Unmarshal(raw, &v)
		return fmt.Sprintf("%s  %s %s (version %d, incarnation %d)",
			v.Time.Format(time.RFC3339), v.Store, v.Kind, v.Version, v.Incarnation)
	})
}

// watch prints messages on the subject until the user ends it.
func (f *clientFlags) watch(e *env, subject string, line func([]byte) string) error {
	cl, done, err := f.connect(e)
	if err != nil {
		return err
	}
	defer done()
	messages := make(chan *nats.Msg, 256)
	if _, err := cl.Conn().ChanSubscribe(cl.Subjects().Of(subject), messages); err != nil {
		return err
	}
	for {
		select {
		case m := <-messages:
			text := string(m.Data)
			if !f.JSON {
				text = line(m.Data)
			}
			if _, err := fmt.Fprintln(e.stdout, text); err != nil {
				return err
			}
		case <-e.ctx.Done():
			return nil
		}
	}
}

type clusterSetCmd struct {
	memberFlags
	Replicas     int           `help:"The default number of replicas of a store." placeholder:"N"`
	Balance      string        `help:"Whether leaderships and replicas are spread over the nodes automatically: on or off." placeholder:"on|off"`
	BalanceAfter time.Duration `help:"How long a node must be up before it gets leaderships and replicas. Default: 5m." placeholder:"TIME"`
	Threshold    []string      `help:"The threshold of an alert, as in disk_nearly_full=80 or node_lost=5m; quorate cluster alerts lists them." placeholder:"ALERT=VALUE"`
}

func (c *clusterSetCmd) Run(e *env) error {
	r := api.ClusterSetRequest{
		Plan: c.Plan, Replicas: c.Replicas, Balance: c.Balance, BalanceAfterMS: c.BalanceAfter.Milliseconds(),
	}
	if on, err := shell.ParseBool(c.Balance); err == nil {
		r.Balance = map[bool]string{true: api.BalanceOn, false: api.BalanceOff}[on]
	}
	for _, typed := range c.Threshold {
		kind, value, err := threshold(typed)
		if err != nil {
			return usagef("--threshold: %w", err)
		}
		if r.Thresholds == nil {
			r.Thresholds = make(map[string]float64)
		}
		r.Thresholds[kind] = value
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.SetCluster(ctx, r)
		if err != nil {
			return err
		}
		return c.finish(ctx, e, cl, res, nothingCopied)
	})
}

// threshold parses ALERT=VALUE. A duration is converted to seconds.
func threshold(typed string) (kind string, value float64, err error) {
	kind, text, found := strings.Cut(typed, "=")
	if !found {
		return "", 0, fmt.Errorf("%q has no value; write ALERT=VALUE, as in disk_nearly_full=80", typed)
	}
	kind, text = strings.ReplaceAll(strings.ToLower(strings.TrimSpace(kind)), "-", "_"), strings.TrimSpace(text)
	if value, err = strconv.ParseFloat(strings.TrimSpace(strings.TrimSuffix(text, "%")), 64); err == nil &&
		!math.IsNaN(value) && !math.IsInf(value, 0) {
		return kind, value, nil
	}
	d, err := shell.ParseDuration(text)
	if err != nil {
		return "", 0, fmt.Errorf("%s: %q is neither a number nor a length of time, such as 80 or 10m", kind, text)
	}
	return kind, d.Seconds(), nil
}

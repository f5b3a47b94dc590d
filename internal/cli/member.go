package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
)

// memberFlags are those of the commands that change which nodes are in the cluster.
type memberFlags struct {
	clientFlags
	Plan   bool `help:"Show what would be done, and do nothing."`
	NoWait bool `help:"Do not wait until it is done. The cluster continues in the background."`
}

type clusterAddCmd struct {
	memberFlags
	Node   string `arg:"" help:"The name of a node that was started with --join and is waiting."`
	Reader bool   `help:"The node never votes, and has only the stores that name it with --readers. Also for a node that is a member." xor:"role" env:"-"`
	Voter  bool   `help:"Give a reader a vote." xor:"role" env:"-"`
}

func (c *clusterAddCmd) Run(e *env) error {
	var r api.MemberRequest
	if c.Reader || c.Voter {
		r.Reader = &c.Reader
	}
	return c.change(e, "add", c.Node, r)
}

type clusterReplaceCmd struct {
	memberFlags
	Node       string `arg:"" help:"The node whose disk is lost. Start it with an empty data directory first."`
	AcceptLoss bool   `help:"Go ahead even if some stores may be lost with the old disk." env:"-"`
}

func (c *clusterReplaceCmd) Run(e *env) error {
	return c.change(e, "replace", c.Node, api.MemberRequest{AcceptLoss: c.AcceptLoss})
}

type clusterRemoveCmd struct {
	memberFlags
	Node       string `arg:"" help:"The node's name."`
	Lost       bool   `help:"The node's disk is permanently lost."`
	AcceptLoss bool   `help:"With --lost: go ahead even if some stores may be lost with the disk." env:"-"`
}

func (c *clusterRemoveCmd) Run(e *env) error {
	return c.change(e, "remove", c.Node, api.MemberRequest{Lost: c.Lost, AcceptLoss: c.AcceptLoss})
}

type clusterDrainCmd struct {
	memberFlags
	Node string `arg:"" help:"The node's name."`
}

func (c *clusterDrainCmd) Run(e *env) error {
	return c.change(e, "drain", c.Node, api.MemberRequest{})
}

type clusterUndrainCmd struct {
	memberFlags
	Node string `arg:"" help:"The node's name."`
}

func (c *clusterUndrainCmd) Run(e *env) error {
	return c.change(e, "undrain", c.Node, api.MemberRequest{})
}

func (f *memberFlags) change(e *env, verb, node string, r api.MemberRequest) error {
	r.Plan = f.Plan
	if err := api.CheckNodeName(node); err != nil {
		return err
	}
	return f.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.ChangeMember(ctx, verb, node, r)
		if err != nil {
			return err
		}
		done := nothingCopied
		switch verb {
		case "add", "replace":
			done = func(ctx context.Context, cl *client.Client) (string, error) {
				left, err := isThere(ctx, cl, node)
				if left == "" && err == nil && r.Reader != nil && res.Replicas > 0 {
					// The node's own replicas move to other nodes.
					return nothingCopied(ctx, cl)
				}
				return left, err
			}
		case "remove":
			done = func(ctx context.Context, cl *client.Client) (string, error) { return isAway(ctx, cl, node) }
		case "drain":
			done = func(ctx context.Context, cl *client.Client) (string, error) { return leadsNothing(ctx, cl, node) }
		}
		return f.finish(ctx, e, cl, res, done)
	})
}

// finish prints the steps of the change, and waits until they are done. left describes the remaining work,
// and returns "" if there is none.
func (f *memberFlags) finish(
	ctx context.Context, e *env, cl *client.Client, res *api.MemberResponse,
	left func(context.Context, *client.Client) (string, error),
) error {
	if err := f.print(e, res, func(w *tabwriter.Writer) {
		if res.Planned {
			fmt.Fprintln(w, "this would be done:")
		}
		for _, step := range res.Steps {
			fmt.Fprintln(w, step)
		}
	}); err != nil || res.Planned || f.NoWait {
		return err
	}
	progress := newShown(e, f.JSON)
	defer progress.end()
	tick := time.NewTicker(showEvery / 4)
	defer tick.Stop()
	known := time.Now() // when the progress was last known
	for calm := 0; ; {  // wait for 3 idle polls in a row, since copying starts a moment after the change
		ask, cancel := context.WithTimeout(e.ctx, 5*time.Second)
		text, err := left(ask, cl)
		cancel()
		if err == nil {
			known = time.Now()
		}
		switch {
		case time.Since(known) > notLongerThan:
			return fmt.Errorf("the change is recorded, but its work is stuck: %w", err)
		case err != nil: // poll again: another node may answer
			calm = 0
		case text == "":
			calm++
			if calm == 3 {
				progress.end()
				fmt.Fprintln(e.stderr, outcome(e.ctx, cl))
				return nil
			}
		default:
			calm = 0
			progress.say(func() string { return text })
			progress.explain(text)
		}
		select {
		case <-tick.C:
		case <-e.ctx.Done():
			return fmt.Errorf("no longer waiting; the cluster continues in the background, " +
				"and quorate cluster info shows its progress")
		}
	}
}

// outcome returns the last line that a member command prints, once the nodes that are up have their replicas.
func outcome(ctx context.Context, cl *client.Client) string {
	ctx, cancel := context.WithTimeout(ctx, notLongerThan)
	defer cancel()
	info, err := cl.ClusterInfo(ctx)
	if err != nil {
		return "done on the nodes that are up"
	}
	var lacking []string
	for _, n := range info.Nodes {
		if n.Up {
			continue
		}
		if stores, err := cl.Stores(ctx); err != nil || wantedOn(stores, n) > n.Replicas {
			lacking = append(lacking, n.Name)
		}
	}
	if lacking != nil {
		return "done on the nodes that are up; replicas may be missing on " + strings.Join(lacking, ", ")
	}
	return "done"
}

// notLongerThan is how long a command tolerates that the cluster's progress is unknown, or that the node is
// down, since the node may just be restarting.
const notLongerThan = 30 * time.Second

// nothingCopied, isThere, isAway and leadsNothing describe the remaining work; see finish.

func nothingCopied(ctx context.Context, cl *client.Client) (string, error) {
	info, err := cl.ClusterInfo(ctx)
	if err != nil {
		return "", err
	}
	_, missing, err := replicasOf(ctx, cl, info.Nodes)
	if err != nil || missing == 0 {
		return "", err
	}
	return english.Count(missing, "replica") + " on the way" + waitsFor(ctx, cl, info.Nodes, info.Nodes), nil
}

func isThere(ctx context.Context, cl *client.Client, node string) (string, error) {
	info, err := cl.ClusterInfo(ctx)
	if err != nil {
		return "", err
	}
	i := slices.IndexFunc(info.Nodes, func(n api.NodeInfo) bool { return n.Name == node })
	switch {
	case i < 0:
		return "", fmt.Errorf("node %s is not in the cluster: it was removed meanwhile", node)
	case !info.Nodes[i].Up:
		return "", fmt.Errorf("node %s is down; start it, and it gets its replicas. "+
			"If its disk is lost: quorate cluster remove %s --lost", node, node)
	}
	has, missing, err := replicasOf(ctx, cl, info.Nodes[i:i+1])
	if err != nil || missing == 0 {
		return "", err
	}
	return fmt.Sprintf("%d of %s copied to node %s", has, english.Count(has+missing, "replica"), node) +
		waitsFor(ctx, cl, info.Nodes[i:i+1], info.Nodes), nil
}

// waitsFor describes what is blocking the nodes' new replicas, if that is known. all lists the cluster's nodes.
func waitsFor(ctx context.Context, cl *client.Client, nodes, all []api.NodeInfo) string {
	for _, n := range nodes {
		if n.Up && n.Copying > 0 && n.Note != "" {
			return "; " + n.Name + ": " + n.Note
		}
	}
	why := ""
	if res, err := cl.LeadersSince(ctx, api.LeadersRequest{Awake: true}); err == nil {
		stranded := res.Stranded +
			len(slices.DeleteFunc(res.Stores, func(s api.StoreLeader) bool { return s.Leader != "" }))
		if stranded > 0 {
			why = "; nothing can be copied of " + english.Count(stranded, "store") +
				" without a leader, see quorate cluster alerts"
		}
	}
	if res, err := cl.Alerts(ctx); err == nil && why == "" {
		unsound := func(a api.Alert) bool { return a.Kind == api.AlertDiffering || a.Kind == api.AlertDamaged }
		if i := slices.IndexFunc(res.Alerts, unsound); i >= 0 {
			why = "; there may be no sound replica to copy of " + strings.Join(res.Alerts[i].Stores, ", ") +
				", see docs/operations/verifying.md#if-no-replica-is-sound"
		}
	}
	for _, n := range all {
		if !n.Up {
			why += "; node " + n.Name + " is down"
		}
	}
	return why
}

func isAway(ctx context.Context, cl *client.Client, node string) (string, error) {
	info, err := cl.ClusterInfo(ctx)
	if err != nil {
		return "", err
	}
	for _, n := range info.Nodes {
		switch {
		case n.Name != node:
		case !n.Up:
			return "", fmt.Errorf("node %s is down; start it, and it is removed. To keep it: quorate cluster add %s. "+
				"If its disk is lost: quorate cluster remove %s --lost", node, node, node)
		case n.State != api.NodeLeaving:
			return "", fmt.Errorf("node %s stays in the cluster: its removal was taken back", node)
		default:
			return fmt.Sprintf("node %s still has %s", node, english.Count(n.Replicas, "replica")) +
				waitsFor(ctx, cl, info.Nodes, info.Nodes), nil
		}
	}
	return nothingCopied(ctx, cl) // a lost node's replicas are recreated on other nodes
}

// replicasOf counts the replicas that the nodes have, and those that they have yet to receive. It also
// consults the stores' records, since a node reports only the copies that it has started. Replicas of lost
// stores are left out.
func replicasOf(ctx context.Context, cl *client.Client, nodes []api.NodeInfo) (has, missing int, err error) {
	begun := 0
	for _, n := range nodes {
		has, begun = has+n.Replicas, begun+max(0, n.Copying-n.Lost)
	}
	if begun > 0 {
		return has, begun, nil
	}
	stores, err := cl.Stores(ctx)
	if err != nil {
		return 0, 0, err
	}
	for _, n := range nodes {
		if n.Up {
			missing += max(0, wantedOn(stores, n)-n.Replicas-n.Lost)
		}
	}
	return has, missing, nil
}

// wantedOn counts the replicas that the records put on the node.
func wantedOn(stores []api.StoreRecord, n api.NodeInfo) (wanted int) {
	for _, s := range stores {
		if slices.Contains(s.Members, n.ServerID) || slices.Contains(s.Readers, n.ServerID) {
			wanted++
		}
	}
	return wanted
}

// leadsNothing describes the stores that the node still leads. It ignores stores that no other node can lead.
func leadsNothing(ctx context.Context, cl *client.Client, node string) (string, error) {
	res, err := cl.LeadersSince(ctx, api.LeadersRequest{Awake: true})
	if err != nil {
		return "", err
	}
	leads := 0
	for _, s := range res.Stores {
		if s.Leader == node && len(s.Members) > 1 {
			leads++
		}
	}
	if leads == 0 {
		return "", nil
	}
	return fmt.Sprintf("node %s still leads %s", node, english.Count(leads, "store")), nil
}

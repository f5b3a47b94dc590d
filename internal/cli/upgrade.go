package cli

import (
	"context"
	"fmt"
	"text/tabwriter"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

type clusterUpgradeCmd struct {
	Finish upgradeFinishCmd `cmd:"" help:"Turn on the new features, once every node runs this release. The cluster cannot go back afterwards."`
}

type upgradeFinishCmd struct {
	clientFlags
	Plan bool `help:"Check that the upgrade can be finished, and change nothing."`
}

func (c *upgradeFinishCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.FinishUpgrade(ctx, api.FinishUpgradeRequest{Plan: c.Plan})
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			for _, step := range res.Steps {
				fmt.Fprintln(w, step)
			}
			if res.Planned {
				fmt.Fprintln(w, "this is only the plan; nothing was changed")
			}
		})
	})
}

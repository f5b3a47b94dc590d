package cli

import (
	"context"
	"fmt"

	"github.com/quorate/quorate/client"
)

// revoking is with for a command that changes who may do what. It warns of each node that may miss the change.
func (f *clientFlags) revoking(e *env, change func(context.Context, *client.Client) error) error {
	return f.with(e, func(ctx context.Context, cl *client.Client) error {
		info, unknown := cl.ClusterInfo(ctx) // first, since the change may close this connection
		if err := change(ctx, cl); err != nil {
			return err
		} else if unknown != nil {
			fmt.Fprintf(e.stderr, "it is not known whether the change has reached all nodes: %v\n", unknown)
			return nil
		}
		for _, n := range info.Nodes {
			if !n.Up {
				fmt.Fprintf(e.stderr, "node %s is down or cut off, and may admit the same clients as before "+
					"until it is back in the cluster\n", n.Name)
			}
		}
		return nil
	})
}

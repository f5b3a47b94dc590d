package client

import (
	"context"

	"github.com/quorate/quorate/api"
)

// FinishUpgrade turns on the features of the release that all nodes run. Afterwards the cluster cannot go
// back to the previous release. While a node is down or runs that release, it fails at once with
// api.ErrFeature. If no upgrade is unfinished, it does nothing.
func (c *Client) FinishUpgrade(ctx context.Context, r api.FinishUpgradeRequest) (*api.MemberResponse, error) {
	return callNew[api.MemberResponse](ctx, c,
		request{subject: c.subjects.Write(api.ClusterStore, "finish_upgrade", ""), body: r, try: adminTry})
}

package client

import (
	"context"
	"errors"

	"github.com/quorate/quorate/api"
)

// FinishUpgrade turns on the features of the release that all nodes run. Afterwards the cluster cannot go
// back to the previous release. While a node is down or runs that release, it fails at once with
// api.ErrFeature. If no upgrade is unfinished, it does nothing.
func (c *Client) FinishUpgrade(ctx context.Context, r api.FinishUpgradeRequest) (*api.MemberResponse, error) {
	res, err := call[api.MemberResponse](ctx, c, request{
		subject: c.subjects.Write(api.ClusterStore, "finish_upgrade", ""),
		body:    r, try: adminTry, final: api.ErrFeature,
	})
	if errors.Is(err, api.ErrUnknownVerb) { // Compat 0.4.0
		err = api.ErrFeature.With("a node still runs 0.4.0; upgrade every node first; " +
			"quorate cluster info shows their versions")
	}
	return res, err
}

package client

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
)

// Followers lists the consumers, views and feeds of patterns, in name order. A user who is neither a monitor nor
// a cluster admin gets only its own. While an upgrade is unfinished, it fails with api.ErrFeature.
func (c *Client) Followers(ctx context.Context) ([]api.FollowerProgress, error) {
	res, err := callNew[api.FollowersResponse](ctx, c, request{
		subject: c.subjects.Read(api.ConfigStore, "followers", ""), body: api.FollowersRequest{}, try: adminTry,
	})
	if err != nil {
		return nil, err
	}
	return res.Followers, nil
}

// ReportFollower registers the follower of a pattern, and shows that it is running. A [Views] with a Name does
// this automatically, and so does the node that serves a [Subscriptions].
func (c *Client) ReportFollower(ctx context.Context, name string, r api.FollowerReport) (*api.FollowerResponse, error) {
	return callNew[api.FollowerResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "follower", name), body: r})
}

// DeleteFollower makes the cluster forget the follower of a pattern. Its subscriptions stay in the stores.
func (c *Client) DeleteFollower(
	ctx context.Context, name string, r api.FollowerDeleteRequest,
) (*api.FollowerResponse, error) {
	return callNew[api.FollowerResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "follower_delete", name), body: r, try: adminTry})
}

// Fetch gets events of the subscriptions of this name in all stores of a pattern. [Subscriptions] does this
// in a loop.
func (c *Client) Fetch(ctx context.Context, subscription string, r api.FetchRequest) (*api.FetchResponse, error) {
	return callNew[api.FetchResponse](ctx, c, request{
		subject: c.subjects.Write(api.ClusterStore, "fetch", subscription), body: r, inbox: true,
		wait: time.Duration(r.WaitMS) * time.Millisecond, try: adminTry,
	})
}

// Ack reports that events of a Fetch were processed. Check the reply's Failed too.
func (c *Client) Ack(ctx context.Context, subscription string, receipts ...string) (*api.AckResponse, error) {
	return callNew[api.AckResponse](ctx, c, request{
		subject: c.subjects.Write(api.ClusterStore, "ack", subscription), body: api.AckRequest{Receipts: receipts},
	})
}

// Nack reports that events of a Fetch were not processed. Check the reply's Failed too.
func (c *Client) Nack(ctx context.Context, subscription string, r api.NackRequest) (*api.AckResponse, error) {
	return callNew[api.AckResponse](ctx, c,
		request{subject: c.subjects.Write(api.ClusterStore, "nack", subscription), body: r})
}

// callNew is call for a verb that the last release lacks. It does not retry api.ErrFeature.
func callNew[T any, P interface {
	*T
	Failure() *api.Error
}](ctx context.Context, c *Client, r request) (*T, error) {
	r.final = api.ErrFeature
	res, err := call[T, P](ctx, c, r)
	if errors.Is(err, api.ErrUnknownVerb) { // Compat 0.4.0
		err = api.ErrFeature.With("a node still runs 0.4.0; upgrade every node first; " +
			"quorate cluster info shows their versions")
	}
	return res, err
}

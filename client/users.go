package client

import (
	"context"

	"github.com/quorate/quorate/api"
)

// PutUser creates a user or changes it. It returns once the nodes that are up have the change.
func (c *Client) PutUser(ctx context.Context, name string, r api.UserPutRequest) (*api.UserResponse, error) {
	return call[api.UserResponse](ctx, c, request{
		subject: c.subjects.Write(api.ConfigStore, "user_put", name), body: r, try: adminTry, final: api.ErrFeature,
	})
}

// DeleteUser removes a user. It returns once the nodes that are up have closed its connections.
func (c *Client) DeleteUser(ctx context.Context, name string, r api.UserDeleteRequest) (*api.UserResponse, error) {
	return call[api.UserResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "user_delete", name), body: r, try: adminTry})
}

// SetAuth sets whether clients must authenticate as a user.
func (c *Client) SetAuth(ctx context.Context, r api.AuthRequest) (*api.AuthResponse, error) {
	return call[api.AuthResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "auth", ""), body: r, try: adminTry})
}

// Users lists all users, in as many requests as that takes, and reports whether authentication is required.
func (c *Client) Users(ctx context.Context) (*api.UsersResponse, error) {
	all := []api.UserRecord{}
	for r := (api.UsersRequest{}); ; {
		res, err := c.UsersPage(ctx, r)
		if err != nil {
			return nil, err
		}
		all = append(all, res.Users...)
		if res.Next == "" {
			res.Users = all
			return res, nil
		}
		r.After = res.Next
	}
}

// UsersPage lists a page of the users, or the one that the request names.
func (c *Client) UsersPage(ctx context.Context, r api.UsersRequest) (*api.UsersResponse, error) {
	return call[api.UsersResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "users", ""), body: r})
}

// Whoami returns the user of the connection, and that user's grants.
func (c *Client) Whoami(ctx context.Context) (*api.WhoamiResponse, error) {
	return call[api.WhoamiResponse](ctx, c,
		request{subject: c.subjects.Read(api.ConfigStore, "whoami", ""), body: api.ReadOptions{}})
}

// mayNot reports whether the user is known to lack the role for the request.
func (c *Client) mayNot(ctx context.Context, s api.Subject) bool {
	who, err := c.Whoami(ctx)
	return err == nil && who.User != "" && !api.May(who.Grants, s)
}

// Ticket returns the address of the console, and a secret that signs the user in there once.
func (c *Client) Ticket(ctx context.Context) (*api.TicketResponse, error) {
	return call[api.TicketResponse](ctx, c,
		request{subject: c.subjects.Read(api.ConfigStore, "ticket", ""), body: struct{}{}})
}

// identity is like Whoami, but has at least the cluster's id if a node does not give that. Every user that may back up
// a store may call whoami, but not necessarily ClusterInfo.
func (c *Client) identity(ctx context.Context) (api.WhoamiResponse, error) {
	if who, err := c.Whoami(ctx); err == nil && who.Cluster != "" {
		return *who, nil
	}
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		return api.WhoamiResponse{}, err
	}
	return api.WhoamiResponse{Cluster: info.Cluster}, nil
}

func (c *Client) clusterID(ctx context.Context) (string, error) {
	who, err := c.identity(ctx)
	return who.Cluster, err
}

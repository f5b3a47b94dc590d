package client

import (
	"context"

	"github.com/quorate/quorate/api"
)

// PutUser creates a user or changes it. It returns once the nodes that are up know it.
func (c *Client) PutUser(ctx context.Context, name string, r api.UserPutRequest) (*api.UserResponse, error) {
	return call[api.UserResponse](ctx, c, request{subject: c.subjects.Write(api.ConfigStore, "user_put", name), body: r, try: adminTry})
}

// DeleteUser removes a user. It returns once the nodes that are up have closed its connections.
func (c *Client) DeleteUser(ctx context.Context, name string, r api.UserDeleteRequest) (*api.UserResponse, error) {
	return call[api.UserResponse](ctx, c, request{subject: c.subjects.Write(api.ConfigStore, "user_delete", name), body: r, try: adminTry})
}

// SetAuth says whether clients need a user.
func (c *Client) SetAuth(ctx context.Context, r api.AuthRequest) (*api.AuthResponse, error) {
	return call[api.AuthResponse](ctx, c, request{subject: c.subjects.Write(api.ConfigStore, "auth", ""), body: r, try: adminTry})
}

// Users lists the users, and says whether clients need one.
func (c *Client) Users(ctx context.Context) (*api.UsersResponse, error) {
	return call[api.UsersResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "users", ""), body: api.ReadOptions{}})
}

// Whoami says which user the connection is, and what it may do.
func (c *Client) Whoami(ctx context.Context) (*api.WhoamiResponse, error) {
	return call[api.WhoamiResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "whoami", ""), body: api.ReadOptions{}})
}

// Ticket says where the console is, and returns a secret that signs the user in there once.
func (c *Client) Ticket(ctx context.Context) (*api.TicketResponse, error) {
	return call[api.TicketResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "ticket", ""), body: struct{}{}})
}

// clusterID returns which cluster this is. Whoever may back up a store may ask whoami, and not always
// for more.
func (c *Client) clusterID(ctx context.Context) (string, error) {
	if who, err := c.Whoami(ctx); err == nil && who.Cluster != "" {
		return who.Cluster, nil
	}
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		return "", err
	}
	return info.Cluster, nil
}

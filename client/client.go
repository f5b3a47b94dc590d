package client

import (
	"context"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// Client sends requests to a cluster over a NATS connection, which the caller still owns. It is safe for
// concurrent use.
type Client struct {
	nc       *nats.Conn
	subjects api.Subjects
	try      time.Duration
	losses   losses
	replies  replies
	tracer   Tracer // may be nil

	gatherers sync.Map // by store and basis: *gatherer
}

// Option changes how a Client works.
type Option func(*Client)

// WithPrefix sets the prefix of the cluster's subjects. Default: es.
func WithPrefix(prefix string) Option { return func(c *Client) { c.subjects.Prefix = prefix } }

// WithTryTimeout sets the timeout of one try of a request; the context bounds all tries together. Default: 5
// s. A request that is safe to repeat is sent again if there is no reply after 1.5 s. A try that changes
// stores, users or nodes has 12 s, and among those requests only ChangeStores is sent again early.
func WithTryTimeout(d time.Duration) Option { return func(c *Client) { c.try = d } }

// New returns a client on the connection. There is nothing to close: its resources are released when the
// connection is closed. One client for a connection is enough.
//
// Connect with nats.MaxReconnects(-1) and the addresses of several nodes, so that the client finds
// another node when its own dies.
func New(nc *nats.Conn, opts ...Option) *Client {
	c := &Client{nc: nc, try: 5 * time.Second, losses: losses{waiting: map[uint64]context.CancelCauseFunc{}}}
	c.replies.client = c
	for _, o := range opts {
		o(c)
	}
	go c.losses.run(nc) // ends when the connection is closed
	return c
}

// Store returns a handle on the store. It sends no request. If the store does not exist, the first request on
// the handle reports that.
func (c *Client) Store(name string) *Store { return &Store{client: c, name: name} }

// Subjects returns the builder and parser of the cluster's subjects.
func (c *Client) Subjects() api.Subjects { return c.subjects }

// Conn returns the NATS connection.
func (c *Client) Conn() *nats.Conn { return c.nc }

// adminTry is the timeout of one try of a slow, administrative request. Without a request id, no second try
// may be sent sooner: it would repeat a change that is only slow, or be refused because of that change.
const adminTry = 12 * time.Second

// CreateStore creates the store, or changes its options if it exists. With an ExpectedVersion of NoStream, it
// fails if the store exists. It returns once a leader serves the store.
func (c *Client) CreateStore(ctx context.Context, name string, r api.ConfigPutRequest) (*api.ConfigPutResponse, error) {
	return call[api.ConfigPutResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "put", name), body: r, try: adminTry})
}

// DeleteStore drops the store. Its files are moved aside on every node.
func (c *Client) DeleteStore(
	ctx context.Context, name string, r api.ConfigDeleteRequest,
) (*api.ConfigPutResponse, error) {
	return call[api.ConfigPutResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "delete", name), body: r, try: adminTry})
}

// StoreRecord returns the store's record in the configuration.
func (c *Client) StoreRecord(ctx context.Context, name string) (*api.StoreRecord, error) {
	res, err := call[api.ConfigGetResponse](ctx, c,
		request{subject: c.subjects.Read(api.ConfigStore, "get", name), body: api.ReadOptions{}})
	if err != nil {
		return nil, err
	}
	return res.StoreRecord, nil
}

// storesPage is how many records are asked for at once: about a megabyte.
const storesPage = 4000

// Stores lists the records of all stores in name order.
func (c *Client) Stores(ctx context.Context) ([]api.StoreRecord, error) {
	all := []api.StoreRecord{}
	for r := (api.ConfigListRequest{Limit: storesPage}); ; {
		res, err := c.StoresPage(ctx, r)
		if err != nil {
			return nil, err
		}
		all = append(all, res.Stores...)
		if res.Next == "" {
			return all, nil
		}
		r.After = res.Next
	}
}

// ClusterInfo describes the cluster and its nodes.
func (c *Client) ClusterInfo(ctx context.Context) (*api.ClusterInfoResponse, error) {
	return call[api.ClusterInfoResponse](ctx, c,
		request{subject: c.subjects.Read(api.ClusterStore, "info", ""), body: struct{}{}})
}

// Leaders returns the leader of each store.
func (c *Client) Leaders(ctx context.Context) (*api.LeadersResponse, error) {
	return c.LeadersSince(ctx, api.LeadersRequest{})
}

// ChangeMember changes a node's membership in the cluster. verb is add, replace, remove, drain or undrain.
// The change continues after the call returns, and ClusterInfo reports its progress.
func (c *Client) ChangeMember(
	ctx context.Context, verb, node string, r api.MemberRequest,
) (*api.MemberResponse, error) {
	return call[api.MemberResponse](ctx, c,
		request{subject: c.subjects.Write(api.ClusterStore, verb, node), body: r, try: adminTry})
}

// SetCluster changes cluster-wide settings.
func (c *Client) SetCluster(ctx context.Context, r api.ClusterSetRequest) (*api.MemberResponse, error) {
	return call[api.MemberResponse](ctx, c,
		request{subject: c.subjects.Write(api.ClusterStore, "set", ""), body: r, try: adminTry})
}

// Health returns the problems that the answering node knows of.
func (c *Client) Health(ctx context.Context) (*api.HealthResponse, error) {
	return call[api.HealthResponse](ctx, c,
		request{subject: c.subjects.Read(api.ClusterStore, "health", ""), body: struct{}{}})
}

// Alerts returns the alerts that are currently raised.
func (c *Client) Alerts(ctx context.Context) (*api.AlertsResponse, error) {
	return call[api.AlertsResponse](ctx, c,
		request{subject: c.subjects.Read(api.ClusterStore, "alerts", ""), body: struct{}{}})
}

// Activity returns the stores that are currently busy, and the activity of the last hour.
func (c *Client) Activity(ctx context.Context, r api.ActivityRequest) (*api.ActivityResponse, error) {
	return call[api.ActivityResponse](ctx, c,
		request{subject: c.subjects.Read(api.ClusterStore, "activity", ""), body: r})
}

// Balance spreads leaderships over the nodes now, or reports which would move.
func (c *Client) Balance(ctx context.Context, r api.BalanceRequest) (*api.BalanceResponse, error) {
	return call[api.BalanceResponse](ctx, c,
		request{subject: c.subjects.Write(api.ClusterStore, "balance", ""), body: r, try: adminTry})
}

// LeadersSince returns the changes of leadership since a revision, and waits for a change if asked to. With
// an empty request it is equivalent to Leaders.
func (c *Client) LeadersSince(ctx context.Context, r api.LeadersRequest) (*api.LeadersResponse, error) {
	subject := c.subjects.Read(api.ClusterStore, "leaders", "")
	res, err := call[api.LeadersResponse](ctx, c,
		request{subject: subject, body: r, wait: time.Duration(r.WaitMS) * time.Millisecond})
	if err != nil || r.Limit > 0 {
		return res, err
	}
	for res.Next != "" { // changes made meanwhile have later revisions than the first page
		more, err := call[api.LeadersResponse](ctx, c,
			request{subject: subject, body: api.LeadersRequest{AfterStore: res.Next, Awake: r.Awake}})
		if err != nil {
			return nil, err
		}
		res.Stores, res.Next = append(res.Stores, more.Stores...), more.Next
	}
	return res, nil
}

// Transfer moves the store's leadership to the node to, or to the best follower if to is empty, and returns
// the resulting leader.
func (c *Client) Transfer(ctx context.Context, store, to string) (*api.TransferResponse, error) {
	return call[api.TransferResponse](ctx, c, request{
		subject: c.subjects.Write(api.ClusterStore, "transfer", store),
		body:    api.TransferRequest{To: to},
		try:     adminTry,
	})
}

// Verify verifies every replica of the store, and repairs those that are damaged. It returns within seconds:
// repeat it with the reply's Run until the reply is Done.
func (c *Client) Verify(ctx context.Context, store string, r api.VerifyRequest) (*api.VerifyResponse, error) {
	return call[api.VerifyResponse](ctx, c,
		request{subject: c.subjects.Write(api.ClusterStore, "verify", store), body: r, try: adminTry})
}

package client

import (
	"context"
	"time"

	"github.com/quorate/quorate/api"
)

// EraseStore deletes the store if it exists, and has every node take it and all earlier stores of
// the name out of its files. It returns when the erasure is recorded; StoreErased reports on the
// files. With Incarnation or Deleted the request cannot reach a store that is created later, and is
// repeated if an answer is lost.
func (c *Client) EraseStore(ctx context.Context, name string, r api.StoreEraseRequest) (*api.StoreEraseResponse, error) {
	return call[api.StoreEraseResponse](ctx, c, request{subject: c.subjects.Write(api.ConfigStore, "erase", name), body: r, try: adminTry, final: api.ErrFeature})
}

// StoreErased returns the newest erasure of the name, and how far each node is with it. The error
// matches api.ErrConfigNotFound if no store of the name was erased.
func (c *Client) StoreErased(ctx context.Context, name string, r api.StoreErasedRequest) (*api.StoreErasedResponse, error) {
	return call[api.StoreErasedResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "erased", name), body: r, try: adminTry})
}

// StoreErasures returns a page of the erasures of stores, in their order. Continue with Next as After.
func (c *Client) StoreErasures(ctx context.Context, r api.StoreErasuresRequest) (*api.StoreErasuresResponse, error) {
	return call[api.StoreErasuresResponse](ctx, c, request{
		subject: c.subjects.Read(api.ConfigStore, "erasures", ""), body: r, wait: time.Duration(r.WaitMS) * time.Millisecond,
	})
}

// AckStoreErased notes that a follower has followed the store's erasures up to an incarnation.
// StoreErasures leaves them out when it is given the follower, and StoreErased lists the follower.
func (c *Client) AckStoreErased(ctx context.Context, store string, r api.StoreErasedAckRequest) (*api.StoreErasedAckResponse, error) {
	return call[api.StoreErasedAckResponse](ctx, c, request{subject: c.subjects.Write(api.ConfigStore, "erased_ack", store), body: r})
}

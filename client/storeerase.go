package client

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// EraseStore deletes the store if it exists, and makes every node remove it and all earlier stores of the
// name from its files. It returns when the erasure is recorded; StoreErased reports on the files. With
// Incarnation or Deleted the request cannot reach a store that is created later, and is repeated if an answer
// is lost.
func (c *Client) EraseStore(
	ctx context.Context, name string, r api.StoreEraseRequest,
) (*api.StoreEraseResponse, error) {
	return call[api.StoreEraseResponse](ctx, c, request{
		subject: c.subjects.Write(api.ConfigStore, "erase", name), body: r, try: adminTry, final: api.ErrFeature,
	})
}

// StoreErased returns the newest erasure of the name, and each node's progress with it. The error matches
// api.ErrConfigNotFound if no store of the name was erased.
func (c *Client) StoreErased(
	ctx context.Context, name string, r api.StoreErasedRequest,
) (*api.StoreErasedResponse, error) {
	return call[api.StoreErasedResponse](ctx, c,
		request{subject: c.subjects.Read(api.ConfigStore, "erased", name), body: r, try: adminTry})
}

// StoreErasures returns a page of the erasures of stores, in their order. Continue with Next as After.
func (c *Client) StoreErasures(ctx context.Context, r api.StoreErasuresRequest) (*api.StoreErasuresResponse, error) {
	return call[api.StoreErasuresResponse](ctx, c, request{
		subject: c.subjects.Read(api.ConfigStore, "erasures", ""), body: r,
		wait: time.Duration(r.WaitMS) * time.Millisecond,
	})
}

// erasuresAgain is how long FollowStoreErasures waits before it lists from the beginning.
const erasuresAgain = 20 * time.Second

// FollowStoreErasures yields the erasures of the pattern's stores that the follower has not
// acknowledged, until ctx is done. It waits out errors.
//
// After a while without new erasures, it yields the unacknowledged ones again. So it also finds the erasures
// of stores for which the user has been granted a role meanwhile.
func (c *Client) FollowStoreErasures(ctx context.Context, pattern, follower string) iter.Seq[api.StoreErasure] {
	return func(yield func(api.StoreErasure) bool) {
		r := api.StoreErasuresRequest{
			Stores: pattern, Follower: follower, Limit: api.MaxErasures, WaitMS: int(erasuresAgain.Milliseconds()),
		}
		for ctx.Err() == nil {
			page, err := c.StoreErasures(ctx, r)
			if err != nil {
				r.After = 0
				watch.Pause(ctx, longestAbsence)
				continue
			}
			r.After = page.Next
			if page.End && len(page.Erasures) == 0 {
				r.After = 0
			}
			for _, e := range page.Erasures {
				if !yield(e) {
					return
				}
			}
		}
	}
}

// AckStoreErased records that a follower has processed the store's erasures up to an incarnation.
// StoreErasures omits those erasures when its request names the follower, and StoreErased lists the follower.
func (c *Client) AckStoreErased(
	ctx context.Context, store string, r api.StoreErasedAckRequest,
) (*api.StoreErasedAckResponse, error) {
	return call[api.StoreErasedAckResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "erased_ack", store), body: r})
}

// ackDropped acknowledges the erasure of a store. A refusal that no retry can fix does not stop a view, and is
// returned apart.
func (c *Client) ackDropped(ctx context.Context, follower string, e api.StoreErasure) (refused, err error) {
	_, err = c.AckStoreErased(ctx, e.Store, api.StoreErasedAckRequest{Follower: follower, Incarnation: e.Incarnation})
	if again, _ := retryable(err); !again && isAnswer(err) {
		return err, nil
	}
	return nil, err
}

// SettleErased calls remove if a store of this name was erased, and then acknowledges that under the follower's
// name, unless that is empty. The store need not exist. It calls remove also after an acknowledgement, since the
// follower's data may have been restored from a backup.
func (s *Store) SettleErased(ctx context.Context, follower string, remove func(api.StoreErasure) error) error {
	proof, err := s.client.StoreErased(ctx, s.name, api.StoreErasedRequest{ListOnly: true})
	if errors.Is(err, api.ErrConfigNotFound) {
		return nil
	}
	if err == nil {
		err = remove(proof.Erasure)
	}
	if err == nil && follower != "" && !slices.ContainsFunc(proof.Awaited, func(f api.ErasureFollower) bool {
		return f.Name == follower && f.Pattern != "" // that of a pattern must acknowledge it itself
	}) {
		_, err = s.client.ackDropped(ctx, follower, proof.Erasure)
	}
	return err
}

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/cli/erasure"
)

type subscriptionDeleteCmd struct {
	clientFlags
	Store string `arg:"" pattern:"" help:"A store, or a pattern in quotes, such as 'tenant-*'."`
	Name  string `arg:"" help:"1 to 64 of A-Z a-z 0-9 _ -"`
}

func (c *subscriptionDeleteCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		if api.IsPattern(c.Store) {
			return c.inAll(e, cl)
		}
		res, err := cl.Store(c.Store).Subscription(c.Name).Delete(ctx)
		if errors.Is(err, api.ErrStoreNotFound) || err == nil && !res.Deleted {
			if incarnation := erasure.Awaiting(ctx, cl, c.Store, c.Name); incarnation > 0 {
				res, err = c.inErased(ctx, cl, incarnation)
			}
		}
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			did := "is deleted"
			if !res.Deleted {
				did = "was not there"
			}
			fmt.Fprintf(w, "subscription %s %s\n", c.Name, did)
		})
	})
}

// inErased acknowledges the erasure of a store, which awaits the subscription.
func (c *subscriptionDeleteCmd) inErased(
	ctx context.Context, cl *client.Client, incarnation uint64,
) (*api.SubscriptionDeleteResponse, error) {
	_, err := cl.AckStoreErased(ctx, c.Store, api.StoreErasedAckRequest{Follower: c.Name, Incarnation: incarnation})
	return &api.SubscriptionDeleteResponse{
		Type: api.TypeSubscriptionDelete, Store: c.Store, Subscription: c.Name, Deleted: true,
	}, err
}

// inAll deletes the subscription in all stores of a pattern, waking only the stores that have it. A failure
// in one store does not stop the others.
func (c *subscriptionDeleteCmd) inAll(e *env, cl *client.Client) error {
	stores, err := storesWith(e.ctx, cl, c.Store, c.Name, c.Timeout, nil)
	if err != nil {
		return err
	}
	followers, unlisted := c.followers(e, cl) // first, since a store without the subscription owes each of its erasures
	deleted, err := deleteSubscriptions(e, cl, c.Name, c.Timeout, stores)
	if err != nil {
		return err
	}
	if err := notRetired(cmp.Or(unlisted, c.retire(e, cl, followers)), c.Name); err != nil {
		return err
	}
	return c.print(e, map[string][]string{"deleted_in": deleted}, func(w *tabwriter.Writer) {
		fmt.Fprintf(w, "subscription %s is deleted in %s\n", c.Name, english.Count(len(deleted), "store"))
	})
}

// followers returns the followers of this name and pattern.
func (c *subscriptionDeleteCmd) followers(e *env, cl *client.Client) ([]api.FollowerProgress, error) {
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	all, err := cl.Followers(ctx)
	return slices.DeleteFunc(all, func(f api.FollowerProgress) bool {
		return f.Name != c.Name || f.Stores != c.Store
	}), err
}

// retire makes the cluster forget the followers or, if they owe an erasure, only where they were.
func (c *subscriptionDeleteCmd) retire(e *env, cl *client.Client, followers []api.FollowerProgress) error {
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	owing := 0
	for _, f := range followers {
		owing += f.Owed + f.Unknown
	}
	if owing > 0 {
		fmt.Fprintf(e.stderr, "quorate: note: the follower %s stays, since it owes erasures in %s; if it is out of "+
			"use, retire it with quorate follower delete %[1]s\n", c.Name, english.Count(owing, "store"))
	}
	for _, f := range followers {
		r := api.FollowerDeleteRequest{ID: f.ID, Restart: owing > 0}
		if _, err := cl.DeleteFollower(ctx, c.Name, r); err != nil {
			return err
		}
		if owing == 0 && (f.Erasures || f.Dropped) {
			fmt.Fprintf(e.stderr, "quorate: note: the follower %s is retired; "+
				"it is not told of what is erased before it runs again\n", c.Name)
		}
	}
	return nil
}

// storesWith returns the stores of the pattern that have, or may have, a subscription or a view of the name. Only
// those count that selects accepts, unless it is nil.
func storesWith(
	ctx context.Context, cl *client.Client, pattern, name string, timeout time.Duration,
	selects func(*api.Backlog) bool,
) (stores []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for r := (api.HeadsRequest{Stores: pattern, Subscription: name, Limit: api.MaxHeads}); ; {
		page, err := cl.Heads(ctx, r)
		if err != nil {
			return nil, err
		}
		for _, h := range page.Heads {
			if !h.Dropped && (h.Backlog == nil && h.Unsure || h.Backlog != nil &&
				(selects == nil || selects(h.Backlog))) {
				stores = append(stores, h.Store)
			}
		}
		r.After = page.Next
		if page.End {
			slices.Sort(stores)
			return slices.Compact(stores), nil
		}
	}
}

// deleteSubscriptions deletes the subscription in each of the stores, and returns those in which that has worked.
func deleteSubscriptions(
	e *env, cl *client.Client, name string, timeout time.Duration, stores []string,
) (deleted []string, err error) {
	deleted = []string{}
	for _, store := range stores {
		ctx, cancel := context.WithTimeout(e.ctx, timeout)
		_, failed := cl.Store(store).Subscription(name).Delete(ctx)
		cancel()
		switch {
		case failed == nil:
			deleted = append(deleted, store)
		case e.ctx.Err() != nil:
			return nil, failed
		case err == nil:
			err = failed
		}
	}
	if err != nil {
		return nil, remarkf(err, "it is deleted in %d of %s; run the command again for the others",
			len(deleted), english.Count(len(stores), "store"))
	}
	return deleted, nil
}

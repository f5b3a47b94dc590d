package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// unheard lists the subscriptions that push to subjects that no user may subscribe to. No client receives
// their events once users are required.
func unheard(ctx context.Context, cl *client.Client) ([]string, error) {
	if until, ok := ctx.Deadline(); ok { // with very many stores, time must be left for the change itself
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, time.Until(until)*2/3)
		defer cancel()
	}
	stores, err := cl.Stores(ctx)
	if err != nil {
		return nil, err
	}
	found, failed := make([][]string, len(stores)), make([]error, len(stores))
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(asksAtOnce, len(stores)) {
		wg.Go(func() {
			for i := next.Add(1) - 1; int(i) < len(stores); i = next.Add(1) - 1 {
				if failed[i] = ctx.Err(); failed[i] == nil {
					found[i], failed[i] = unheardOf(ctx, cl, stores[i].Store)
				}
			}
		})
	}
	wg.Wait()
	if i := slices.IndexFunc(failed, func(err error) bool { return err != nil }); i >= 0 {
		err = fmt.Errorf("store %s: %w", stores[i].Store, failed[i]) // the first error is enough
	}
	return slices.Concat(found...), err
}

// asksAtOnce is how many stores are asked at the same time.
const asksAtOnce = 32

func unheardOf(ctx context.Context, cl *client.Client, store string) (found []string, err error) {
	subs, err := cl.Store(store).Subscriptions(ctx)
	if errors.Is(err, api.ErrStoreNotFound) { // deleted meanwhile
		return nil, nil
	}
	heard := cl.Subjects().Push(store, "")
	for _, s := range subs {
		if s.Config.DeliverSubject != "" && !strings.HasPrefix(s.Config.DeliverSubject, heard) {
			found = append(found, fmt.Sprintf("subscription %s of store %s pushes to %s, where "+
				"no user can receive it; run quorate subscription update %[2]s %[1]s --deliver-subject %[4]s%[1]s",
				s.Name, store, s.Config.DeliverSubject, heard))
		}
	}
	return found, err
}

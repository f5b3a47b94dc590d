package node_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestRecreatedStores drops and recreates many stores at the same time, each through a different node from
// the one that takes its writes, as test suites with one tenant per test do. Every node carries out the drops
// one after the other, so dropped stores stay open for a while. A request after the reply to a create must
// reach the new store, and a request after the reply to a drop must be refused.
func TestRecreatedStores(t *testing.T) {
	c := start(t, 3)
	var wg sync.WaitGroup
	for w := range 24 {
		cl, other := c.client(w%3), c.client((w+1)%3)
		name := fmt.Sprintf("tenant-%d", w)
		wg.Go(func() { // ends after its rounds
			for round := range 8 {
				ctx, cancel := context.WithTimeout(context.Background(), 2*testcluster.Patience)
				defer cancel()
				put, err := cl.CreateStore(ctx, name, api.ConfigPutRequest{})
				if err != nil || put.Incarnation != uint64(round+1) {
					t.Errorf("create %s: %v %+v", name, err, put)
					return
				}
				res, err := other.Store(name).Append(ctx, "s", []api.NewEvent{{Type: "T"}}, client.Any)
				if err != nil || res.Position != 1 {
					t.Errorf("behind the create of incarnation %d of %s an append is answered %+v, %v",
						put.Incarnation, name, res, err)
					return
				}
				info, err := other.Store(name).Info(ctx)
				if err != nil || info.Incarnation != put.Incarnation || info.Events != 1 {
					t.Errorf("behind the create of incarnation %d of %s a read is answered %+v, %v",
						put.Incarnation, name, info, err)
					return
				}
				_, err = cl.DeleteStore(ctx, name, api.ConfigDeleteRequest{})
				// A closing store waits a second for entries in flight, and a slow machine has many such stores.
				for errors.Is(err, api.ErrOutcomeUnknown) || errors.Is(err, api.ErrTimeout) {
					_, err = cl.DeleteStore(ctx, name, api.ConfigDeleteRequest{})
				}
				if errors.Is(err, api.ErrConfigNotFound) { // deleted by the first try, whose reply was lost
					continue
				}
				if err != nil {
					t.Errorf("delete %s: %v", name, err)
					return
				}
				if res, err := other.Store(name).Append(ctx, "s",
					[]api.NewEvent{{Type: "T"}}, client.Any); !errors.Is(err, api.ErrStoreNotFound) {
					t.Errorf("behind the drop of incarnation %d of %s an append is answered %+v, %v",
						put.Incarnation, name, res, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

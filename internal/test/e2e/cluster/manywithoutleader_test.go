package cluster

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestManyStoresLoseTheirLeader: a node that leads a hundred stores dies. Every write is answered, and
// afterwards writes go straight to the leaders again.
func TestManyStoresLoseTheirLeader(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		const stores = 300
		for first := 0; first < stores; first += 100 {
			var changes []api.StoreChange
			for i := range 100 {
				changes = append(changes, api.StoreChange{Store: fmt.Sprint("s", first+i), Put: &api.StorePut{}})
			}
			if _, err := cl.ChangeStores(t.Context(), changes...); err != nil {
				t.Fatal(err)
			}
		}
		leaders, err := cl.Leaders(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		most := api.NodeLeads{}
		for _, n := range leaders.Nodes {
			if n.Node != "n1" && n.Leads > most.Leads {
				most = n
			}
		}
		nc := c.Node("n1").Connect()
		var taken atomic.Int64 // writes that were diverted to the node itself
		if _, err := nc.Subscribe("_QUORATE_WRITE.n1.es.>", func(*nats.Msg) { taken.Add(1) }); err != nil {
			t.Fatal(err)
		}
		mine := client.New(nc)
		c.Node(most.Node).Kill()
		var writers sync.WaitGroup
		for i := range stores {
			writers.Go(func() {
				if _, err := mine.Store(fmt.Sprint("s", i)).Append(t.Context(), "a", []api.NewEvent{{Type: "T"}},
					client.Any); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
		testcluster.Eventually(t, "writes go to the leaders", func() error {
			before := taken.Load()
			for i := range 20 {
				if m, err := nc.Request(fmt.Sprint("es.s", i, ".write.append.a"), []byte(`{"events":[{"type":"T"}]}`),
					10*time.Second); err != nil {
					t.Fatal(err)
				} else if m.Header.Get(api.HeaderError) != "" {
					t.Errorf("%s", m.Data)
				}
			}
			if n := taken.Load() - before; n > 0 {
				return errors.New("they come to the node itself")
			}
			return nil
		})

		// The writes above may all have missed the moments in which the node diverted writes to itself. A
		// node that is cut off diverts every write, which shows that the counter taken works.
		before := taken.Load()
		for _, n := range c.Nodes[1:] {
			n.Kill()
		}
		testcluster.Eventually(t, "a node that is cut off takes its clients' writes", func() error {
			if taken.Load() > before {
				return nil
			}
			err := nc.PublishRequest("es.s0.write.append.a", nats.NewInbox(), []byte(`{"events":[{"type":"T"}]}`))
			return errors.Join(errors.New("it has taken none"), err)
		})
	})
}

package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/sim"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestSeeds: a seed determines the network's latency and four faults, of which some overlap. Clients use a
// store in bursts, so it falls asleep and wakes in between. Their history is checked in the same way as in
// the tests with real processes.
func TestSeeds(t *testing.T) {
	t.Parallel()
	count := uint64(20)
	if e2e.Soaking {
		count = 2000
	}
	for s := seed(); s < seed()+count; s++ {
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			e2e.Virtual(t, e2e.Never, func(t *testing.T) { randomFaults(t, s) })
		})
	}
}

func randomFaults(t *testing.T, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	upTo := func(most time.Duration) time.Duration { return time.Duration(random.Int64N(int64(most))) }
	latency, jitter := 100*time.Microsecond+upTo(2*time.Millisecond), upTo(5*time.Millisecond)
	sim.Net().SetLatency(latency, jitter, seed)
	t.Logf("a hop takes %v, and up to %v more", latency, jitter)

	nw := testcluster.NewNetwork(t, 3)
	c := testcluster.NewAt(t, nw.Places(), "--sleep-after", e2e.SleepAfter.String())
	c.StartAll()
	s := newSleepers(t, c)
	s.Must(s.Cl.CreateStore(e2e.Patiently(t), "orders", api.ConfigPutRequest{}))
	clients := testcluster.NewClients(c, "orders", 3, seed)
	faults := slices.Sorted(maps.Keys(nodeFaults))
	begin := func(node int) (end func()) {
		fault := faults[random.IntN(len(faults))]
		t.Logf("%s %s %s", time.Now().Format("15:04:05.000"), fault, c.Nodes[node].Name)
		return nodeFaults[fault](nw.Hosts[node], c.Nodes[node])
	}
	for range 4 {
		time.Sleep(upTo(3 * e2e.SleepAfter))
		clients.Start()
		time.Sleep(upTo(200 * time.Millisecond))
		victim := random.IntN(len(c.Nodes))
		ends := []func(){begin(victim)}
		time.Sleep(upTo(2 * time.Second))
		if random.IntN(3) == 0 {
			ends = append(ends, begin((victim+1)%len(c.Nodes)))
			time.Sleep(upTo(2 * time.Second))
		}
		for _, end := range ends {
			end()
		}
		clients.WritableSoon()
		clients.WaitAcks(10)
		clients.Stop()
		c.WaitReady()
	}
	clients.Check()
}

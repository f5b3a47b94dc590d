package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestSleepChaos: kills, pauses, partitions and, with real processes, power cuts while stores fall
// asleep and wake. No acknowledged write is lost, none is there twice, and no linearizable read is
// stale.
func TestSleepChaos(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		seed := seed()
		t.Logf("QUORATE_SEED=%d", seed)
		nw := testcluster.NewNetwork(t, 3)
		places := nw.Places()
		var disks []*testcluster.Disk
		if !testcluster.Virtual() {
			disks = testcluster.Disks(t, 3)
		}
		for i, disk := range disks {
			places[i].Data = filepath.Join(disk.Dir, "data")
		}
		c := testcluster.NewAt(t, places, "--sleep-after", "50ms")
		c.StartAll()
		s := newSleepers(t, c)
		stores := append(s.CreateMany("three", 10, api.StoreOptions{}),
			s.CreateMany("one", 2, api.StoreOptions{Replicas: 1})...)

		ctx, stop := context.WithCancel(t.Context())
		load := &sleepyLoad{t: t, conns: connections(c.Nodes)}
		defer load.Wait()
		defer stop()
		var of []bursters
		for i, store := range stores {
			all := s.bursters(store, load.conns)
			of = append(of, all)
			load.Go(func() { load.use(ctx, all, rand.New(rand.NewPCG(seed, uint64(i+1)))) }) // exits when ctx is done
		}

		random := rand.New(rand.NewPCG(seed, 0))
		lasts := func() { time.Sleep(time.Duration(100+random.IntN(2400)) * time.Millisecond) }
		type fault struct {
			name string
			do   func(i int)
		}
		faults := []fault{
			{"kill", func(i int) { c.Nodes[i].Kill(); lasts(); c.Nodes[i].Start() }},
			{"pause", func(i int) { c.Nodes[i].Signal(syscall.SIGSTOP); lasts(); c.Nodes[i].Signal(syscall.SIGCONT) }},
			{"isolate", func(i int) { nw.Hosts[i].Isolate(); lasts(); lasts(); nw.Heal() }},
			{"deafen", func(i int) { nw.Hosts[i].Deafen(nw.Hosts[(i+1)%3]); lasts(); nw.Heal() }},
			{"kill all, with", func(int) { c.KillAll(); c.StartAll() }},
		}
		if disks != nil {
			faults = append(faults,
				fault{"power cut", func(i int) { powerCut(t, disks[i:i+1], c.Nodes[i:i+1]) }},
				fault{"power cut of all, with", func(int) { powerCut(t, disks, c.Nodes) }})
		}
		for step, began := 0, time.Now(); !t.Failed() &&
			(step < len(faults) || time.Since(began) < 40*time.Second); step++ {
			if step%len(faults) == 0 {
				random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
			}
			fault, i := faults[step%len(faults)], random.IntN(len(c.Nodes))
			s.awaitWakes(c.Nodes[i], s.Metric(c.Nodes[i], "wakes_total")+len(stores))
			t.Logf("%s %s %s", time.Now().Format("15:04:05.000"), fault.name, c.Nodes[i].Name)
			fault.do(i)
			c.WaitReady()
		}
		stop()
		load.Wait()

		s.Write(stores...)
		s.Asleep(stores...)
		written := 0
		for i, all := range of {
			for _, n := range c.Nodes {
				all.judge(t, s.events(n, stores[i]), true)
			}
			_, acked := all.state()
			written += int(acked)
		}
		t.Logf("%d events, %d reads", written, load.reads.Load())
		if written < 500 || load.reads.Load() < 200 {
			t.Error("they are too few to show anything")
		}
	})
}

// sleepyLoad uses stores now and then, and waits for no answer.
type sleepyLoad struct {
	sync.WaitGroup
	t     *testing.T
	conns []*nats.Conn
	reads atomic.Int64 // reads that were answered
}

func (l *sleepyLoad) use(ctx context.Context, all bursters, random *rand.Rand) {
	seen := make([]atomic.Uint64, len(l.conns))
	for ctx.Err() == nil {
		at := random.IntN(len(all))
		all[at:at+1].send(1+random.IntN(10), time.Duration(random.IntN(20))*time.Millisecond)
		time.Sleep(time.Duration(random.IntN(600)) * time.Millisecond)
		for i, nc := range l.conns {
			l.Go(func() { l.read(nc, all, &seen[i]) }) // exits when the answer arrives
		}
		time.Sleep(time.Duration(random.IntN(600)) * time.Millisecond)
	}
}

// read reads after the last position that the node has reported. A node that has slept since then could
// answer from its sleep record.
func (l *sleepyLoad) read(nc *nats.Conn, all bursters, seen *atomic.Uint64) {
	_, acked := all.state()
	after := seen.Load()
	m, err := nc.Request("es."+all[0].store+".read.all",
		fmt.Appendf(nil, `{"after":%d,"limit":1}`, after), 4*time.Second)
	var res api.ReadResponse
	switch {
	case err != nil || json.Unmarshal(m.Data, &res) != nil || res.Error != nil && res.Error.Code >= 503:
	case res.Error != nil || res.LastPosition < max(acked, after):
		l.t.Errorf("%s: position %d was acknowledged, and then a read behind %d got %s",
			all[0].store, acked, after, m.Data)
	default:
		seen.Store(res.LastPosition)
		l.reads.Add(1)
	}
}

package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// failovers is how often a node is killed and comes back.
const failovers = 3

// manyRows are the rows about many stores.
type manyRows struct {
	stores                     int
	create, idle, memory, load *result
	half, most, last           *result
	ready, caughtUp, whole     *result
}

func newManyRows(stores int) manyRows {
	n := thousands(stores) + " stores"
	killed, back := n+", kill -9 of the busiest leader: ", n+", that node restarts: "
	faster := func(than string) goal { return goal{Than: than, AtLeast: 1, Strict: true} }
	m := manyRows{
		stores: stores,
		create: newResult(topicStores, n+": creating them, 16 at once", "stores/s"),
		idle:   newResult(topicStores, n+", idle: all three nodes", "cores").lower().note("after one append to each"),
		memory: newResult(topicStores, n+", idle: resident memory of each node", "MB").lower().
			note("the median of the three nodes"),
		load: appendRow(topicAppends, 64, stores, data{size: 256}).
			note("each client writes to the stores in turn, and no other system runs"),
		half: newResult(topicFailover, killed+"half accept writes", "s").lower(),
		most: newResult(topicFailover, killed+"99 % accept writes", "s").lower().
			note("three kills, each of the node that leads the most stores. " +
				"A restarted node leads few, so the later kills hit half of the stores"),
		last:  newResult(topicFailover, killed+"all accept writes", "s").lower(),
		ready: newResult(topicFailover, back+"ready", "s").lower().note("it has missed a write to every store"),
		caughtUp: newResult(topicFailover, back+"all its replicas have caught up", "s").lower().
			note("Quorate: every store was read there, linearizably. JetStream: /healthz succeeds. " +
				"etcd: a linearizable read"),
		whole: newResult(topicFailover, n+", all nodes are killed and restart: ready", "s").lower(),
	}
	m.idle.goal(atMost(0.05))
	m.memory.goal(goal{AtMost: 150, Every: true})
	m.most.goal(atMost(1.5), faster(nameAlways), faster(nameDefault))
	return m
}

func (m manyRows) all() []*result {
	return []*result{m.load, m.create, m.idle, m.memory, m.half, m.most, m.last, m.ready, m.caughtUp, m.whole}
}

// many measures what the given number of stores cost and how they fail over. It runs one system at a time,
// alone on the machine.
func (b *bench) many(ctx context.Context, stores int) {
	m := newManyRows(stores)
	if stores == 0 || ctx.Err() != nil || !b.wanted(m.all()...) || b.late(m.all()...) {
		return
	}
	for _, s := range b.systems {
		if ctx.Err() != nil {
			return
		}
		if b.late(&result{Name: thousands(stores) + " stores: " + s.name()}) {
			continue
		}
		for range b.start(ctx, s) {
			b.manyOf(ctx, s, m)
			s.stop()
		}
	}
	b.add(ctx, m.all()...)
}

func (b *bench) manyOf(ctx context.Context, s system, m manyRows) {
	b.progress("%s: making %s", s.name(), count(m.stores, "store"))
	began := time.Now()
	err := makeStores(ctx, s, 0, m.stores, 16)
	m.create.took(ctx, s, float64(m.stores)/time.Since(began).Seconds(), err)
	if err = notLeft(err); err == nil {
		_, err = recovered(ctx, s, m.stores, nil) // writes to each store
	}
	if err != nil {
		fail(ctx, s, err, m.all()...)
		return
	}
	if b.wanted(m.idle, m.memory) {
		b.progress("%s: idle", s.name())
		s.nodes().settled(ctx)
		wait(ctx, b.rest)
		m.idle.took(ctx, s, s.nodes().cores(ctx, b.idle), nil)
		for _, mb := range s.nodes().memory(resident) {
			m.memory.took(ctx, s, mb, forPostgres(s, "its many processes share their memory"))
		}
	}
	if b.wanted(m.load) {
		b.progress("%s: %s", s.name(), m.load.Name)
		for range b.config.rounds {
			v, err := load(ctx, s, m.load, workload{clients: 64, stores: m.stores, size: 256}, b.slice)
			m.load.took(ctx, s, v, err)
			if m.load.over(s) {
				break
			}
		}
	}
	rows := []*result{m.half, m.most, m.last, m.ready, m.caughtUp}
	if err := forPostgres(s, noFailover); err != nil {
		fail(ctx, s, err, append(rows, m.whole)...)
		return
	}
	for range min(failovers, b.config.rounds) {
		if !b.wanted(rows...) {
			break
		}
		s.nodes().settled(ctx)
		if err := b.failover(ctx, s, m); err != nil {
			fail(ctx, s, err, append(rows, m.whole)...)
			return
		}
	}
	if b.wanted(m.whole) {
		b.progress("%s: killing all nodes", s.name())
		took, err := allRestarted(ctx, s, m.stores)
		m.whole.took(ctx, s, took, err)
	}
}

// allRestarted kills and restarts all nodes, and returns how many seconds it took until all were ready. The
// first inUse stores are in use until then.
func allRestarted(ctx context.Context, s system, inUse int) (float64, error) {
	if err := wake(ctx, s, 0, inUse); err != nil {
		return 0, err
	}
	up := s.nodes().up()
	for _, i := range up {
		s.nodes().kill(i)
	}
	began := time.Now()
	for _, i := range up {
		if err := s.restart(i); err != nil {
			return 0, err
		}
	}
	for _, i := range up {
		if err := eventually(ctx, "the node is ready", func() error { return s.ready(ctx, i) }); err != nil {
			return 0, err
		}
	}
	return time.Since(began).Seconds(), nil
}

// failover kills the node that leads the most stores, and starts it again.
func (b *bench) failover(ctx context.Context, s system, m manyRows) error {
	victim, took, err := b.leaderKilled(ctx, s, m.stores)
	if err != nil {
		return err
	}
	m.half.took(ctx, s, percentile(took, 50), nil)
	m.most.took(ctx, s, percentile(took, 99), nil)
	m.last.took(ctx, s, percentile(took, 100), nil)
	ready, caughtUp, err := restarted(ctx, s, victim, m.stores)
	if err != nil {
		return err
	}
	m.ready.took(ctx, s, ready, nil)
	m.caughtUp.took(ctx, s, caughtUp, nil)
	return nil
}

// leaderKilled kills the node that leads the most stores while the first inUse stores are in use, and returns
// the result of recovered.
func (b *bench) leaderKilled(ctx context.Context, s system, inUse int) (victim int, took []float64, err error) {
	if err := wake(ctx, s, 0, inUse); err != nil {
		return 0, nil, err
	}
	victim, share, err := s.leaderOfMost(ctx)
	if err != nil {
		return 0, nil, err
	}
	b.progress("%s: killing n%d, which leads %.0f %%", s.name(), victim+1, 100*share)
	took, err = recovered(ctx, s, inUse, &victim)
	return victim, took, err
}

// percentile returns the value that the given percentage of the values do not exceed.
func percentile(sorted []float64, percent int) float64 {
	return sorted[(len(sorted)*percent+99)/100-1]
}

// restarted starts a node that was killed. It returns how many seconds the node took to report that it was
// ready, and how many its replicas took to catch up.
func restarted(ctx context.Context, s system, node, stores int) (ready, caughtUp float64, err error) {
	began := time.Now()
	if err := s.restart(node); err != nil {
		return 0, 0, err
	}
	if err := eventually(ctx, "the node is ready", func() error { return s.ready(ctx, node) }); err != nil {
		return 0, 0, err
	}
	ready = time.Since(began).Seconds()
	err = eventually(ctx, "the node has caught up", func() error { return s.caughtUp(ctx, node, stores) })
	return ready, time.Since(began).Seconds(), err
}

// recovered kills the victim, if there is one, and writes to every store until each has accepted a write that
// began after the kill. It returns how many seconds each store took, sorted. The clients are connected to
// surviving nodes.
//
// Every store has its own writer from the instant of the kill. Overlapping attempts (one every 200 ms,
// regardless of earlier ones) were tried and rejected: systems that queue requests for the next leader then
// execute all of them, and the benchmark measures that load instead. The same happens with more than
// mostWriters writers, so beyond that number the writers are spread over the stores.
func recovered(ctx context.Context, s system, stores int, victim *int) ([]float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	var conns []client
	for _, i := range s.nodes().up() {
		if victim != nil && i == *victim {
			continue
		}
		for range 4 {
			conn, err := s.client(i)
			if err != nil {
				return nil, err
			}
			defer conn.close()
			conns = append(conns, conn)
		}
	}
	written, atOnce := stores, 64
	if victim != nil {
		written = min(stores, mostWriters)
		atOnce = written
		s.nodes().kill(*victim)
	}
	began := time.Now()
	var mu sync.Mutex
	var took []float64
	err := all(written, atOnce, func(i int) error {
		if err := insist(ctx, conns[i%len(conns)], i*stores/written); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		took = append(took, time.Since(began).Seconds())
		return nil
	})
	slices.Sort(took)
	return took, err
}

// mostWriters is the maximum number of writers that wait for new leaders after a node is killed.
const mostWriters = 1000

// insist appends to a store until one append is acknowledged, as a real writer does: it sends one request at
// a time, and abandons each after half a second.
func insist(ctx context.Context, conn client, store int) error {
	for {
		try, stop := context.WithTimeout(ctx, 500*time.Millisecond)
		err := conn.append(try, store, 0, []byte(`"x"`))
		stop()
		if err == nil {
			return nil
		}
		wait(ctx, 20*time.Millisecond)
		if ctx.Err() != nil {
			return fmt.Errorf("store %d accepts no write: %w", store, err)
		}
	}
}

package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

// firstRequests is how many sleeping stores are written to, or read, one after the other.
const firstRequests = 500

// sleepRows are the rows about stores of which most sleep. Only Quorate is measured.
type sleepRows struct {
	stores, inUse        int
	early, late, more    *result
	idle, disk           *result
	made, restarted      memoryRows
	appends, reads       latencyRows
	burst, refused       *result
	load, busy           *result
	killed, whole, quiet *result
}

// memoryRows are the memory of a sleeping store on one node.
type memoryRows struct{ resident, anonymous *result }

// latencyRows are how long the first request to a sleeping store takes.
type latencyRows struct{ median, most *result }

func newSleepRows(stores, makers int) sleepRows {
	inUse := min(stores, mostWriters)
	n := thousands(stores) + " stores"
	making := func(which string) *result {
		return newResult(topicStores, n+": creating the "+which+" tenth", "stores/s").goal(atLeast(100, "")).
			note(fmt.Sprintf("%d at once, each with two events and a subscription", makers))
	}
	asleep := func(name, unit string) *result { return newResult(topicStores, n+", asleep: "+name, unit).lower() }
	first := func(request string) latencyRows {
		return latencyRows{
			asleep("the first "+request+", median", "ms").note("one store after the other"),
			asleep("the first "+request+", 99 %", "ms"),
		}
	}
	const beyond = "beyond that of a node without stores. " +
		"It includes memory that Go keeps from when the stores were awake"
	atOnce, used := thousands(inUse)+" are written to at once, ", n+", "+thousands(inUse)+" in use, "
	r := sleepRows{
		stores: stores, inUse: inUse, early: making("first"), late: making("last"),
		more: newResult(topicStores, n+": creating more, empty, 16 at once", "stores/s"),
		idle: asleep("all three nodes", "cores").goal(atMost(0.05)),
		disk: asleep("disk per store and node", "KB").note("with the log"),
		made: memoryRows{
			asleep("resident memory per store and node", "KB").note(beyond),
			asleep("the same without mapped files", "KB"),
		},
		restarted: memoryRows{
			asleep("resident memory per store and node, after a restart", "KB"),
			asleep("the same without mapped files, after a restart", "KB"),
		},
		appends: first("append"), reads: first("read"),
		burst: asleep(atOnce+"the last answer", "s").goal(atMost(10)),
		refused: asleep(atOnce+"refused or unanswered", "appends").goal(goal{AtMost: 1, Strict: true}).
			note("none is retried"),
		load:   newResult(topicStores, used+"64 clients", "acknowledged appends/s"),
		busy:   newResult(topicStores, used+"resident memory of each node", "MB").lower(),
		killed: newResult(topicFailover, used+"kill -9 of a node: 99 % accept writes", "s").lower().goal(atMost(1)),
		whole:  newResult(topicFailover, used+"all nodes are killed and restart: ready", "s").lower().goal(atMost(7)),
		quiet:  newResult(topicFailover, n+", asleep, all nodes are killed and restart: ready", "s").lower(),
	}
	r.appends.median.goal(atMost(30))
	r.appends.most.goal(atMost(100))
	if stores >= 100_000 { // with fewer stores, memory retained from awake stores dominates
		r.made.resident.goal(atMost(3))
	}
	return r
}

func (r sleepRows) all() []*result {
	return []*result{
		r.early, r.late, r.idle, r.made.resident, r.made.anonymous, r.disk, r.appends.median,
		r.appends.most, r.reads.median, r.reads.most,
		r.burst, r.refused, r.load, r.busy, r.killed, r.whole, r.quiet,
		r.restarted.resident, r.restarted.anonymous, r.more,
	}
}

// sleeping measures what the given number of stores cost while they sleep, and how they wake.
func (b *bench) sleeping(ctx context.Context, stores int) {
	r := newSleepRows(stores, b.makers)
	if stores == 0 || ctx.Err() != nil || !b.wanted(r.all()...) || b.late(r.all()...) {
		return
	}
	for _, s := range b.quorates(func(q *quorate) system { return q }) {
		for range b.start(ctx, s) {
			(&sleepRun{bench: b, sleepRows: r, q: s.(*quorate)}).run(ctx)
			s.stop()
			s.(*quorate).sleepsSoon = false
		}
	}
	b.add(ctx, r.all()...)
}

// sleepRun measures the sleepRows for one build, on one cluster.
type sleepRun struct {
	bench *bench
	sleepRows
	q     *quorate
	empty map[string][]float64 // the nodes' memory without stores, by kind
}

func (r *sleepRun) run(ctx context.Context) {
	r.empty = map[string][]float64{resident: r.q.memory(resident), anonymous: r.q.memory(anonymous)}
	if err := r.makeTenants(ctx); err != nil {
		fail(ctx, r.q, err, r.all()...)
		return
	}
	step := func(measure func(context.Context) error, rows ...*result) {
		if ctx.Err() == nil && r.bench.wanted(rows...) {
			r.bench.progress("%s: %s", r.q.name(), rows[0].Name)
			if err := measure(ctx); err != nil {
				fail(ctx, r.q, err, rows...)
			}
		}
	}
	step(r.measureIdle, r.idle, r.made.resident, r.made.anonymous, r.disk)
	step(r.sleepSooner, r.all()...)
	step(r.firstRequest(r.appends, appendOnce), r.appends.median, r.appends.most)
	step(r.measureBurst, r.burst, r.refused)
	step(r.firstRequest(r.reads, readOnce), r.reads.median, r.reads.most)
	step(r.measureLoad, r.load, r.busy)
	step(r.killOne, r.killed)
	step(r.restartInUse, r.whole)
	step(r.restartAsleep, r.quiet, r.restarted.resident, r.restarted.anonymous)
	step(r.makeMore, r.more)
}

// makeTenants creates the stores, a tenth at a time.
func (r *sleepRun) makeTenants(ctx context.Context) error {
	b, q := r.bench, r.q
	var rates []float64
	var retries atomic.Int64
	for from, tenth := 0, (r.stores+9)/10; from < r.stores; from += tenth {
		n, began := min(tenth, r.stores-from), time.Now()
		err := all(n, b.makers, func(i int) error {
			return eventually(ctx, "the store is made", func() error {
				return q.tenant(ctx, from+i, "{}")
			}, func(err error) bool {
				if retries.Add(1) <= 3 {
					b.progress("%s: store b%d is tried again: %v", q.name(), from+i, err)
				}
				return true
			})
		})
		if err != nil {
			return err
		}
		rate := float64(n) / time.Since(began).Seconds()
		rates = append(rates, rate)
		b.progress("%s: %s made, %.0f a second", q.name(), count(from+n, "store"), rate)
	}
	r.late.Errors[q.name()] += retries.Load()
	r.early.took(ctx, q, rates[0], nil)
	r.late.took(ctx, q, rates[len(rates)-1], nil)
	return nil
}

func (r *sleepRun) measureIdle(ctx context.Context) error {
	if err := r.q.awaitSleep(ctx); err != nil {
		return err
	}
	wait(ctx, r.bench.rest)
	r.idle.took(ctx, r.q, r.q.cores(ctx, r.bench.idle), nil)
	r.measureMemory(ctx, r.made)
	r.disk.took(ctx, r.q, float64(r.q.disk(func(string) bool { return true }))/1000/3/float64(r.stores), nil)
	return nil
}

// sleepSooner restarts the nodes with a shorter idle time, so that the later steps need not wait five minutes
// for stores to fall asleep.
func (r *sleepRun) sleepSooner(ctx context.Context) error {
	r.q.sleepsSoon = true
	_, err := allRestarted(ctx, r.q, 0)
	return err
}

func (r *sleepRun) measureMemory(ctx context.Context, rows memoryRows) {
	for kind, row := range map[string]*result{resident: rows.resident, anonymous: rows.anonymous} {
		for i, mb := range r.q.memory(kind) {
			row.took(ctx, r.q, (mb-r.empty[kind][i])*1000/float64(r.stores), nil)
		}
	}
}

func (r *sleepRun) firstRequest(rows latencyRows, send request) func(context.Context) error {
	return func(ctx context.Context) error {
		took, failed, err := r.q.askSleeping(ctx, send, r.stores, min(r.stores, firstRequests), 1)
		if err == nil {
			rows.median.took(ctx, r.q, 1000*percentile(took, 50), nil)
			rows.most.took(ctx, r.q, 1000*percentile(took, 99), nil)
			rows.median.Errors[r.q.name()] += failed
		}
		return err
	}
}

func (r *sleepRun) measureBurst(ctx context.Context) error {
	took, failed, err := r.q.askSleeping(ctx, appendOnce, r.stores, r.inUse, r.inUse)
	if err == nil {
		r.burst.took(ctx, r.q, percentile(took, 100), nil)
		r.refused.took(ctx, r.q, float64(failed), nil)
	}
	return err
}

func (r *sleepRun) measureLoad(ctx context.Context) error {
	if err := notLeft(r.q.awaitSleep(ctx)); err != nil {
		return err
	}
	for range r.bench.config.rounds {
		rate, err := load(ctx, r.q, r.load, workload{clients: 64, stores: r.inUse, size: 256}, r.bench.slice)
		if err != nil {
			return err
		}
		r.load.took(ctx, r.q, rate, nil)
	}
	for _, mb := range r.q.memory(resident) {
		r.busy.took(ctx, r.q, mb, nil)
	}
	return nil
}

func (r *sleepRun) killOne(ctx context.Context) error {
	if err := notLeft(r.q.awaitSleep(ctx)); err != nil {
		return err
	}
	victim, took, err := r.bench.leaderKilled(ctx, r.q, r.inUse)
	if err == nil {
		r.killed.took(ctx, r.q, percentile(took, 99), nil)
		_, _, err = restarted(ctx, r.q, victim, r.inUse)
	}
	return err
}

func (r *sleepRun) restartInUse(ctx context.Context) error {
	took, err := allRestarted(ctx, r.q, r.inUse)
	r.whole.took(ctx, r.q, took, err)
	return nil
}

// restartAsleep restarts nodes that have been idle. It measures memory after the same delay that measureIdle
// waits after the stores have fallen asleep.
func (r *sleepRun) restartAsleep(ctx context.Context) error {
	if err := r.q.awaitSleep(ctx); err != nil {
		return err
	}
	wait(ctx, r.bench.rest)
	took, err := allRestarted(ctx, r.q, 0)
	if err == nil {
		r.quiet.took(ctx, r.q, took, nil)
		wait(ctx, r.bench.rest+r.bench.idle)
		r.measureMemory(ctx, r.restarted)
	}
	return err
}

func (r *sleepRun) makeMore(ctx context.Context) error {
	began := time.Now()
	err := makeStores(ctx, r.q, r.stores, r.stores+r.inUse, 16)
	r.more.took(ctx, r.q, float64(r.inUse)/time.Since(began).Seconds(), err)
	return nil
}

// tenant creates a store with events and a subscription. It is safe to repeat.
func (q *quorate) tenant(ctx context.Context, n int, subscription string) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if err := q.store(ctx, n); err != nil {
		return fmt.Errorf("make it: %w", err)
	}
	const events = `{"events":[{"id":"a","type":"Benchmarked","data":%[1]s},{"id":"b","type":"Benchmarked","data":%[1]s}]}`
	if err := ask(ctx, q.admin, fmt.Sprintf("es.b%d.write.append.w0", n),
		fmt.Appendf(nil, events, payloadOf(256)), nil); err != nil {
		return fmt.Errorf("append: %w", err)
	}
	if err := ask(ctx, q.admin, fmt.Sprintf("es.b%d.write.subscription.create.mail", n),
		[]byte(subscription), nil); err != nil {
		return fmt.Errorf("make its subscription: %w", err)
	}
	return nil
}

// awaitSleep waits until no node has a store awake. A build whose stores do not sleep is left out.
func (q *quorate) awaitSleep(ctx context.Context) error {
	for began := time.Now(); ; wait(ctx, time.Second) {
		awake, err := q.gauge(ctx, "quorate_stores_awake")
		if err != nil || slices.Max(awake) <= 1 { // the config store never sleeps
			return err
		}
		if time.Since(began) > 10*time.Minute {
			return fmt.Errorf("stores do not fall asleep: the nodes have %v awake", awake)
		}
	}
}

// request sends one request to a store, and waits for the answer.
type request func(ctx context.Context, conn client, store int) error

// readOnce reads the stream of a tenant, linearizably.
func readOnce(ctx context.Context, conn client, store int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return ask(ctx, conn.(*quorateClient).nc, fmt.Sprintf("es.b%d.read.stream.w0", store), nil, nil)
}

// askSleeping waits until all stores sleep, and sends one request to each of a sample that is spread over all
// stores. It returns how many seconds each request took, sorted, and how many failed.
func (q *quorate) askSleeping(
	ctx context.Context, send request, stores, some, atOnce int,
) (took []float64, failed int64, err error) {
	if err := q.awaitSleep(ctx); err != nil {
		return nil, 0, err
	}
	conns, closeAll, err := q.clients()
	if err != nil {
		return nil, 0, err
	}
	defer closeAll()
	took = make([]float64, some)
	var failures atomic.Int64
	err = all(some, atOnce, func(i int) error {
		began := time.Now()
		if send(ctx, conns[i%len(conns)], i*stores/some) != nil {
			failures.Add(1)
		}
		took[i] = time.Since(began).Seconds()
		return ctx.Err()
	})
	slices.Sort(took)
	return took, failures.Load(), err
}

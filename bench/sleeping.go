package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

// firstAppends is how many stores are woken one after the other.
const firstAppends = 500

// sleepRows are the rows about stores of which most sleep. Only Quorate is measured.
type sleepRows struct {
	stores, inUse             int
	early, late               *result
	idle, resident, anonymous *result
	median, most              *result
	burst, refused            *result
	killed, whole             *result
}

func newSleepRows(stores int) sleepRows {
	inUse := min(stores, mostWriters)
	n := thousands(stores) + " stores"
	making := func(which string) *result {
		return newResult(topicStores, n+": making the "+which+" tenth", "stores/s").goal(atLeast(100, "")).
			note("16 at once, each with two events and a subscription")
	}
	asleep := func(name, unit string) *result { return newResult(topicStores, n+", asleep: "+name, unit).lower() }
	used := func(name string) *result {
		return newResult(topicFailover, n+", "+thousands(inUse)+" in use, "+name, "s").lower()
	}
	const beyond = "beyond that of a node without stores, so with what Go keeps of those that were awake together"
	atOnce := thousands(inUse) + " are written to at once, "
	r := sleepRows{
		stores: stores, inUse: inUse, early: making("first"), late: making("last"),
		idle:      asleep("all three nodes", "cores").goal(atMost(0.05)),
		resident:  asleep("resident memory a store and node", "KB").note(beyond),
		anonymous: asleep("the same without pages of files", "KB"),
		median:    asleep("the first append, median", "ms").goal(atMost(30)).note("one store after the other"),
		most:      asleep("the first append, 99 %", "ms").goal(atMost(100)),
		burst:     asleep(atOnce+"the last answer", "s").goal(atMost(10)),
		refused:   asleep(atOnce+"refused or unanswered", "appends").goal(goal{AtMost: 1, Below: true}).note("none is sent again"),
		killed:    used("kill -9 of a node: 99 % accept writes").goal(atMost(1)),
		whole:     used("all nodes are killed and start again: ready").goal(atMost(7)),
	}
	if stores >= 100_000 { // fewer do not outweigh what is kept of those that were awake
		r.resident.goal(atMost(3))
	}
	return r
}

func (r sleepRows) all() []*result {
	return []*result{r.early, r.late, r.idle, r.resident, r.anonymous, r.median, r.most, r.burst, r.refused, r.killed, r.whole}
}

// sleeping measures what so many stores cost while they sleep, and how they wake.
func (b *bench) sleeping(ctx context.Context, stores int) {
	r := newSleepRows(stores)
	if stores == 0 || ctx.Err() != nil || !b.wanted(r.all()...) || b.late(r.all()...) {
		return
	}
	for _, s := range b.quorates(func(q *quorate) system { return q }) {
		for range b.start(ctx, s) {
			b.sleepingOf(ctx, s.(*quorate), r)
			s.stop()
		}
	}
	b.add(ctx, r.all()...)
}

func (b *bench) sleepingOf(ctx context.Context, q *quorate, r sleepRows) {
	empty := map[string][]float64{resident: q.memory(resident), anonymous: q.memory(anonymous)}
	if err := b.makeTenants(ctx, q, r); err != nil {
		fail(ctx, q, err, r.all()...)
		return
	}
	step := func(measure func() error, rows ...*result) {
		if ctx.Err() == nil && b.wanted(rows...) {
			b.progress("%s: %s", q.name(), rows[0].Name)
			if err := measure(); err != nil {
				fail(ctx, q, err, rows...)
			}
		}
	}
	step(func() error {
		if err := q.awaitSleep(ctx); err != nil {
			return err
		}
		wait(ctx, b.rest)
		r.idle.took(ctx, q, q.cores(ctx, b.idle), nil)
		for kind, row := range map[string]*result{resident: r.resident, anonymous: r.anonymous} {
			for i, mb := range q.memory(kind) {
				row.took(ctx, q, (mb-empty[kind][i])*1000/float64(r.stores), nil)
			}
		}
		return nil
	}, r.idle, r.resident, r.anonymous)
	step(func() error {
		took, failed, err := q.appendToSleeping(ctx, r.stores, min(r.stores, firstAppends), 1)
		if err == nil {
			r.median.took(ctx, q, 1000*percentile(took, 50), nil)
			r.most.took(ctx, q, 1000*percentile(took, 99), nil)
			r.median.Errors[q.name()] += failed
		}
		return err
	}, r.median, r.most)
	step(func() error {
		took, failed, err := q.appendToSleeping(ctx, r.stores, r.inUse, r.inUse)
		if err == nil {
			r.burst.took(ctx, q, percentile(took, 100), nil)
			r.refused.took(ctx, q, float64(failed), nil)
		}
		return err
	}, r.burst, r.refused)
	step(func() error {
		if err := notLeft(q.awaitSleep(ctx)); err != nil {
			return err
		}
		victim, took, err := b.leaderKilled(ctx, q, r.inUse)
		if err == nil {
			r.killed.took(ctx, q, percentile(took, 99), nil)
			_, _, err = restarted(ctx, q, victim, r.inUse)
		}
		return err
	}, r.killed)
	step(func() error {
		took, err := allRestarted(ctx, q, r.inUse)
		r.whole.took(ctx, q, took, err)
		return nil
	}, r.whole)
}

// makeTenants makes the stores, a tenth at a time.
func (b *bench) makeTenants(ctx context.Context, q *quorate, r sleepRows) error {
	var rates []float64
	var retries atomic.Int64
	for from, tenth := 0, (r.stores+9)/10; from < r.stores; from += tenth {
		n, began := min(tenth, r.stores-from), time.Now()
		err := all(n, 16, func(i int) error {
			return eventually(ctx, "the store is made", func() error { return q.tenant(ctx, from+i) }, func(err error) bool {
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

// tenant makes a store with events and a subscription. It may be repeated.
func (q *quorate) tenant(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if err := q.store(ctx, n); err != nil {
		return fmt.Errorf("make it: %w", err)
	}
	const events = `{"events":[{"id":"a","type":"Benchmarked","data":%[1]s},{"id":"b","type":"Benchmarked","data":%[1]s}]}`
	if err := ask(ctx, q.admin, fmt.Sprintf("es.b%d.write.append.w0", n), fmt.Appendf(nil, events, payloadOf(256)), nil); err != nil {
		return fmt.Errorf("append: %w", err)
	}
	if err := ask(ctx, q.admin, fmt.Sprintf("es.b%d.write.subscription.create.mail", n), nil, nil); err != nil {
		return fmt.Errorf("make its subscription: %w", err)
	}
	return nil
}

// awaitSleep waits until no node has a store awake. A build whose stores do not sleep is left out.
func (q *quorate) awaitSleep(ctx context.Context) error {
	for began := time.Now(); ; wait(ctx, time.Second) {
		awake, err := q.gauge(ctx, "quorate_stores_awake")
		if err != nil || slices.Max(awake) <= 1 { // config never sleeps
			return err
		}
		if time.Since(began) > 5*time.Minute {
			return fmt.Errorf("stores do not fall asleep: the nodes have %v awake", awake)
		}
	}
}

// appendToSleeping waits until all stores sleep, and appends once to some that are spread over them.
// It returns how many seconds each append took, in order, and how many were not acknowledged.
func (q *quorate) appendToSleeping(ctx context.Context, stores, some, atOnce int) (took []float64, failed int64, err error) {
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
		if appendOnce(ctx, conns[i%len(conns)], i*stores/some) != nil {
			failures.Add(1)
		}
		took[i] = time.Since(began).Seconds()
		return ctx.Err()
	})
	slices.Sort(took)
	return took, failures.Load(), err
}

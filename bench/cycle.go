package main

import (
	"cmp"
	"context"
	"fmt"
	"time"
)

// cycleRows measure the processor time of waking a store, one write, and falling asleep again.
type cycleRows struct{ three, most, growth *result }

func newCycleRows() cycleRows {
	const name = "a wake, a write and the next sleep: processor time"
	return cycleRows{
		three: newResult(topicStores, name+" of three nodes", "ms").lower().goal(atMost(8)).
			note("one store after the other, through each node in turn, beyond what idle nodes take"),
		most:   newResult(topicStores, name+" of nine nodes", "ms").lower().note("each store has three replicas"),
		growth: newResult(topicStores, name+", nine nodes to three", "times").lower().goal(atMost(1.5)),
	}
}

func (r cycleRows) all() []*result { return []*result{r.three, r.most, r.growth} }

// cycle measures what a wake costs on three nodes and on nine.
func (b *bench) cycle(ctx context.Context, stores int) {
	r := newCycleRows()
	if stores == 0 || ctx.Err() != nil || !b.wanted(r.all()...) || b.late(r.all()...) {
		return
	}
	for _, s := range b.quorates(func(q *quorate) system { return q }) {
		three, errThree := b.cycleOn(ctx, *s.(*quorate), 3, min(stores, firstRequests))
		r.three.took(ctx, s, three, errThree)
		most, errMost := b.cycleOn(ctx, *s.(*quorate), 9, min(stores, firstRequests))
		r.most.took(ctx, s, most, errMost)
		r.growth.took(ctx, s, most/three, cmp.Or(errThree, errMost))
	}
	b.add(ctx, r.all()...)
}

// cycleOn returns the milliseconds of processor time per store, on a new cluster with the given number of nodes.
func (b *bench) cycleOn(ctx context.Context, q quorate, nodes, stores int) (float64, error) {
	b.progress("%s: wakes on %d nodes", q.name(), nodes)
	q.size, q.sleepsSoon = nodes, true
	defer q.stop()
	if err := q.start(ctx); err != nil {
		return 0, err
	}
	err := all(stores, b.makers, func(i int) error {
		return eventually(ctx, "the store is made", func() error { return q.tenant(ctx, i, "{}") })
	})
	if err != nil {
		return 0, err
	}
	if err := q.awaitSleep(ctx); err != nil {
		return 0, err
	}
	wait(ctx, b.rest)
	idle := q.cores(ctx, b.idle)
	began, before := time.Now(), q.cpu()
	switch _, failed, err := q.askSleeping(ctx, appendOnce, stores, stores, 1); {
	case err != nil:
		return 0, err
	case failed > 0:
		return 0, fmt.Errorf("%d appends failed", failed)
	}
	err = q.awaitSleep(ctx)
	seconds := (q.cpu() - before).Seconds() - idle*time.Since(began).Seconds()
	return 1000 * seconds / float64(stores), err
}

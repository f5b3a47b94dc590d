package main

import (
	"context"
	"fmt"
)

// buildCases are the loads under which two builds are compared.
var buildCases = []struct{ clients, stores, size int }{{1, 1, 256}, {64, 1, 4096}, {64, 0, 256}} // 0 means -stores

// builds compares -quorate with -other in alternating pairs, which shows a gain that is smaller than the noise.
func (b *bench) builds(ctx context.Context) {
	both := []*quorate{b.systems[1].(*quorate), b.systems[0].(*quorate)}
	for _, k := range buildCases {
		w := workload{clients: k.clients, stores: k.stores, size: k.size}
		if w.stores == 0 {
			w.stores = b.stores
		}
		name := appendRow("", w.clients, w.stores, data{size: w.size}).Name
		rows := buildRows(topicAppends, name, "appends/s")
		b.pair(ctx, rows, func() error { return b.buildsUnder(ctx, both, w, rows) })
	}
	for _, r := range newReadRows(b.events)[1:] { // the large events
		for _, whole := range []bool{false, true} {
			name := r.stream.Name
			if whole {
				name = r.whole.Name
			}
			rows := buildRows(topicRead, name, "events/s")
			b.pair(ctx, rows, func() error { return b.buildsRead(ctx, both, r, whole, rows) })
		}
	}
}

func buildRows(topic, name, rate string) pairRows {
	const unit = "times the other build's"
	note := fmt.Sprintf("medians of %d pairs", userPairs)
	return pairRows{
		rate: newResult(topic, name+": "+rate, unit).note(note),
		time: newResult(topic, name+": the nodes' processor time", unit).lower().note(note),
	}
}

func (b *bench) buildsRead(ctx context.Context, both []*quorate, r readRows, whole bool, rows pairRows) error {
	for _, q := range both {
		defer q.stop()
		if err := q.start(ctx); err != nil {
			return err
		}
		if err := q.store(ctx, r.store); err != nil {
			return err
		}
		if err := r.fillSlowly(ctx, q); err != nil {
			return err
		}
		q.settled(ctx)
	}
	return b.alternate(rows, func(which int, scratch *result) (float64, error) {
		q := both[which]
		want, read := r.inStream, func() (int, error) { return q.readStream(ctx, r.store, 0) }
		if whole {
			want, read = r.events, func() (int, error) { return q.readAll(ctx, r.store, 0, 0) }
		}
		before := q.cpu()
		rate, err := timed(want, read)
		scratch.Costs[nameQuorate] = []cost{{Nodes: micros(q.cpu()-before, int64(want))}}
		return rate, err
	})
}

func (b *bench) buildsUnder(ctx context.Context, both []*quorate, w workload, rows pairRows) error {
	for _, q := range both {
		defer q.stop()
		if err := q.start(ctx); err != nil {
			return err
		}
		if err := makeStores(ctx, q, 0, w.stores, 16); err != nil {
			return err
		}
	}
	return b.alternate(rows, func(which int, scratch *result) (float64, error) {
		q := both[which]
		rate, err := load(ctx, q, scratch, w, b.slice)
		scratch.Costs[nameQuorate] = scratch.Costs[q.name()]
		return rate, err
	})
}

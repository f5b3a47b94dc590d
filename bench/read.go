package main

import (
	"context"
	"fmt"
	"math"
	"time"
)

// readRows are the rows about reading a store, and about the disk space of its events.
type readRows struct {
	disk, state, stream, whole *result
	data                       data
	store                      int
	events, inStream           int // of the store, and of the stream that is read
}

// newReadRows returns the rows for the given number of small events, and those for a tenth as many large ones.
func newReadRows(events int) []readRows {
	small := readRowsOf(busy, events, data{size: 256})
	small.disk.goal(atMost(512))
	small.whole.goal(atLeast(1, nameDefault))
	list := []readRows{small}
	for _, large := range []struct {
		data data
		most float64 // times the data
	}{{data{size: 2048}, 0.7}, {data{size: 4096}, 0.6}, {data{size: 4096, random: true}, 1.1}} {
		r := readRowsOf(busy+len(list), events/10, large.data)
		r.disk = nil // so few events say nothing about the log
		r.state.goal(atMost(math.Round(large.most * float64(large.data.size))))
		list = append(list, r)
	}
	return list
}

func readRowsOf(store, events int, d data) readRows {
	r := readRows{data: d, store: store, events: events}
	for i := range events {
		if readWriter(i%64) == 0 {
			r.inStream++
		}
	}
	n := thousands(events)
	r.disk = newResult(topicRead, fmt.Sprintf("%s: disk per event and node, settled", d), "bytes").lower().
		note(n + " events, each an append of its own; log and state. Log segments have a fixed size")
	r.state = newResult(topicRead, fmt.Sprintf("%s: disk per event and node, without the log", d), "bytes").lower()
	r.stream = newResult(topicRead,
		fmt.Sprintf("%s: 1 client reads a stream of %s events", d, thousands(r.inStream)), "events/s")
	r.whole = newResult(topicRead, fmt.Sprintf("%s: 1 client catches up with a store of %s events", d, n), "events/s").
		note("JetStream: an ordered consumer. PostgreSQL: one query. etcd: ranges of keys; " +
			"the events of a stream are in order, those of a store are not")
	return r
}

func (r readRows) all() []*result { return append(r.sizes(), r.stream, r.whole) }

func (r readRows) sizes() []*result {
	if r.disk == nil {
		return []*result{r.state}
	}
	return []*result{r.disk, r.state}
}

// reading fills a store, measures its size on disk, and reads it from its beginning.
func (b *bench) reading(ctx context.Context, r readRows) {
	if ctx.Err() != nil || !b.wanted(r.all()...) || b.late(r.all()...) {
		return
	}
	for _, s := range b.systems {
		if s.name() == nameGapless {
			fail(ctx, s, leftOut("its table is the same as with a sequence"), r.all()...)
			continue
		}
		b.progress("%s: filling a store with %s events", s.name(), thousands(r.events))
		s.nodes().settled(ctx)
		before, beforeState := b.onDisk(s)
		if err := r.fillSlowly(ctx, s); err != nil {
			fail(ctx, s, fmt.Errorf("fill: %w", err), r.all()...)
			continue
		}
		s.nodes().settled(ctx)
		after, afterState := b.onDisk(s)
		if r.disk != nil {
			r.disk.took(ctx, s, (after-before)/float64(r.events), nil)
		}
		r.state.took(ctx, s, (afterState-beforeState)/float64(r.events), nil)
	}
	b.add(ctx, r.sizes()...)
	b.measure(ctx, b.systems, r.stream, func(s system) (float64, error) {
		if err := wakeToRead(ctx, s, r.store); err != nil {
			return 0, err
		}
		return timed(r.inStream, func() (int, error) { return s.readStream(ctx, r.store, 0) })
	})
	b.measure(ctx, b.systems, r.whole, func(s system) (float64, error) {
		if err := wakeToRead(ctx, s, r.store); err != nil {
			return 0, err
		}
		return timed(r.events, func() (int, error) { return s.readAll(ctx, r.store, 0, 0) })
	})
}

// readWriter gives every other event to stream 0, so that the benchmark reads a long stream that is
// interleaved with others.
func readWriter(client int) int {
	if client%2 == 0 {
		return 0
	}
	return client
}

// fillSlowly appends one event per request, as a service does, so that the files on disk are what a
// service would leave.
func (r readRows) fillSlowly(ctx context.Context, s system) error {
	events := r.data.payloads()
	return all(64, 64, func(i int) error {
		conn, err := s.client(i % 3)
		if err != nil {
			return err
		}
		defer conn.close()
		for n := i; n < r.events && err == nil; n += 64 {
			try, stop := context.WithTimeout(ctx, time.Minute)
			err = conn.append(try, r.store, readWriter(i), events.at(n))
			stop()
		}
		return err
	})
}

// onDisk returns the size of all of a node's files, and the size of its state files alone.
func (b *bench) onDisk(s system) (whole, state float64) {
	return float64(s.nodes().disk(func(string) bool { return true })) / 3,
		float64(s.nodes().disk(func(path string) bool { return !s.isLog(path) })) / 3
}

// timed returns how many events were read per second. Reading more or fewer than want is an error.
func timed(want int, read func() (int, error)) (float64, error) {
	began := time.Now()
	n, err := read()
	if err == nil && n != want {
		err = fmt.Errorf("read %d of %d events", n, want)
	}
	return float64(n) / time.Since(began).Seconds(), err
}

package main

import (
	"context"
	"fmt"
	"slices"
)

// busy is the number of stores in the rows that measure all systems in turn. The read benchmarks use the
// stores after these.
const busy = 64

// appendRow returns the report row for a measurement of append throughput.
func appendRow(topic string, clients, stores int, d data) *result {
	r := newResult(topic, fmt.Sprintf("%s, %s, %s", count(clients, "client"), count(stores, "store"), d),
		"acknowledged appends/s")
	switch {
	case d == data{size: 4096} && stores == 1:
		r.goal(atLeast(1.1, nameAlways))
	case d.size != 256:
	case clients == 1 && stores == 1:
		r.goal(atLeast(2, nameAlways), atLeast(0.85, nameGapless))
	case clients == 64 && stores == 1:
		r.goal(atLeast(2, nameAlways), atLeast(1, nameDefault))
	case clients == 64 && stores == busy:
		r.goal(atLeast(4, nameAlways), atLeast(1.3, nameDefault))
	case stores > busy:
		r.goal(atLeast(1, nameGapless))
	}
	return r
}

func count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return thousands(n) + " " + what + "s"
}

func bytesOf(n int) string {
	if n%1024 == 0 {
		return fmt.Sprintf("%d KiB", n/1024)
	}
	return fmt.Sprintf("%d B", n)
}

// thousands formats n with thousands separators, as in 10,000,000.
func thousands(n int) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// appendCases are the rows about throughput that measure all systems in turn. Those marked quick are
// the essential ones.
var appendCases = []struct {
	clients, stores, size int
	quick, random         bool
}{
	{clients: 1, stores: 1, size: 256, quick: true},
	{clients: 16, stores: 1, size: 256},
	{clients: 64, stores: 1, size: 256, quick: true},
	{clients: 256, stores: 1, size: 256},
	{clients: 64, stores: busy, size: 256, quick: true},
	{clients: 64, stores: 1, size: 4096},
	{clients: 64, stores: 1, size: 4096, random: true},
	{clients: 64, stores: busy, size: 4096},
}

// together measures the rows that need all systems at once: one system is under load while the others are idle.
func (b *bench) together(ctx context.Context) {
	var rows []*result
	for _, k := range appendCases {
		rows = append(rows, appendRow(topicAppends, k.clients, k.stores, data{k.size, k.random}))
	}
	floors := []*result{floorRow(1), floorRow(64)}
	nears := make([]*result, len(nearCases))
	for i, k := range nearCases {
		nears[i] = nearRow(k.clients, k.stores)
	}
	services := make([]*result, len(serviceCases))
	for i, k := range serviceCases {
		services[i] = serviceRow(k.callers)
	}
	rows = append(append(append(rows, floors...), nears...), services...)
	reads, every := newReadRows(b.events), slices.Clone(rows)
	if b.quick {
		reads = reads[:1]
	}
	for _, r := range reads {
		every = append(every, r.all()...)
	}
	if !b.wanted(every...) {
		return
	}
	for _, s := range b.start(ctx, b.systems...) {
		b.progress("%s: making %d stores", s.name(), busy+len(reads))
		if err := notLeft(makeStores(ctx, s, 0, busy+len(reads), 4)); err != nil {
			b.drop(s, fmt.Errorf("making stores: %w", err))
		}
	}
	for i, k := range appendCases {
		if !b.quick || k.quick {
			b.measure(ctx, b.systems, rows[i], func(s system) (float64, error) {
				return load(ctx, s, rows[i], workload{
					clients: k.clients, stores: k.stores, size: k.size, random: k.random,
					half: k.stores == 1 && k.size == 256,
				}, b.slice)
			})
		}
	}
	for i, k := range serviceCases {
		if !b.quick || k.quick {
			b.service(ctx, services[i], k.callers)
		}
	}
	beside := func(row *result, as func(*quorate) system, clients, stores int) {
		b.measure(ctx, b.quorates(as), row, func(s system) (float64, error) {
			return load(ctx, s, row, workload{clients: clients, stores: stores, size: 256}, b.slice)
		})
	}
	for i, clients := range []int{1, 64} {
		beside(floors[i], func(q *quorate) system { return floor{q} }, clients, 1)
	}
	for i, k := range nearCases {
		if !b.quick {
			beside(nears[i], func(q *quorate) system { return near{q} }, k.clients, k.stores)
		}
	}
	for _, r := range reads {
		b.reading(ctx, r)
	}
	b.stop()
}

// serviceCases are the rows about a program that appends from many goroutines.
var serviceCases = []struct {
	callers int
	quick   bool
}{{1, false}, {16, false}, {64, false}, {256, true}}

// serviceRow returns the report row for callers that share a process and a connection.
func serviceRow(callers int) *result {
	r := newResult(topicAppends, fmt.Sprintf("a service with %s", count(callers, "caller")), "acknowledged appends/s").
		note("256 bytes, one store. Each system's own Go client connects to another node in each round; " +
			"Quorate's client batches concurrent appends")
	if callers >= 64 {
		r.goal(atLeast(2, nameAlways), atLeast(1, nameDefault))
	}
	return r
}

// service measures a row of callers that share a connection.
func (b *bench) service(ctx context.Context, row *result, callers int) {
	systems := make([]system, len(b.systems))
	for i, s := range b.systems {
		systems[i] = s
		if q, ok := s.(*quorate); ok {
			systems[i] = library{q}
		}
	}
	node := map[string]int{}
	b.measure(ctx, systems, row, func(s system) (float64, error) {
		at := node[s.name()]
		node[s.name()]++
		return load(ctx, s, row, workload{clients: callers, shared: true, node: at, stores: 1, size: 256}, b.slice)
	})
}

// floorRow is a row that measures the lower bound on the cost of an append.
func floorRow(clients int) *result {
	return newResult(topicAppends,
		fmt.Sprintf("%s, a bare request to another node", count(clients, "client")), "answers/s").
		note("a PING of 256 bytes, which shows what NATS alone costs when the leader is on another node")
}

// nearCases are the rows in which each client connects to the node that leads its store.
var nearCases = []struct{ clients, stores int }{{1, 1}, {64, 1}, {64, busy}}

// nearRow is a row that measures what a client would gain by knowing which node leads.
func nearRow(clients, stores int) *result {
	return newResult(topicAppends, fmt.Sprintf("%s, %s, at the leader's node",
		count(clients, "client"), count(stores, "store")), "acknowledged appends/s").
		note("256 bytes. Each client connects to the node that leads its store")
}

// quorates returns the builds of Quorate that are measured, each converted by the function as.
func (b *bench) quorates(as func(*quorate) system) (list []system) {
	for _, s := range b.systems {
		if q, ok := s.(*quorate); ok {
			list = append(list, as(q))
		}
	}
	return list
}

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// workload describes which clients append to which stores, and through which nodes.
type workload struct {
	clients       int  // each with one request under way
	shared        bool // the clients are callers in one process, and share one connection
	node          int  // node of the first connection; later connections use the next nodes
	first, stores int  // the first store, and the number of stores
	size          int
	random        bool   // see data
	half          bool   // also measure latency at half of the highest rate that was reached
	during        func() // if set, measure while this runs instead of for a fixed time
}

// measured is the result of a workload.
type measured struct {
	rate   float64 // acknowledged appends a second
	cost   cost
	delay  delay
	failed int64
}

// delay is how long appends take, in milliseconds.
type delay struct{ Median, Most float64 }

// load runs clients and returns acknowledged appends per second. It records its other measurements, and any
// errors, in the row.
func load(ctx context.Context, s system, row *result, w workload, length time.Duration) (float64, error) {
	if err := wake(ctx, s, w.first, w.stores); err != nil {
		return 0, err
	}
	conns, err := w.connect(s)
	defer func() {
		for i, conn := range conns {
			if i == 0 || !w.shared {
				conn.close()
			}
		}
	}()
	if err != nil {
		return 0, err
	}
	full, err := w.run(ctx, s, conns, length, 0)
	row.Errors[s.name()] += full.failed
	if err != nil {
		return 0, err
	}
	row.Costs[s.name()] = append(row.Costs[s.name()], full.cost)
	if w.half {
		half, err := w.run(ctx, s, conns, length, full.rate/2)
		row.Errors[s.name()] += half.failed
		if err != nil {
			return 0, err
		}
		row.Full[s.name()] = append(row.Full[s.name()], full.delay)
		row.Half[s.name()] = append(row.Half[s.name()], half.delay)
	}
	return full.rate, nil
}

// connect returns a connection for each client. The caller must close the returned connections,
// even after an error.
func (w workload) connect(s system) (conns []client, err error) {
	for i := range w.clients {
		if w.shared && i > 0 {
			conns = append(conns, conns[0])
			continue
		}
		conn, err := s.client((w.node + i) % 3)
		if err != nil {
			return conns, err
		}
		conns = append(conns, conn)
	}
	return conns, nil
}

// shownFailures is how many failed appends of a run are printed. The report has only their number.
const shownFailures = 3

// run lets all clients append for the given length of time. With a rate, they try to make that many appends
// per second in total. Without one, they append as fast as they can.
func (w workload) run(
	ctx context.Context, s system, conns []client, length time.Duration, rate float64,
) (m measured, err error) {
	events := data{w.size, w.random}.payloads()
	var failed atomic.Int64
	var lastErr atomic.Pointer[error]
	var counting atomic.Bool
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	took := make([][]time.Duration, w.clients)
	var wg sync.WaitGroup
	for i, conn := range conns {
		wg.Go(func() { // exits when ctx is done
			pace := newPace(i, w.clients, rate)
			for n := i; ctx.Err() == nil; n += w.clients {
				began := pace.next(ctx)
				try, stop := context.WithTimeout(ctx, 10*time.Second)
				err := conn.append(try, w.first+n%w.stores, i, events.at(n))
				stop()
				switch {
				case ctx.Err() != nil:
				case err != nil:
					if failed.Add(1) <= shownFailures {
						fmt.Printf("%s: an append to store %d through client %d failed after %s: %v\n",
							s.name(), w.first+n%w.stores, i, time.Since(began).Round(time.Millisecond), err)
					}
					lastErr.Store(&err)
					wait(ctx, time.Millisecond)
				case counting.Load():
					took[i] = append(took[i], time.Since(began))
				}
			}
		})
	}
	wait(ctx, length/4) // until the load is steady
	counting.Store(true)
	began, nodes, own := time.Now(), s.nodes().cpuOfEach(), ownCPU()
	if w.during != nil {
		w.during()
	} else {
		wait(ctx, length)
	}
	counting.Store(false)
	lasted := time.Since(began)
	own = ownCPU() - own
	var together, busiest time.Duration
	for i, cpu := range s.nodes().cpuOfEach() {
		together, busiest = together+cpu-nodes[i], max(busiest, cpu-nodes[i])
	}
	cancel()
	wg.Wait()
	m.failed = failed.Load()
	all := slices.Concat(took...)
	if len(all) == 0 {
		err := errors.New("no answer")
		if last := lastErr.Load(); last != nil {
			err = *last
		}
		return m, fmt.Errorf("no append was acknowledged in %s: %w", lasted.Round(time.Millisecond), err)
	}
	n := int64(len(all))
	m.rate, m.delay = float64(n)/lasted.Seconds(), delayOf(all)
	m.cost = cost{Nodes: micros(together, n), Clients: micros(own, n), Busiest: micros(busiest, n)}
	return m, nil
}

// pace schedules a client's appends.
type pace struct {
	every time.Duration // 0 means as soon as the previous append is acknowledged
	due   time.Time
}

// newPace spreads the clients' appends evenly.
func newPace(client, clients int, rate float64) *pace {
	if rate == 0 {
		return &pace{}
	}
	every := time.Duration(float64(clients) / rate * float64(time.Second))
	return &pace{every, time.Now().Add(every * time.Duration(client) / time.Duration(clients))}
}

// next waits until the next append is due, and returns the time from which its latency counts. If the
// previous append took too long, that is the due time, because a real user would have waited too.
func (p *pace) next(ctx context.Context) time.Time {
	if p.every == 0 {
		return time.Now()
	}
	due := p.due
	p.due = due.Add(p.every)
	if late := time.Until(due); late > 0 {
		wait(ctx, late)
		return time.Now()
	}
	return due
}

func delayOf(took []time.Duration) delay {
	slices.Sort(took)
	at := func(share float64) float64 { return took[int(share*float64(len(took)-1))].Seconds() * 1000 }
	return delay{at(0.5), at(0.99)}
}

// micros returns d divided by n, in microseconds.
func micros(d time.Duration, n int64) float64 { return float64(d.Nanoseconds()) / 1e3 / float64(n) }

package main

import (
	"context"
	"fmt"
	"os"
	"strings"
)

// counts is what a node has done. Unlike processor time, these repeat almost exactly, so they show small gains.
type counts struct{ Allocations, Bytes, ReadsAndWrites float64 }

// counts returns the average of the three nodes since they began. It does not ask /metrics, which allocates
// much for each store.
func (q *quorate) counts(ctx context.Context) (c counts, _ error) {
	for i := range 3 {
		heap, err := get(ctx, "http://"+q.addr(i, 3)+"/debug/pprof/heap?debug=1")
		if err != nil {
			return c, err
		}
		io, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", q.cmds[i].Process.Pid))
		if err != nil {
			return c, err
		}
		c.Allocations += numberAfter(heap, "\n# Mallocs = ") / 3
		c.Bytes += numberAfter(heap, "\n# TotalAlloc = ") / 3
		c.ReadsAndWrites += (numberAfter(io, "syscr: ") + numberAfter(io, "syscw: ")) / 3
	}
	return c, nil
}

// per returns the growth since before for each of n appends.
func (c counts) per(before counts, n float64) counts {
	return counts{
		(c.Allocations - before.Allocations) / n, (c.Bytes - before.Bytes) / n,
		(c.ReadsAndWrites - before.ReadsAndWrites) / n,
	}
}

func numberAfter(text []byte, label string) (n float64) {
	_, after, _ := strings.Cut(string(text), label)
	fmt.Sscan(after, &n)
	return n
}

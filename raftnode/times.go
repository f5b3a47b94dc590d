package raftnode

import (
	"time"

	"github.com/quorate/quorate/internal/base/timing"
)

// LogWrites returns how long the writes of the shared log have taken, each with its fsync.
func (n *Node) LogWrites() *timing.Histogram { return n.logWrites }

// applied is the Machine's result for an entry, as raft returns it to the proposer.
type applied struct {
	result any
	took   time.Duration // the time taken to apply the entry's whole batch
}

// timed wraps each result with the time that applying the batch took.
func timed(results []any, took time.Duration) []any {
	notes := make([]applied, len(results))
	for i, result := range results {
		notes[i] = applied{result, took}
		results[i] = &notes[i]
	}
	return results
}

// Applying returns how long it took to apply the entry, together with those that were applied with
// it. It is known when Wait has returned a result.
func (p *Proposal) Applying() time.Duration { return p.applying }

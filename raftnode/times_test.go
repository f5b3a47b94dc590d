package raftnode

import (
	"testing"

	"github.com/quorate/quorate/internal/base/timing"
)

// BenchmarkTimed measures the cost of timing the application of an entry.
func BenchmarkTimed(b *testing.B) {
	var result any = 1
	for b.Loop() {
		began := timing.Now()
		timed([]any{result}, timing.Now().Since(began))
	}
}

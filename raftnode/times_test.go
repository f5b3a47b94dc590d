package raftnode

import (
	"testing"

	"github.com/quorate/quorate/internal/base/timing"
)

// BenchmarkTimed is what it costs an entry that its application is measured.
func BenchmarkTimed(b *testing.B) {
	var result any = 1
	for b.Loop() {
		began := timing.Now()
		timed([]any{result}, timing.Now().Since(began))
	}
}

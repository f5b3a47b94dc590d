package replica

import (
	"fmt"
	"testing"

	"github.com/quorate/quorate/internal/base/timing"
)

// BenchmarkStages measures the cost of timing an append, for entries of various numbers of appends.
func BenchmarkStages(b *testing.B) {
	for _, n := range []int{1, 10, 100} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			times := new(Times)
			batch := make([]pending, n)
			for range (b.N + n - 1) / n {
				for i := range batch {
					batch[i].came, batch[i].since = 1, timing.Now() // as the batcher's add does
				}
				e := entry{proposed: batch[n-1].since}
				s := stages{entry: &e, taken: timing.Now()}
				for i := range batch {
					s.record(&batch[i])
				}
				s.answered(times)
			}
		})
	}
}

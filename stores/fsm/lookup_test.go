package fsm

import (
	"fmt"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
)

// An id is found in memory and on disk, also while events are applied.
func TestPositionOf(t *testing.T) {
	f := openNew(t)
	finds := func(id, source string, want uint64) {
		if got, err := f.PositionOf(id, source); got != want || err != nil {
			t.Errorf("%q of %q is at %d, %v; want %d", id, source, got, err, want)
		}
	}
	sourced := cmd("b", api.ExpectAny, "2")
	sourced.Events[0].Metadata = []byte(`{"ce-source":"/till"}`)
	sourced.SetOrigins()
	mustApply(t, f, sourced)
	var readers sync.WaitGroup
	for p := uint64(2); p < 100; p++ {
		mustApply(t, f, cmd("a", api.ExpectAny, fmt.Sprint(p)))
		readers.Go(func() { finds(fmt.Sprint(p), "", p) })
		if p == 50 {
			if err := f.Flush(); err != nil {
				t.Fatal(err)
			}
		}
	}
	readers.Wait()
	finds("2", "", 2)
	finds("2", "/till", 1)
	finds("3", "/till", 0)
	finds("100", "", 0)
}

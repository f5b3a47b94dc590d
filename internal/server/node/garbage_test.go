package node

import (
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

func TestGCPercent(t *testing.T) {
	for _, row := range []struct {
		lives int64
		want  int
	}{{0, mostPercent}, {1 << 20, mostPercent}, {16 << 20, 400}, {32 << 20, 200}, {64 << 20, 100}, {1 << 30, 100}} {
		if got := gcPercent(row.lives); got != row.want {
			t.Errorf("with %d bytes alive: %d, want %d", row.lives, got, row.want)
		}
	}
	if scannedBytes() == 0 {
		t.Error("the runtime does not say what lives: its metrics have other names now")
	}
}

// As the live heap grows, the GC percentage is adjusted over the next collections.
func TestGCPercentFollows(t *testing.T) {
	before := debug.SetGCPercent(mostPercent)
	defer debug.SetGCPercent(before)
	retuneGC(mostPercent)
	kept := make([]byte, 2*headroom)
	deadline := time.Now().Add(20 * time.Second)
	for {
		runtime.GC()
		got := debug.SetGCPercent(leastPercent)
		debug.SetGCPercent(got)
		if got == leastPercent {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("with %d MB alive the percentage is %d, want %d", len(kept)>>20, got, leastPercent)
		}
	}
	runtime.KeepAlive(kept)
}

// Garbage counts as unused memory until it is returned to the operating system.
func TestUnusedBytes(t *testing.T) {
	// Turn the collector off, so that the garbage stays until it is released.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	for range 2 * worthGiving >> 20 {
		runtime.KeepAlive(make([]byte, 1<<20))
	}
	before := unusedBytes()
	debug.FreeOSMemory()
	if after := unusedBytes(); before < worthGiving || after >= worthGiving {
		t.Errorf("%d bytes are unused, and %d once they are given back", before, after)
	}
}

func TestMemoryIsGivenBackWhenTheProcessIsQuiet(t *testing.T) {
	for _, row := range []struct {
		allocated, lives, unused int64 // MiB
		want                     bool
	}{{1, 10, 50, true}, {1, 10, 5, false}, {8, 10, 50, false}, {8, 1000, 500, true}, {100, 1000, 500, false}} {
		if got := givesBack(row.allocated<<20, row.lives<<20, row.unused<<20); got != row.want {
			t.Errorf("%+v: %v", row, got)
		}
	}
	if bytesOf("/gc/heap/allocs") == 0 {
		t.Error("the runtime does not say what was allocated")
	}
}

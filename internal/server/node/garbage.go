package node

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

const (
	// headroom is how much garbage may accumulate when the live heap is small. With Go's default, a node with
	// one busy store would collect several times a second. No fixed percentage works: 400 would let a node
	// with thousands of stores use five times its live heap.
	headroom                  = 64 << 20
	leastPercent, mostPercent = 100, 1600

	quietFor    = 10 * time.Second // after this long with few allocations, unused memory is returned to the system
	worthGiving = 16 << 20         // fewer unused bytes are not worth returning to the system
)

// tuneGC tunes the process's garbage collector, except where environment variables already do.
var tuneGC = sync.OnceFunc(func() {
	limitMemory()
	if os.Getenv("GOGC") != "" {
		return
	}
	debug.SetGCPercent(mostPercent)
	retuneGC(mostPercent)
	go func() { // ends with the process
		allocated := int64(0)
		for range time.Tick(quietFor) {
			before := allocated
			allocated = bytesOf("/gc/heap/allocs")
			if givesBack(allocated-before, scannedBytes(), unusedBytes()) {
				debug.FreeOSMemory()
			}
		}
	}()
})

// retuneGC sets the percentage after every collection. A timer would be too late
// for a heap that grows fast.
func retuneGC(percent int) {
	runtime.AddCleanup(new(*byte), func(percent int) { // the next collection frees the object
		if next := gcPercent(scannedBytes()); max(next-percent, percent-next) > percent/8 {
			debug.SetGCPercent(next) // stops the world for a moment
			percent = next
		}
		retuneGC(percent)
	}, percent)
}

// givesBack reports whether returning memory to the system is worth a collection. A busy node would soon need
// the memory again.
func givesBack(allocated, lives, unused int64) bool {
	return allocated < max(4<<20, lives/32) && unused >= worthGiving
}

// gcPercent returns the GOGC that allows headroom bytes of garbage, or as much as the live heap if that is
// more.
func gcPercent(lives int64) int {
	return int(max(leastPercent, min(mostPercent, headroom*100/max(lives, 1))))
}

// scannedBytes is what GOGC is a percentage of.
func scannedBytes() int64 {
	return bytesOf("/gc/heap/live") + bytesOf("/gc/scan/stack") + bytesOf("/gc/scan/globals")
}

// unusedBytes returns the size of the garbage, plus the memory that the runtime retains for future
// allocations.
func unusedBytes() int64 {
	return bytesOf("/memory/classes/heap/free") + bytesOf("/memory/classes/heap/objects") - bytesOf("/gc/heap/live")
}

// bytesOf returns a metric of the runtime, or 0 if it is unknown.
func bytesOf(metric string) int64 {
	s := []metrics.Sample{{Name: metric + ":bytes"}}
	metrics.Read(s)
	if s[0].Value.Kind() != metrics.KindUint64 {
		return 0
	}
	return int64(s[0].Value.Uint64())
}

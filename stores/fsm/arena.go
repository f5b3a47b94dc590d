package fsm

// arena hands out memory for records from larger chunks, which saves allocations. A record keeps its whole chunk alive.
type arena struct {
	chunk []byte
	taken int // bytes so far
}

// The first chunk is small, for a read of one event.
const (
	firstChunk = 1 << 10
	lastChunk  = 64 << 10
)

// take returns n zeroes, which are never handed out again.
func (a *arena) take(n int) []byte {
	if cap(a.chunk)-len(a.chunk) < n {
		a.chunk = make([]byte, 0, max(n, min(lastChunk, max(firstChunk, 2*cap(a.chunk)))))
	}
	start := len(a.chunk)
	a.chunk, a.taken = a.chunk[:start+n], a.taken+n
	return a.chunk[start : start+n : start+n]
}

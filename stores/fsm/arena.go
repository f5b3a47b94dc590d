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
	a.chunk = withRoom(a.chunk, n, firstChunk, lastChunk)
	start := len(a.chunk)
	a.chunk, a.taken = a.chunk[:start+n], a.taken+n
	return a.chunk[start : start+n : start+n]
}

// withRoom returns the chunk if n more bytes fit, or else a new one. Chunks double in size from first to last.
func withRoom(chunk []byte, n, first, last int) []byte {
	if cap(chunk)-len(chunk) >= n {
		return chunk
	}
	return make([]byte, 0, max(n, min(last, max(first, 2*cap(chunk)))))
}

package client

import "testing"

// The next request waits for callers that were answered, but not for callers that had given up.
func TestGathererAwaitsWhoWakes(t *testing.T) {
	g := &gatherer{}
	first, second, gone := &gathered{sent: true}, &gathered{sent: true}, &gathered{sent: true}
	g.leave(gone)
	g.wake([]*gathered{first, gone, second})
	g.leave(first)
	if g.free() {
		t.Error("a request may go before the second caller has woken")
	}
	g.leave(second)
	if !g.free() {
		t.Error("no request may go, though all have woken")
	}
}

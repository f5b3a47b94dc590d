package route

import (
	"sync"

	"github.com/quorate/quorate/api"
)

// Shares divides a number of things, slots or bytes, among stores without fixed portions: a store
// may have as many as are free. One store alone gets half of them; n busy stores get a part of n+1
// each, and as much stays free for a store that was quiet. So a new store finds room, however
// many requests the others have waiting.
type Shares struct {
	mu   sync.Mutex // guards what follows
	free int
	used map[string]int
}

// NewShares divides n things.
func NewShares(n int) *Shares { return &Shares{free: n, used: make(map[string]int)} }

// Acquire gives the store n more, or reports how many it has.
func (s *Shares) Acquire(store string, n int) (used int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if used = s.used[store]; used+n > s.free {
		return used, false
	}
	s.free -= n
	s.used[store] = used + n
	return used + n, true
}

// Release takes n back.
func (s *Shares) Release(store string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free += n
	if s.used[store] -= n; s.used[store] == 0 {
		delete(s.used, store)
	}
}

// NoSlot refuses a request of a store that has used up its share of a node's slots.
func NoSlot(node, store string, used int) *api.Error {
	return api.ErrOverloaded.With("node %s has %d requests of store %s under way, as many as there is room for all other stores; retry, or reach another node", node, used, store)
}

package fsm

import (
	"slices"

	"github.com/quorate/quorate/api"
)

// keyChange is the newest entry in the log of changed keys, which lets a backup read only what has changed. The log is
// only in memory, and an entry never changes.
//
// An entry has what it added to state.keySum. Subtracting entries until the sum is that of an earlier History thus
// proves that no other key differs, whatever has happened to the replica or the cluster in between.
type keyChange struct {
	key     string
	added   uint64
	earlier *keyChange
	length  int // of the log that ends here
}

// Bounds on the number of changes that the log keeps. It has room for twice as many, so that it is rarely cut.
const (
	fewestKeyChanges = 128
	mostKeyChanges   = 1 << 16
)

// logKey adds a change to the sum of the keys, and to the log. It retains the string key.
func (a *applier) logKey(key string, added uint64) {
	a.st.keySum += added
	log, keep := a.st.keyLog, uint64(fewestKeyChanges)
	if a.f.backedUp.Load() { // reading all keys must cost no more than the changes that overflow the log
		keep = min(mostKeyChanges, 8*(keep+a.st.keys))
	}
	if log != nil && uint64(log.length) >= 2*keep {
		log = log.newest(int(keep))
	}
	a.st.keyLog = log.then(key, added)
}

func (c *keyChange) then(key string, added uint64) *keyChange {
	if c == nil {
		return &keyChange{key, added, nil, 1}
	}
	if key == c.key {
		key = c.key // share the memory
	}
	return &keyChange{key, added, c, c.length + 1}
}

// newest returns a log with only the last n changes.
func (c *keyChange) newest(n int) (log *keyChange) {
	kept := make([]*keyChange, 0, n)
	for ; len(kept) < n; c = c.earlier {
		kept = append(kept, c)
	}
	for _, c := range slices.Backward(kept) {
		log = log.then(c.key, c.added)
	}
	return log
}

// changedKeys returns, in order, the keys that may differ from those of the History. ok is false if the log does not
// reach back to it.
func (s *state) changedKeys(since api.History) (keys []string, ok bool) {
	then, known := since.KeySum()
	sum := s.keySum
	for c := s.keyLog; known && c != nil && sum != then; c = c.earlier {
		keys, sum = append(keys, c.key), sum-c.added
	}
	slices.Sort(keys)
	return slices.Compact(keys), known && sum == then
}

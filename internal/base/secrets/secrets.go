// Package secrets keeps values under random names for a while: tickets and sessions of the console.
//
// The invariant: one user's entries never push out those of another.
package secrets

import (
	"crypto/rand"
	"crypto/sha256"
	"sync"
	"time"
)

// Table holds values that can be looked up only with their secret. It may be used concurrently.
type Table[V any] struct {
	life    time.Duration
	perUser int

	mu      sync.Mutex                     // guards entries
	entries map[[sha256.Size]byte]entry[V] // by hash, so that the timing of a lookup reveals nothing
}

type entry[V any] struct {
	user  string
	value V
	until time.Time
}

// NewTable returns a table whose entries expire after life. If a user exceeds perUser entries, the oldest is
// removed.
func NewTable[V any](life time.Duration, perUser int) *Table[V] {
	return &Table[V]{life: life, perUser: perUser, entries: map[[sha256.Size]byte]entry[V]{}}
}

// Add stores the value, and returns its secret.
func (t *Table[V]) Add(user string, value V, now time.Time) (secret string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var oldest [sha256.Size]byte
	own := 0
	for key, e := range t.entries {
		if !now.Before(e.until) {
			delete(t.entries, key)
		} else if e.user == user {
			own++
			if own == 1 || e.until.Before(t.entries[oldest].until) {
				oldest = key
			}
		}
	}
	if own >= t.perUser {
		delete(t.entries, oldest)
	}
	secret = rand.Text()
	t.entries[sha256.Sum256([]byte(secret))] = entry[V]{user, value, now.Add(t.life)}
	return secret
}

// Get returns the value of the secret.
func (t *Table[V]) Get(secret string, now time.Time) (V, bool) { return t.find(secret, now, false) }

// Take is like Get, but also removes the entry.
func (t *Table[V]) Take(secret string, now time.Time) (V, bool) { return t.find(secret, now, true) }

func (t *Table[V]) find(secret string, now time.Time, take bool) (value V, found bool) {
	key := sha256.Sum256([]byte(secret))
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.entries[key]
	if take {
		delete(t.entries, key)
	}
	if !now.Before(e.until) {
		return value, false
	}
	return e.value, true
}

package archive

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// Key identifies a store among all that have had its name.
type Key struct {
	Store       string `json:"store"`
	Incarnation uint64 `json:"incarnation"`
}

func compareKeys(a, b Key) int {
	return cmp.Or(cmp.Compare(a.Store, b.Store), cmp.Compare(a.Incarnation, b.Incarnation))
}

// Life is what a backup knows of one store.
type Life struct {
	Key
	Created time.Time `json:"created"`
	Deleted time.Time `json:"deleted,omitzero"`
	Erased  time.Time `json:"erased,omitzero"`

	// Erasures are those of its streams. A pack has only those that are new.
	Erasures []api.Erasure `json:"erasures,omitempty"`
	Listed   uint64        `json:"listed,omitempty"` // the number of the last erasure that was read
	// Settled is set once a deleted store was asked for its last erasures, and Partial if that has failed.
	Settled bool `json:"settled,omitempty"`
	Partial bool `json:"partial,omitempty"`

	// Until is, for a deleted store, a time by which every acknowledged write is in the backup.
	Until time.Time `json:"until,omitzero"`

	// The rest is only for a continuous backup.
	Base    *Base             `json:"base,omitempty"`    // nil until the store has a backup
	Tip     client.BackupMark `json:"tip,omitzero"`      // the newest state that sections reach from Base
	Options uint64            `json:"options,omitempty"` // the hash of the store's options in that state
	Renew   bool              `json:"renew,omitempty"`   // a full backup is due at once
	Broken  bool              `json:"broken,omitempty"`  // no section can continue Tip
}

// ExistsAt reports whether the store existed at the time, or exists if that is zero.
func (l *Life) ExistsAt(at time.Time) bool {
	return l.Deleted.IsZero() && at.IsZero() ||
		!at.IsZero() && !l.Created.After(at) && (l.Deleted.IsZero() || l.Deleted.After(at))
}

// AddErasures adds the erasures that it does not have yet, and returns those.
func (l *Life) AddErasures(list []api.Erasure) (added []api.Erasure) {
	if len(list) == 0 {
		return nil
	}
	fresh := make(map[api.Digest]bool, len(list))
	for _, e := range list {
		fresh[e.Hash] = true
	}
	for _, e := range l.Erasures {
		delete(fresh, e.Hash)
	}
	added = slices.DeleteFunc(slices.Clone(list), func(e api.Erasure) (known bool) {
		known, fresh[e.Hash] = !fresh[e.Hash], false
		return known
	})
	l.Erasures = append(l.Erasures, added...)
	return added
}

// Base is the state with which a store's sections begin.
type Base struct {
	// Object is the full backup. If it is empty, the sections begin with the store's creation.
	Object string            `json:"object,omitempty"`
	Size   int64             `json:"size,omitempty"`
	SHA256 string            `json:"sha256,omitempty"` // see client.BackupFile
	Mark   client.BackupMark `json:"mark,omitzero"`
	// Since is the time of the first pack with a section that continues it. It is zero until the store changes.
	Since time.Time `json:"since,omitzero"`
}

// Catalogue is what a backup knows of a cluster's stores.
type Catalogue struct {
	Cluster string
	Stores  []string // the patterns that its writer may back up
	// Point is a time by which every acknowledged write is in the backup, except for the stores in Behind, which has
	// an earlier time for each.
	Point      time.Time
	Behind     map[string]time.Time
	Recipients []string // the public keys that new objects are encrypted to
	Lives      map[Key]*Life
}

// NewCatalogue returns the catalogue of a backup that has nothing.
func NewCatalogue(cluster string) *Catalogue {
	return &Catalogue{Cluster: cluster, Lives: make(map[Key]*Life)}
}

// Sorted returns the lives by name and incarnation.
func (c *Catalogue) Sorted() []*Life {
	lives := make([]*Life, 0, len(c.Lives))
	for _, key := range slices.SortedFunc(maps.Keys(c.Lives), compareKeys) {
		lives = append(lives, c.Lives[key])
	}
	return lives
}

// ByName returns the lives of each name, oldest first.
func (c *Catalogue) ByName() map[string][]*Life {
	names := make(map[string][]*Life)
	for _, l := range c.Sorted() {
		names[l.Store] = append(names[l.Store], l)
	}
	return names
}

// CoverOf returns a time by which every acknowledged write of the store is in the backup.
func (c *Catalogue) CoverOf(store string) time.Time {
	if since, behind := c.Behind[store]; behind {
		return since
	}
	return c.Point
}

// Index returns the index of an object that has the whole catalogue.
func (c *Catalogue) Index() *Index {
	x := &Index{Cluster: c.Cluster, Stores: c.Stores, Point: c.Point, Behind: c.Behind, Recipients: c.Recipients}
	for _, l := range c.Sorted() {
		x.Lives = append(x.Lives, *l)
	}
	return x
}

// Apply adds what an object of the log has changed. at is that object's time.
func (c *Catalogue) Apply(changes *Changes, at time.Time) {
	for _, l := range changes.Lives {
		if old := c.Lives[l.Key]; old != nil && old.Created.Equal(l.Created) {
			old.AddErasures(l.Erasures)
			l.Erasures = old.Erasures
		}
		c.Lives[l.Key] = &l
	}
	for _, s := range changes.Sections {
		if l := c.Lives[s.Key]; l != nil && l.Base != nil {
			l.Advance(s.To, at)
		}
	}
}

// Advance records that the pack with the given time has a section which leads to the state.
func (l *Life) Advance(to client.BackupMark, pack time.Time) {
	if l.Tip = to; l.Base.Since.IsZero() {
		base := *l.Base // others may hold the pointer
		base.Since, l.Base = pack, &base
	}
}

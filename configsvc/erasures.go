package configsvc

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/replica"
)

// An erasure is recorded as the field Erased in a change of the store's record. That change is a deletion,
// which is repeated if the store was deleted before, or an otherwise empty update if a later store has the
// name. So one event both deletes and erases. Clients of 0.3.0 read such a change correctly, and ignore the
// field.

// life identifies one store among those of its name.
type life struct {
	id, incarnation uint64
	created         time.Time
}

// erasure is the record of an erasure, with the incarnations that it erases and no earlier erasure did.
type erasure struct {
	api.StoreErasure
	lives   []life
	earlier *Erasure // of the same name, or nil
}

// erasures is the part of the projection that tracks erased stores.
type erasures struct {
	list   []erasure         // by position; only appended to, so a slice of it can be read without a lock
	newest map[string]int    // by name: the index in list
	left   map[string][]life // by name: deleted and not erased, oldest first
}

// ended records that the entry's store is deleted.
func (x *erasures) ended(e *entry) {
	if x.left == nil {
		x.left, x.newest = make(map[string][]life), make(map[string]int)
	}
	x.left[e.name] = append(x.left[e.name], life{e.id, e.incarnation, e.created})
}

// erase records an erasure. It covers only stores that are deleted, regardless of record.Incarnation.
func (x *erasures) erase(record api.StoreErasure) {
	left := x.left[record.Store]
	n := upTo(left, record.Incarnation)
	if n == 0 {
		return
	}
	e := erasure{StoreErasure: record, lives: left[:n:n]}
	if i, again := x.newest[record.Store]; again {
		e.earlier = new(x.list[i].described())
	}
	x.newest[record.Store], x.list = len(x.list), append(x.list, e)
	x.left[record.Store] = left[n:]
	if n == len(left) {
		delete(x.left, record.Store)
	}
}

func (e *erasure) described() Erasure {
	return Erasure{StoreErasure: e.StoreErasure, Created: e.lives[0].created, earlier: e.earlier}
}

// upTo returns how many of lives have at most the given incarnation.
func upTo(lives []life, incarnation uint64) int {
	if i := slices.IndexFunc(lives, func(l life) bool { return l.incarnation > incarnation }); i >= 0 {
		return i
	}
	return len(lives)
}

// of returns the newest erasure of the name.
func (x *erasures) of(name string) (api.StoreErasure, bool) {
	if i, ok := x.newest[name]; ok {
		return x.list[i].StoreErasure, true
	}
	return api.StoreErasure{}, false
}

// after returns the erasures after the position.
func (x *erasures) after(position uint64) []erasure {
	i, found := slices.BinarySearchFunc(x.list, position, func(e erasure, p uint64) int {
		return cmp.Compare(e.Position, p)
	})
	if found {
		i++
	}
	return x.list[i:]
}

// forManager returns the stores that were erased after the position.
func (x *erasures) forManager(position uint64) (all []stores.Erased) {
	for _, e := range x.after(position) {
		for _, l := range e.lives {
			all = append(all, stores.Erased{
				Group: replica.Spec{ID: l.id, Incarnation: l.incarnation}.Group(), Name: e.Store, Position: e.Position,
			})
		}
	}
	return all
}

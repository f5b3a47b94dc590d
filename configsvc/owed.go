package configsvc

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// This file decides which followers owe the erasure of a store. It goes by the config store alone.

// Erasure is the newest erasure of a name.
type Erasure struct {
	api.StoreErasure
	Created time.Time // of the oldest store that it has erased
	earlier *Erasure  // of the same name, or nil
}

// FirstCreated returns when the oldest store of the name was created that this erasure or an earlier one has erased.
func (e *Erasure) FirstCreated() time.Time {
	for e.earlier != nil {
		e = e.earlier
	}
	return e.Created
}

// concerning yields each follower with the newest erasure of the name in whose stores it counts. That is not e for
// one whose user has lost its role since an earlier erasure.
func (e *Erasure) concerning(followers FollowerList) iter.Seq2[*Follower, Erasure] {
	return func(yield func(*Follower, Erasure) bool) {
		for _, f := range followers {
			own := e
			for own != nil && !f.Counts(own.Store, own.Created) {
				own = own.earlier
			}
			if own != nil && !yield(f, *own) {
				return
			}
		}
	}
}

// Standing is what the configuration says of a name, at one position.
type Standing struct {
	Incarnation uint64 // of the newest store; 0 if there never was one
	Created     time.Time
	Origin      time.Time // Created or, for a restored store, that of the oldest store of the name not erased by then
	Deleted     time.Time // when the oldest store of the name was created that is deleted and not erased; zero if none
	Exists      bool
	Restored    bool    // the newest store was created for a backup
	Erasure     Erasure // the zero value if no store of the name was erased
}

// Standing returns what this node's copy of the configuration says of the name.
func (x *Eraser) Standing(name string) (st Standing) {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	if i, erased := x.s.state.erasures.newest[name]; erased {
		st.Erasure = x.s.state.erasures.list[i].described()
	}
	if e := x.s.state.entries[name]; e != nil {
		st.Incarnation, st.Created, st.Origin, st.Exists = e.incarnation, e.created, e.created, !e.deleted
		if left := x.s.state.erasures.left[name]; len(left) > 0 {
			st.Deleted = left[0].created
		}
		if st.Restored = len(e.sameAs) > 0; st.Restored {
			st.Origin = cmp.Or(st.Deleted, e.created)
			for was := &st.Erasure; was != nil && was.Time.After(e.created); was = was.earlier {
				st.Origin = slices.MinFunc([]time.Time{st.Origin, was.Created}, time.Time.Compare)
			}
		}
	}
	return st
}

// Since returns the names of the stores that were erased after a position, this node's position, and a channel
// that is closed when that changes.
func (x *Eraser) Since(position uint64) (names []string, now uint64, changed <-chan struct{}) {
	x.s.mu.Lock()
	list, now, changed := x.s.state.erasures.after(position), x.s.state.position, x.s.changed.Next()
	x.s.mu.Unlock()
	for _, e := range list {
		names = append(names, e.Store)
	}
	return names, now, changed
}

// OldestUnrecorded returns when the oldest erased store of the pattern was created, among those that followers may have
// read before the cluster began to register them. It returns the zero time if there is none.
func (x *Eraser) OldestUnrecorded(pattern string) (created time.Time) {
	x.s.mu.Lock()
	list, upgraded := x.s.state.erasures.list, x.s.state.upgraded
	x.s.mu.Unlock()
	for _, e := range list {
		if at := e.lives[0].created; at.Before(cmp.Or(created, upgraded)) && api.MatchStore(pattern, e.Store) {
			created = at
		}
	}
	return created
}

// IsDue reports whether the consumer has yet to be told of the erasure.
func (x *Eraser) IsDue(to Addressed) (bool, *api.Error) {
	a, err := x.acks(to.Store)
	return x.isDue(&a, to), err
}

func (x *Eraser) isDue(a *acks, to Addressed) bool {
	acknowledged := a.Followers[to.Consumer] >= to.Incarnation && !x.isOfView(to.Store, to.Consumer)
	return !acknowledged && a.Overtaken[to.Consumer] < to.Incarnation
}

// isOfView reports whether the acknowledgements under a name are those of a pattern's view. They then do not count for
// a consumer of that name, nor may it make any.
func (x *Eraser) isOfView(store, name string) bool {
	all, _ := x.s.Followers.All() // an unreadable state is reported as a damaged replica
	newest := x.Standing(store).Erasure
	for f, e := range newest.concerning(all) {
		if f.Name == name && f.View && f.Dropped && e.Position > f.From {
			return true
		}
	}
	return false
}

// Owing is what a follower owes of the erasures of stores.
type Owing struct {
	Stores  int
	Oldest  api.StoreErasure // of those
	Unknown int              // further stores, for whose erasure its state is api.FollowerUnknown
}

// Owed returns the erased stores that each follower has yet to acknowledge.
func (x *Eraser) Owed(followers FollowerList) (map[*Follower]Owing, *api.Error) {
	names, _, _ := x.Since(0)
	slices.Sort(names)
	owed := map[*Follower]Owing{}
	for _, name := range slices.Compact(names) {
		a, err := x.acks(name)
		if err != nil {
			return nil, err
		}
		newest := x.Standing(name).Erasure
		for f, e := range newest.concerning(followers) {
			d := owed[f]
			switch state, _ := a.judge(followers, f, e); state {
			case api.FollowerOwing:
				if d.Stores++; d.Stores == 1 || e.Position < d.Oldest.Position {
					d.Oldest = e.StoreErasure
				}
			case api.FollowerUnknown:
				d.Unknown++
			}
			owed[f] = d
		}
	}
	return owed, nil
}

// stateOf returns the follower's state with respect to the erasure, or "" if the erasure does not concern it.
func (a *acks) stateOf(f *Follower, e Erasure) (state, reason string) {
	switch {
	case a.Followers[f.Name] >= e.Incarnation && (f.Dropped || !f.View): // else another of its name has acknowledged
		return api.FollowerDone, ""
	case e.Position <= f.From, !f.Dropped && !f.View:
		return "", ""
	case !f.Dropped:
		return api.FollowerUnknown, "it does not follow the erasure of stores; a SQL view needs -- on $dropped"
	case a.Overtaken[f.Name] >= e.Incarnation && !f.View:
		return api.FollowerUnknown, "it is not told, since it would forget the later store of this name too; " +
			"remove what it has of the earlier one, and acknowledge that with config.write.erased_ack"
	}
	return api.FollowerOwing, ""
}

// judge is stateOf, with the reasons to doubt an acknowledgement.
func (a *acks) judge(followers FollowerList, f *Follower, e Erasure) (state, reason string) {
	state, reason = a.stateOf(f, e)
	switch doubt := followers.Doubt(f, e.Store, e.Created); {
	case doubt != "" && (state == api.FollowerDone || state == api.FollowerUnknown && f.Dropped):
		return api.FollowerUnknown, doubt
	case !f.View && f.heir.After(e.Time) && state == api.FollowerDone:
		return api.FollowerUnknown, "a retired view of this name may have acknowledged in its place"
	}
	return state, reason
}

// awaited lists the followers that are not known to be done with the erasure.
func (a *acks) awaited(followers FollowerList, newest Erasure) (list []api.ErasureFollower) {
	for f, e := range newest.concerning(followers) {
		one := api.ErasureFollower{Name: f.Name, View: f.View, Pattern: f.Stores}
		one.State, one.Reason = a.judge(followers, f, e)
		if one.State == api.FollowerOwing {
			one.Since = e.Time
		}
		if one.State != "" && one.State != api.FollowerDone && !slices.Contains(list, one) {
			list = append(list, one)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(a.Expected)) {
		if had := a.Expected[name]; a.Followers[name] < had && had <= newest.Incarnation &&
			!slices.ContainsFunc(list, func(f api.ErasureFollower) bool { return f.Name == name }) {
			reason := "the store has listed it, and it has not acknowledged this erasure"
			if name == UnseenFollowers {
				reason = "no majority could list the store's own subscriptions and views, or one has the name of " +
					"a pattern's follower; once they have forgotten the store, " +
					"acknowledge under this name with config.write.erased_ack"
			}
			list = append(list, api.ErasureFollower{Name: name, State: api.FollowerUnknown, Reason: reason})
		}
	}
	return list
}

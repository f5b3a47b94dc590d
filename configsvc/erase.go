package configsvc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Eraser records and lists the erasures of stores, and which followers have acknowledged them.
type Eraser struct {
	s    *Service
	turn sync.Mutex // held while acks change
}

// errErasedBefore aborts a write that has nothing to erase. It is never sent to a client.
var errErasedBefore = api.ErrBadRequest.With("it was erased before")

// Erase records an erasure. This node must lead the config store. deletion is set if the erasure has also
// deleted the store.
func (x *Eraser) Erase(
	ctx context.Context, name string, r api.StoreEraseRequest,
) (_ *api.StoreEraseResponse, deletion *Result, _ *api.Error) {
	s, res := x.s, &api.StoreEraseResponse{Type: api.TypeStoreErase}
	done, err := s.write(ctx, r.RequestID, []wish{{
		store:    name,
		expected: r.ExpectedVersion,
		decide: func(old entry, exists bool, _ map[string]int) (string, change, *api.Error) {
			last, err := x.lastToErase(name, r, old, exists)
			if err != nil {
				return "", change{}, err
			}
			c := change{Incarnation: old.incarnation, On: old.on, Options: old.options(), Erased: last}
			res.Deleted = exists && last == old.incarnation
			if exists && !res.Deleted {
				c.Members = old.first
				return eventUpdated, c, nil
			}
			return eventDeleted, c, nil
		},
	}})
	if done != nil && errors.Is(err, api.ErrEventIDConflict) { // write takes no erasure for the same request
		if first, ok := x.erasureAt(done.Position); ok && first.Store == name {
			res.Erasure, res.Deleted = first, false
			return res, nil, nil
		}
	}
	res.Changed = err == nil
	if res.Changed {
		err = s.waitFor(ctx, func() bool { return s.state.position >= done.Position })
	}
	if err != nil && err != errErasedBefore {
		return nil, nil, err
	}
	res.Deleted = res.Deleted && res.Changed
	if res.Deleted {
		deletion = done
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	res.Erasure, _ = s.state.erasures.of(name)
	if res.Changed { // return this request's erasure: a later one may have been recorded since
		res.Erasure = s.state.erasures.after(done.Position - 1)[0].StoreErasure
	}
	return res, deletion, nil
}

// erasureAt returns the erasure at a position of the config store, if the change there is one.
func (x *Eraser) erasureAt(position uint64) (_ api.StoreErasure, ok bool) {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	if from := x.s.state.erasures.after(position - 1); len(from) > 0 && from[0].Position == position {
		return from[0].StoreErasure, true
	}
	return api.StoreErasure{}, false
}

// lastToErase returns the newest incarnation that the request covers and that is not erased yet.
func (x *Eraser) lastToErase(name string, r api.StoreEraseRequest, old entry, exists bool) (uint64, *api.Error) {
	limit := cmp.Or(r.Incarnation, old.incarnation)
	switch {
	case old.incarnation == 0:
		return 0, api.ErrConfigNotFound.With("there never was a store %q; nothing was erased; check the name", name)
	case limit > old.incarnation:
		return 0, api.ErrBadRequest.With("store %s has had no incarnation %d; its newest is %d; nothing was erased",
			name, limit, old.incarnation)
	case exists && limit == old.incarnation && !r.Deleted:
		return limit, nil
	}
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	left := x.s.state.erasures.left[name]
	n := upTo(left, limit)
	last, erased := x.s.state.erasures.of(name)
	isLost := limit <= x.s.state.origin.Reserved
	switch isKnown := n > 0 && left[n-1].incarnation == limit || last.Incarnation >= limit; {
	case exists && (!isKnown || isLost) && slices.ContainsFunc(old.sameAs, func(s api.SameAs) bool {
		return s.Incarnation == limit && s.MayName("", name)
	}):
		return 0, api.ErrConfigNotFound.With("incarnation %d of store %s is known here only from a "+
			"backup, which is restored as incarnation %d; nothing was erased; give that one to erase it",
			limit, name, old.incarnation)
	case !isKnown && isLost:
		return 0, api.ErrConfigNotFound.With("this restored cluster has no record of incarnation %d of store %s, "+
			"so it cannot tell followers to forget it; nothing was erased; if you have created a store in its place, "+
			"erase that one, and otherwise remove its data from the followers by hand", limit, name)
	case n > 0:
		return left[n-1].incarnation, nil
	case erased:
		return 0, errErasedBefore
	}
	return 0, api.ErrConfigNotFound.With("there is no deleted store %q up to incarnation %d; nothing was erased; "+
		"the store's history lists its incarnations", name, limit)
}

// Newest returns what the configuration knows of the name's newest erasure. It asks no node.
func (x *Eraser) Newest(ctx context.Context, name string, o api.ReadOptions) (*api.StoreErasedResponse, *api.Error) {
	if err := api.CheckStoreName(name); err != nil {
		return nil, err
	}
	if err := x.s.Catchup(ctx, o); err != nil {
		return nil, err
	}
	res := &api.StoreErasedResponse{Type: api.TypeStoreErased, Followers: []string{}}
	x.s.mu.Lock()
	record, erased := x.s.state.erasures.of(name)
	if e := x.s.state.entries[name]; erased && e.incarnation > record.Incarnation {
		res.Later, res.Exists = e.incarnation, !e.deleted
	}
	x.s.mu.Unlock()
	res.Erasure = record
	if !erased {
		return nil, notErased(name)
	}
	acks, refused := x.acks(name)
	if refused != nil {
		return nil, refused
	}
	for follower, incarnation := range acks.Followers {
		if incarnation >= record.Incarnation {
			res.Followers = append(res.Followers, follower)
		}
	}
	slices.Sort(res.Followers)
	followers, refused := x.s.Followers.All()
	if refused != nil {
		return nil, refused
	}
	res.Awaited = acks.awaited(followers, x.Standing(name).Erasure)
	noted, err := x.s.store.Load().LocalSnapshots(name)
	var status api.BackupStatus
	if err == nil && noted[name] != nil {
		err = json.Unmarshal(noted[name], &status)
	}
	if status.Last != nil && status.Last.Incarnation <= record.Incarnation {
		res.Backup = status.Last
	}
	jobs, unread := x.s.BackupJobs.All()
	for _, job := range jobs {
		if (api.Grant{Stores: job.Stores}).Covers(name) {
			res.Continuous = append(res.Continuous, job.Destination)
		}
	}
	err = errors.Join(err, unread)
	return res, api.AsError(err)
}

func notErased(name string) *api.Error {
	return api.ErrConfigNotFound.With("no store %q was erased; check the name", name)
}

// List returns a page of the erasures of the stores that the requesting user may see.
func (x *Eraser) List(
	ctx context.Context, r api.StoreErasuresRequest, sees func(store string) bool,
) (*api.StoreErasuresResponse, *api.Error) {
	s, began := x.s, time.Now()
	limit, err := replica.CheckPage(r.Limit, r.WaitMS, false)
	if err = cmp.Or(err, r.Check()); err == nil {
		err = s.Catchup(ctx, r.ReadOptions)
	}
	if err == nil {
		err = s.store.Load().Beyond(ctx, r.After)
	}
	if err != nil {
		return nil, err
	}
	for r.Limit = min(limit, api.MaxErasures); ; {
		res, err := x.page(r, sees)
		wait := r.WaitMS - int(time.Since(began).Milliseconds())
		if err != nil || len(res.Erasures) > 0 || !res.End || wait <= 0 {
			return res, err
		}
		// Wait by reading the config store: that wait ends when the node stops, and releases the request's
		// memory budget.
		r.After = res.Next
		news, err := s.store.Load().ReadAll(ctx, api.ReadAllRequest{
			Consistency: api.Local, After: &r.After, Limit: 1, WaitMS: wait,
		})
		if err != nil || len(news.Events) == 0 {
			return res, err
		}
		if err := s.waitFor(ctx, func() bool { return s.state.position > r.After }); err != nil {
			return nil, err
		}
	}
}

// mostLookedUp bounds the stores whose followers are read for one page.
const mostLookedUp = 10_000

func (x *Eraser) page(
	r api.StoreErasuresRequest, sees func(store string) bool,
) (*api.StoreErasuresResponse, *api.Error) {
	x.s.mu.Lock()
	list, position := x.s.state.erasures.after(r.After), x.s.state.position
	x.s.mu.Unlock()
	res := &api.StoreErasuresResponse{Type: api.TypeStoreErasures, Erasures: []api.StoreErasure{}}
	asked, lookedUp := api.Grant{Stores: []string{cmp.Or(r.Stores, "*")}}, 0
	for _, e := range list {
		if !asked.Covers(e.Store) || !sees(e.Store) {
			continue
		}
		if len(res.Erasures) == r.Limit || lookedUp == mostLookedUp {
			return res, nil
		}
		res.Next = e.Position
		if r.Follower != "" {
			acks, err := x.acks(e.Store)
			if err != nil {
				return nil, err
			}
			lookedUp++
			if acks.Followers[r.Follower] >= e.Incarnation {
				continue
			}
		}
		res.Erasures = append(res.Erasures, e.StoreErasure)
	}
	res.Next, res.End = max(r.After, position), true
	return res, nil
}

package sqlview

import (
	"context"
	"sync"

	"github.com/quorate/quorate/api"
)

// watchErasedStores sends erased stores to s.erasedStores until stop is called, for a view whose file has no
// $dropped heading. Such a view's tables keep the rows of an erased store, but the user cannot be expected to
// clean quorate.parked.
func (s *session) watchErasedStores(ctx context.Context) (stop func()) {
	if s.File.follows(api.DroppedType) || !s.Park && s.record.Parked == 0 {
		return func() {}
	}
	s.erasedStores = make(chan api.StoreErasure, api.MaxErasures)
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { // exits when stop is called
		for e := range s.Client.FollowStoreErasures(ctx, s.Store, "") {
			select {
			case s.erasedStores <- e:
			case <-ctx.Done():
			}
		}
	})
	return func() { cancel(); watcher.Wait() }
}

// unparkErased deletes the parked events of the stores in erasedStores, and returns the stores that had any.
func (s *session) unparkErased(ctx context.Context) (unparked []string, err error) {
	var stores []string
	var incarnations []uint64
	for range len(s.erasedStores) {
		e := <-s.erasedStores
		stores, incarnations = append(stores, e.Store), append(incarnations, e.Incarnation)
	}
	if len(stores) == 0 {
		return nil, nil
	}
	if own, err := s.inOwnCluster(ctx); !own {
		return nil, err
	}
	err = s.db.transact(ctx, func() error { return s.lease().renew(ctx, s.record) }, func() (err error) {
		unparked, err = s.db.texts(ctx,
			`with gone as (delete from quorate.parked k using unnest($2::text[], $3::bigint[]) e (store, incarnation)
			where k.view = $1 and k.store in (e.store, '')
			and e.incarnation >= coalesce((select p.incarnation from quorate.positions p where p.view = $1 and p.store = e.store), $4)
			returning e.store) select distinct store from gone`, s.record.ID, stores,
			incarnations, s.record.Incarnation)
		return err
	})
	return unparked, err
}

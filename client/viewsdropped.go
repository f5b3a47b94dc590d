package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// This file removes the stores that were deleted or erased from the model of a Views.

// deleted deals with a store that does not exist any more.
func (j *viewJob) deleted(ctx context.Context, v *visit) error {
	s := &v.st.state
	switch {
	case s.Progress == Progress{}:
	case j.Remote != nil:
		return j.drop(ctx, v)
	case j.Drop != nil:
		if err := v.ask(ctx, func(ctx context.Context) error {
			return v.store.checkHad(ctx, s.Incarnation)
		}); err != nil {
			return err
		}
		return j.drop(ctx, v)
	default:
		erased, err := j.purgeIfErased(ctx, v)
		v.change(func() {
			if !erased && err == nil {
				j.kept[v.head.Store] = s.Progress
			}
			if err == nil {
				*s = viewed{}
			}
		})
		return err
	}
	return nil
}

// checkHad fails unless the cluster has had the store. A view that is pointed at another cluster must not
// conclude that all of its stores were deleted.
func (s *Store) checkHad(ctx context.Context, incarnation uint64) error {
	never, err := s.neverHad(ctx, incarnation)
	if never {
		return errors.New("the read model has events of it, and the cluster has never had it, " +
			"so this may be another cluster; if it is the right one, rebuild the model")
	}
	return err
}

// neverHad reports whether the cluster is known not to have reached the incarnation under the store's name.
func (s *Store) neverHad(ctx context.Context, incarnation uint64) (bool, error) {
	last, err := s.client.StoreHistory(ctx, s.name, api.ConfigHistoryRequest{Backward: true, Limit: 1})
	if errors.Is(err, api.ErrConfigNotFound) {
		return true, nil
	}
	return err == nil && (len(last.Changes) == 0 || last.Changes[0].Incarnation < incarnation), err
}

// purgeIfErased calls Purge if the store that the view has read is erased. That may be acknowledged already: by another
// process before this one applied its last batch, or before the model was restored from a backup.
func (j *viewJob) purgeIfErased(ctx context.Context, v *visit) (erased bool, err error) {
	if j.Purge == nil || v.erased != nil {
		return false, nil
	}
	var proof *api.StoreErasedResponse
	err = v.ask(ctx, func(ctx context.Context) (err error) {
		proof, err = j.Stores.client.StoreErased(ctx, v.head.Store, api.StoreErasedRequest{ListOnly: true})
		return err
	})
	if erased = err == nil && proof.Erasure.Incarnation >= v.st.state.Incarnation; erased {
		err = j.call(func() error { return j.Purge(ctx, proof.Erasure) })
	}
	if errors.Is(err, api.ErrConfigNotFound) || errors.Is(err, ErrKept) {
		err = nil
	}
	return erased, err
}

// drop forgets a store that is gone.
func (j *viewJob) drop(ctx context.Context, v *visit) error {
	if _, err := j.purgeIfErased(ctx, v); err != nil {
		return err
	}
	if j.Drop != nil {
		if err := j.call(func() error { return j.Drop(ctx, v.head.Store) }); err != nil {
			j.noteUndropped(ctx, v)
			return fmt.Errorf("drop it from the read model: %w", err)
		}
	}
	v.change(func() { v.st.state = viewed{} })
	return nil
}

func (j *viewJob) noteUndropped(ctx context.Context, v *visit) {
	ctx, cancel := context.WithTimeout(ctx, askAtMost)
	defer cancel()
	if proof, err := j.Stores.client.StoreErased(ctx, v.head.Store,
		api.StoreErasedRequest{ListOnly: true}); err == nil {
		s := &v.st.state
		v.change(func() {
			s.undropped = proof.Erasure.Incarnation >= s.Incarnation && slices.Contains(proof.Followers, j.Name)
		})
	}
}

// hasContinued reports whether the view may have carried its checkpoint from the erased store over to one that was
// restored from it. Purge would then remove events that exist, so they must be applied again.
func (j *viewJob) hasContinued(ctx context.Context, v *visit) (has bool, _ error) {
	if j.Purge == nil || j.Remote != nil || v.st.state.Incarnation <= v.erased.Incarnation {
		return false, nil
	}
	err := v.ask(ctx, func(ctx context.Context) error {
		record, err := j.Stores.client.StoreRecord(ctx, v.head.Store)
		if errors.Is(err, api.ErrConfigNotFound) {
			return nil
		}
		has = err == nil && len(record.SameAs) > 0 && record.Created.Before(v.erased.Time)
		return err
	})
	return has, err
}

// followErasedStore removes what the model has of an erased store, and acknowledges that.
func (j *viewJob) followErasedStore(ctx context.Context, v *visit) error {
	e, began := v.erased, time.Now()
	var refused error
	continued, err := j.hasContinued(ctx, v)
	if err == nil && j.Purge != nil && (!continued || j.Drop != nil) {
		err = j.call(func() error { return j.Purge(ctx, e.StoreErasure) })
	}
	kept, again := errors.Is(err, ErrKept), false
	if has := v.st.state.Incarnation; (err == nil || kept) &&
		(has != 0 && has <= e.Incarnation || continued && j.Drop != nil) {
		err = j.drop(ctx, v)
	} else if err == nil && has > e.Incarnation && (j.Drop != nil || j.Purge != nil) && j.Remote == nil {
		// The model has left the erased store behind only if it is of this cluster.
		err = v.ask(ctx, func(ctx context.Context) error { return v.store.checkHad(ctx, has) })
	}
	if err == nil && v.st.state.Incarnation == 0 && j.Forget != nil {
		err = j.call(func() error { return j.Forget(ctx, e.Store) })
	}
	v.change(func() {
		if p, was := j.kept[e.Store]; was && p.Incarnation <= e.Incarnation {
			delete(j.kept, e.Store)
		}
	})
	if err == nil && !kept {
		err = v.ask(ctx, func(ctx context.Context) error {
			others, err := j.follower.saveMark(ctx)
			again = others && e.again.IsZero() || e.again.After(began)
			if err == nil && !again && !api.IsPattern(j.Stores.pattern) {
				err = v.store.SettleErased(ctx, j.Name, func(newest api.StoreErasure) error {
					if newest.Incarnation > e.Incarnation { // its own visit acknowledges both
						return ErrKept
					}
					return nil
				})
			} else if err == nil && !again {
				refused, err = j.Stores.client.ackDropped(ctx, j.Name, e.StoreErasure)
			}
			return err
		})
	}
	if err != nil && !errors.Is(err, ErrKept) {
		return err
	}
	v.change(func() {
		j.t.status.ReportErr = refused
		switch {
		case v.st.erased != e:
		case again:
			e.again = cmp.Or(e.again, time.Now().Add(lateWrites))
		default:
			v.st.erased = nil
		}
	})
	return nil
}

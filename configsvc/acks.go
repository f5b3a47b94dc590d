package configsvc

import (
	"bytes"
	"context"
	"encoding/json"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// acks is how far the followers are with the erasures of a name. It is the custom metadata of the store's stream in
// the config store. So an acknowledgement replaces the last one, whereas events would pile up, and wakes no watcher.
type acks struct {
	Followers progress `json:"erasure_followers"` // what each follower has acknowledged
	// Overtaken has what each consumer is not told: it has events of a later store, or it has been told, and a view
	// has its name.
	Overtaken progress          `json:"erasure_overtaken,omitempty"`
	Notices   map[string]Notice `json:"erasure_notices,omitempty"` // by consumer
	// Expected has the incarnations that subscriptions and views have had without being registered as followers.
	Expected progress     `json:"erasure_expected,omitempty"`
	Held     []heldNotice `json:"erasure_held,omitempty"` // see StreamNotices
}

// progress has an incarnation for each follower, which stands for the earlier ones too.
type progress map[string]uint64

func (p progress) raise(to Addressed) *api.Error {
	had := p[to.Consumer]
	if to.Incarnation <= had {
		return nil
	}
	if had == 0 && len(p) >= api.MaxStoreErasureFollowers {
		return errTooManyFollowers(to.Store)
	}
	p[to.Consumer] = to.Incarnation
	return nil
}

func errTooManyFollowers(store string) *api.Error {
	return api.ErrTooLarge.With("the erasures of store %s have %d followers, and no more are possible; "+
		"use one of their names", store, api.MaxStoreErasureFollowers)
}

func (x *Eraser) acks(name string) (acks, *api.Error) {
	a := acks{Followers: progress{}, Overtaken: progress{}, Expected: progress{}, Notices: map[string]Notice{}}
	state, _, _, err := x.s.store.Load().Machine.StreamState(name)
	if err == nil && len(state.Custom) > 0 {
		err = json.Unmarshal(state.Custom, &a)
	}
	return a, api.AsError(err)
}

// changeAcks writes what change makes of the name's acks, unless that is the same. This node must lead the config
// store.
func (x *Eraser) changeAcks(ctx context.Context, name string, change func(*acks) *api.Error) *api.Error {
	x.turn.Lock()
	defer x.turn.Unlock()
	if err := x.s.Catchup(ctx, api.ReadOptions{}); err != nil {
		return err
	}
	a, refused := x.acks(name)
	if refused != nil {
		return refused
	}
	old, _ := json.Marshal(a) // it was decoded from JSON
	if refused = change(&a); refused != nil {
		return refused
	}
	custom, err := json.Marshal(a)
	if err != nil || bytes.Equal(old, custom) {
		return api.AsError(err)
	}
	_, refused = replica.Await(func(done replica.Done) *api.Error {
		return x.s.store.Load().PutStreamMetadata(name, api.StreamMetadataRequest{Custom: custom}, done)
	})
	return refused
}

// Ack records up to which incarnation a follower has carried out the name's erasures. This node must lead
// the config store.
func (x *Eraser) Ack(
	ctx context.Context, name string, r api.StoreErasedAckRequest,
) (*api.StoreErasedAckResponse, *api.Error) {
	res := &api.StoreErasedAckResponse{
		Type: api.TypeStoreErasedAck, Store: name, Follower: r.Follower,
	}
	if err := x.changeAcks(ctx, name, func(a *acks) *api.Error {
		if err := x.checkErased(name, r.Incarnation); err != nil {
			return err
		}
		res.Incarnation = max(a.Followers[r.Follower], r.Incarnation)
		return a.Followers.raise(Addressed{name, r.Incarnation, r.Follower})
	}); err != nil {
		return nil, err
	}
	return res, nil
}

func (x *Eraser) checkErased(name string, incarnation uint64) *api.Error {
	switch erased := x.Standing(name).Erasure.Incarnation; {
	case erased == 0:
		return notErased(name)
	case incarnation > erased:
		return api.ErrBadRequest.With("store %s is erased up to incarnation %d, not %d; "+
			"acknowledge what config.read.erasures lists", name, erased, incarnation)
	}
	return nil
}

// UnseenFollowers stands for the subscriptions and views of a store that cannot be listed by their own names.
const UnseenFollowers = "unseen-followers"

// Expect makes the proof of the store's erasure list these of its subscriptions and views, unless they are registered
// as followers. Such a follower may not have run since a restore or an upgrade. isView has their names, and is
// changed. This node must lead the config store.
func (x *Eraser) Expect(ctx context.Context, store string, incarnation uint64, isView map[string]bool) *api.Error {
	all, err := x.s.Followers.All()
	for f := range all.In(store, x.Standing(store).Origin) {
		if view, listed := isView[f.Name]; listed && view != f.View { // f would acknowledge in its place
			isView[UnseenFollowers] = false
		}
		if f.Dropped || f.View {
			delete(isView, f.Name)
		}
	}
	if err != nil || len(isView) == 0 {
		return err
	}
	expected := progress{}
	for name := range isView {
		expected[name] = incarnation
	}
	return x.expect(ctx, store, expected)
}

func (x *Eraser) expect(ctx context.Context, store string, expected progress) *api.Error {
	return x.changeAcks(ctx, store, func(a *acks) *api.Error {
		for name, incarnation := range expected {
			_ = a.Expected.raise(Addressed{store, incarnation, name}) // those that fit keep the proof from passing
		}
		return nil
	})
}

package natsbus

import (
	"cmp"
	"context"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/stores/heads"
)

// eraseWrite decodes the erasure of a store.
func (co *configurator) eraseWrite(r *request) (*write, *api.Error) {
	var q api.StoreEraseRequest
	store := r.subject.Name
	raw, err := decodeGuarded(r, &q, guards{&q.ExpectedVersion, &q.RequestID})
	var w *write
	w = co.slowWrite(raw, func(ctx context.Context) (any, *api.Error) {
		be := co.backend.Load()
		if err := co.expectFollowers(ctx, store, q); err != nil {
			return nil, err
		}
		res, deletion, err := be.Config.Eraser.Erase(ctx, store, q)
		if deletion != nil {
			if _, late := co.awaitDropped(ctx, deletion); late != nil { // the proof lists those nodes
				w.warning = form.WarnStillServed
			}
		}
		_, remembered := be.Config.Request(q.RequestID)
		if err == nil && !res.Changed && !remembered && q.RequestID != "" && q.Incarnation == 0 && !q.Deleted {
			w.warning = form.WarnEraseAgain
		}
		return res, err
	})
	return w.of(q), cmp.Or(checkNamed(r), err)
}

// expectFollowers records who follows erasures in the store, while its head still says so.
func (co *configurator) expectFollowers(ctx context.Context, store string, q api.StoreEraseRequest) *api.Error {
	eraser := co.backend.Load().Config.Eraser
	known := eraser.Standing(store)
	if q.Deleted || !known.Exists || q.Incarnation != 0 && q.Incarnation != known.Incarnation {
		return nil
	}
	asking, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	got, _ := co.heads.gatherer.Gather(asking, false) // a node that is silent must not hold up the erasure
	row := co.heads.table.Find(store)
	if row == nil || row.Incarnation != known.Incarnation {
		row = &heads.Row{Store: store, Unsure: true}
	}
	isView := map[string]bool{}
	if co.heads.unheard(row, got.Missing) {
		isView[configsvc.UnseenFollowers] = false
	}
	for _, b := range row.Backlogs {
		if b.Follows || b.View {
			isView[b.Name] = b.View
		}
	}
	return eraser.Expect(ctx, store, known.Incarnation, isView)
}

// erasedAckWrite decodes a follower's acknowledgement of a store's erasure.
func (co *configurator) erasedAckWrite(r *request) (*write, *api.Error) {
	var q api.StoreErasedAckRequest
	store := r.subject.Name
	w := co.slowWrite(r.msg.Data, func(ctx context.Context) (any, *api.Error) {
		return co.backend.Load().Config.Eraser.Ack(ctx, store, q)
	})
	err := api.Unmarshal(r.msg.Data, &q)
	return w.of(q), cmp.Or(checkNamed(r), err, q.Check())
}

// readStoreErased answers with the proof of a store's erasure.
func (rs *reads) readStoreErased(r *request) {
	configRead(func(
		s *configsvc.Service, ctx context.Context, store string, q api.StoreErasedRequest,
	) (*api.StoreErasedResponse, *api.Error) {
		res, err := s.Eraser.Newest(ctx, store, q.ReadOptions)
		if err != nil {
			return nil, err
		}
		res.FollowersUnknown = rs.followersUnknown()
		// The names of followers reveal those of subscriptions; see hidesFollowers.
		if r.asker.Authorize(api.Subject{Store: store, Class: api.ClassRead, Verb: "subscriptions"}) != nil &&
			r.asker.Authorize(api.Subject{
				Store: api.ConfigStore, Class: api.ClassWrite, Verb: "erase", Name: store,
			}) != nil {
			res.Followers, res.Awaited = nil, nil
		}
		if be := rs.backend.Load(); !q.ListOnly {
			nodes, _ := be.Directory.Nodes()
			res.Nodes, res.Gone = be.Stores.StoreErased(ctx, res.Erasure, nodes)
		}
		return res, nil
	}, nil).read(rs, r)
}

func (rs *reads) readStoreErasures(r *request) {
	configRead(nameless(func(
		s *configsvc.Service, ctx context.Context, q api.StoreErasuresRequest,
	) (*api.StoreErasuresResponse, *api.Error) {
		r.waits = q.WaitMS > 0
		return s.Eraser.List(ctx, q, r.asker.Sees)
	}), func(q *api.StoreErasuresRequest) int { return q.WaitMS }).read(rs, r)
}

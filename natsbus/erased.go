package natsbus

import (
	"context"
	"errors"
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/replica"
)

// readErased answers read.erased. A deleted store has no replica to ask.
func (rs *reads) readErased(r *request) {
	var q api.ErasedRequest
	if !r.decode(&q) {
		return
	}
	if q.Deleted == 0 {
		plainRead(func(s *stores.Store, ctx context.Context, q api.ErasedRequest) (*api.ErasedResponse, *api.Error) {
			res, err := rs.erased(s, ctx, q)
			if err == nil && r.hidesFollowers() {
				res.Followers = nil
			}
			if err == nil && res.Followers != nil {
				rs.addFollowers(ctx, s, q, res)
			}
			return res, err
		}, nil).read(rs, r)
		return
	}
	ctx, cancel := context.WithTimeout(rs.ctx, readTimeout)
	defer cancel()
	res, err := rs.erasedOfDeleted(ctx, r.subject.Store, q)
	if err != nil {
		r.fail(err)
		return
	}
	r.reply(res, nil)
}

// headerNoFollowers carries hidesFollowers to the node to which a read is forwarded.
const headerNoFollowers = "Quorate-No-Followers"

// hidesFollowers reports whether this is a read.erased of a user who may not list subscriptions. A
// consumer can use any subscription whose name it knows, so it must not learn the names here.
func (r *request) hidesFollowers() bool {
	if r.forwarded {
		return r.msg.Header.Get(headerNoFollowers) != ""
	}
	return r.subject.Verb == "erased" &&
		r.asker.Authorize(api.Subject{Store: r.subject.Store, Class: api.ClassRead, Verb: "subscriptions"}) != nil
}

// erased reports the progress of erasures on all nodes, including in deleted stores of the same name.
func (rs *reads) erased(s *stores.Store, ctx context.Context, q api.ErasedRequest) (*api.ErasedResponse, *api.Error) {
	var earlier []replica.Spec
	if s.Spec().Incarnation > 1 && !q.ListOnly {
		all, err := rs.deletedStores(ctx, s.Name(), api.Local)
		if err != nil {
			return nil, err
		}
		for _, d := range all {
			if d.ID < s.Spec().ID {
				earlier = append(earlier, d.Spec)
			}
		}
	}
	be := rs.backend.Load()
	nodes, _ := be.Directory.Nodes()
	return be.Stores.Erased(ctx, s, q, nodes, earlier)
}

func (rs *reads) erasedOfDeleted(
	ctx context.Context, store string, q api.ErasedRequest,
) (*api.ErasedResponse, *api.Error) {
	be := rs.backend.Load()
	// The local copy may not have a recent deletion yet.
	for _, consistency := range []string{api.Local, api.Linearizable} {
		all, err := rs.deletedStores(ctx, store, consistency)
		if err != nil && !errors.Is(err, api.ErrConfigNotFound) {
			return nil, err
		}
		if i := slices.IndexFunc(all, func(d deletedStore) bool { return d.Incarnation == q.Deleted }); i >= 0 {
			nodes, _ := be.Directory.Nodes()
			return be.Stores.ErasedOfDeleted(ctx, all[i].Spec, all[i].voters, q, nodes)
		}
	}
	return nil, api.ErrStoreNotFound.With("there is no deleted store %s of incarnation %d; "+
		"the store's history lists them", store, q.Deleted)
}

type deletedStore struct {
	replica.Spec          // its name, id and incarnation
	voters       []string // names of its nodes when it was deleted
}

// deletedStores returns the deleted stores that have had the name.
func (rs *reads) deletedStores(ctx context.Context, name, consistency string) (all []deletedStore, _ *api.Error) {
	var last deletedStore
	for ask := (api.ConfigHistoryRequest{Consistency: consistency}); ; {
		page, err := rs.backend.Load().Config.History(ctx, name, ask, nil)
		if err != nil {
			return nil, err
		}
		for _, c := range page.Changes {
			switch c.Kind {
			case configsvc.Created:
				last = deletedStore{replica.Spec{Name: name, ID: c.Position, Incarnation: c.Incarnation}, c.On}
			case configsvc.Deleted:
				// Erasing a deleted store records its deletion a second time.
				if n := len(all); n == 0 || all[n-1].ID != last.ID {
					all = append(all, last)
				}
			default:
				last.voters = c.On
			}
		}
		ask.From = &page.Next
		if page.End {
			return all, nil
		}
	}
}

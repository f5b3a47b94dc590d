package stores

import (
	"context"
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

// Erased lists the store's erasures and their followers, and asks the nodes for their progress. earlier lists
// the deleted stores that had the same name.
func (m *Manager) Erased(
	ctx context.Context, s *Store, r api.ErasedRequest, nodes []api.NodeInfo, earlier []replica.Spec,
) (*api.ErasedResponse, *api.Error) {
	query, refused := erasureQuery(r)
	if refused == nil {
		refused = s.Catchup(ctx, r.ReadOptions)
	}
	if refused != nil {
		return nil, refused
	}
	list, last, err := s.Machine.Erasures(query)
	if err != nil {
		return nil, s.APIError(err)
	}
	if len(list) == 0 && r.Stream != "" {
		return nil, notErased(r.Stream, s.Name())
	}
	res, q := erasedPage(s.Spec(), list, last)
	if r.PositionsUpTo > 0 {
		res.Positions = []uint64{}
		if len(list) > 0 {
			if res.Positions, err = s.Machine.ErasedPositions(list[0], r.PositionsUpTo,
				api.MaxErasedPositions); err != nil {
				return nil, s.APIError(err)
			}
		}
	}
	if r.ListOnly {
		return res, nil
	}
	if res.Followers, err = s.Machine.Followers(q.Erasures); err != nil {
		return nil, s.APIError(err)
	}
	if q.Erasures == 0 {
		return res, nil
	}
	q.NamedAt = s.Machine.Gone().NamedAt
	for _, spec := range earlier {
		q.Earlier = append(q.Earlier, spec.Group())
	}
	for _, id := range s.Group.Replicas() { // this node may not know of a new node yet
		if !slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.ServerID == id }) {
			nodes = append(slices.Clip(nodes), api.NodeInfo{Name: raftnode.ServerName(id), ServerID: id})
		}
	}
	return withNodes(res, m.scrubber.Ask(ctx, nodes, q)), nil
}

// ErasedOfDeleted is like Erased for a deleted store, and reads the nodes' folders in removed/. voters names
// the nodes that had a vote when the store was deleted.
func (m *Manager) ErasedOfDeleted(
	ctx context.Context, spec replica.Spec, voters []string, r api.ErasedRequest, nodes []api.NodeInfo,
) (*api.ErasedResponse, *api.Error) {
	query, refused := erasureQuery(r)
	if refused != nil {
		return nil, refused
	}
	l := m.scrubber.ListDeleted(ctx, scrubbed(spec), voters, query)
	missing := r.Stream != "" && len(l.Erasures) == 0
	switch {
	case !l.Found:
		return nil, api.ErrStoreNotFound.With(
			"no node that answers has a deleted store %s of incarnation %d in removed/", spec.Name, spec.Incarnation,
		)
	case missing && (l.Complete || r.ListOnly):
		return nil, notErased(r.Stream, spec.Name)
	}
	res, q := erasedPage(spec, l.Erasures, l.Last)
	res.Complete, q.Deleted, q.Unsure = l.Complete, true, !l.Complete && (missing || r.Stream == "")
	if r.ListOnly || q.Erasures == 0 && !q.Unsure {
		return res, nil
	}
	return withNodes(res, m.scrubber.Ask(ctx, nodes, q)), nil
}

func erasureQuery(r api.ErasedRequest) (fsm.ErasureQuery, *api.Error) {
	limit, refused := replica.CheckPage(r.Limit, 0, false)
	if refused == nil && r.Stream != "" {
		refused = api.CheckStreamName(r.Stream)
	}
	if refused == nil && r.PositionsUpTo > 0 && r.Deleted > 0 {
		refused = api.ErrBadRequest.With("positions_up_to cannot be combined with deleted; leave one of them out")
	}
	if refused == nil && r.Subscription != "" {
		refused = api.CheckSubscriptionName(r.Subscription)
	}
	return fsm.ErasureQuery{
		Subscription: r.Subscription, Stream: r.Stream, After: r.After, Limit: min(limit, api.MaxErasures),
	}, refused
}

func notErased(stream, store string) *api.Error {
	return api.ErrStreamNotFound.With("stream %s was not erased from store %s; check the name, or erase it",
		stream, store)
}

// erasedPage returns a reply that holds a page of erasures, and the request that asks the nodes for their
// progress on it.
func erasedPage(spec replica.Spec, list []api.Erasure, last uint64) (*api.ErasedResponse, scrub.Question) {
	q := scrub.Question{Store: scrubbed(spec), Erasures: last}
	if n := len(list); n > 0 {
		q.Erasures, q.Hash = list[n-1].Number, list[n-1].Hash
	} else {
		list = []api.Erasure{}
	}
	return &api.ErasedResponse{
		Type: api.TypeErased, Store: spec.Name,
		Incarnation: spec.Incarnation, Erasures: list, Last: last,
	}, q
}

func withNodes(res *api.ErasedResponse, nodes []api.ErasureNode) *api.ErasedResponse {
	res.Nodes, res.Gone = nodes, allGone(nodes)
	return res
}

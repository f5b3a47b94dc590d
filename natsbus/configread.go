package natsbus

import (
	"context"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// leastRecord is a lower bound on the size of a record in a reply. Clients of 0.1.0 never ask for a second
// page, so the first page has all records that fit.
const leastRecord = 128

func (rs *reads) listStores(r *request) {
	configRead(nameless(func(
		s *configsvc.Service, ctx context.Context, q api.ConfigListRequest,
	) (*api.ConfigListResponse, *api.Error) {
		if err := checkPage(q.Limit); err != nil {
			return nil, err
		}
		if fit := r.most()/leastRecord + 1; q.Limit == 0 || q.Limit > fit {
			q.Limit = fit
		}
		return s.List(ctx, q, r.asker.Sees)
	}), nil).read(rs, r)
}

func (rs *reads) listUsers(r *request) {
	configRead(nameless(func(
		s *configsvc.Service, ctx context.Context, q api.UsersRequest,
	) (*api.UsersResponse, *api.Error) {
		if err := checkPage(q.Limit); err != nil {
			return nil, err
		}
		if err := s.Catchup(ctx, q.ReadOptions); err != nil {
			return nil, err
		}
		u := s.Users()
		res := &api.UsersResponse{Type: api.TypeUsers, Required: u.Required, NameUsers: u.NameUsers}
		res.Users, res.Next = u.Page(q, r.most())
		return res, nil
	}), nil).read(rs, r)
}

func (rs *reads) readChanges(r *request) {
	user := r.asker.Name
	if r.asker.Sees(api.ClusterStore) { // a user who sees the cluster sees the changes of all stores
		user = ""
	}
	configRead(nameless(func(
		s *configsvc.Service, ctx context.Context, q api.ConfigChangesRequest,
	) (*api.ConfigChangesResponse, *api.Error) {
		return s.Changes(ctx, r.waiter.polls, user, q)
	}), func(q *api.ConfigChangesRequest) int { return q.WaitMS }).read(rs, r)
}

func (rs *reads) readHistory(r *request) {
	configRead(func(
		s *configsvc.Service, ctx context.Context, store string, q api.ConfigHistoryRequest,
	) (*api.ConfigHistoryResponse, *api.Error) {
		if r.asker.Sees(api.ClusterStore) {
			return s.History(ctx, store, q, nil)
		}
		return s.History(ctx, store, q, r.asker.Sees)
	}, nil).read(rs, r)
}

func (rs *reads) readSubmission(r *request) {
	configRead(func(
		_ *configsvc.Service, ctx context.Context, id string, _ struct{},
	) (*api.SubmissionResponse, *api.Error) {
		return rs.submissions.submissionOf(ctx, r.asker, id)
	}, nil).read(rs, r)
}

func (rs *reads) readWhoami(r *request) {
	if r.decode(new(struct{})) {
		r.reply(r.whoami(), nil)
	}
}

// configRead returns a verb that reads the configuration. waitMS is how long the request asks to wait; it
// is nil for a verb that cannot wait.
func configRead[Q, V any](
	read func(*configsvc.Service, context.Context, string, Q) (V, *api.Error), waitMS func(*Q) int,
) verb {
	return verb{read: func(rs *reads, r *request) {
		var q Q
		if !r.decode(&q) {
			return
		}
		wait := func() int { return 0 }
		if waitMS != nil {
			wait = func() int { return waitMS(&q) }
		}
		ctx, cancel := context.WithTimeout(r.waiter.ctx, readLimit(wait()))
		defer cancel()
		v, err := read(rs.backend.Load().Config, r.withTurn(ctx, &q), r.subject.Name, q)
		r.reply(v, err)
	}}
}

func nameless[Q, V any](
	read func(*configsvc.Service, context.Context, Q) (V, *api.Error),
) func(*configsvc.Service, context.Context, string, Q) (V, *api.Error) {
	return func(s *configsvc.Service, ctx context.Context, _ string, q Q) (V, *api.Error) { return read(s, ctx, q) }
}

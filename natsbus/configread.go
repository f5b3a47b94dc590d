package natsbus

import (
	"context"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// leastRecord is fewer bytes than any record has in a reply. Clients of 0.1.0 ask for no second
// page, so the first one has all that fit.
const leastRecord = 128

// configReads are the verbs of reads of the configuration, and how each is answered.
var configReads = map[string]func(*reads, *request){
	"get": configRead((*configsvc.Service).Get, nil),
	"list": func(rs *reads, r *request) {
		configRead(nameless(func(s *configsvc.Service, ctx context.Context, q api.ConfigListRequest) (*api.ConfigListResponse, *api.Error) {
			if err := checkPage(q.Limit); err != nil {
				return nil, err
			}
			if fit := r.most()/leastRecord + 1; q.Limit == 0 || q.Limit > fit {
				q.Limit = fit
			}
			return s.List(ctx, q, r.asker.Sees)
		}), nil)(rs, r)
	},
	"history": configRead((*configsvc.Service).History, nil),
	"backup":  configRead((*configsvc.Service).BackupStatus, nil),
	"changes": configRead(nameless((*configsvc.Service).Changes), func(q *api.ConfigChangesRequest) int { return q.WaitMS }),
	"submission": func(rs *reads, r *request) {
		configRead(func(_ *configsvc.Service, ctx context.Context, id string, _ struct{}) (*api.SubmissionResponse, *api.Error) {
			return rs.submissions.submission(ctx, id)
		}, nil)(rs, r)
	},
	"ticket": (*reads).issueTicket,
	"users":  configRead(nameless(users), nil),
	"whoami": func(rs *reads, r *request) {
		if r.decode(new(struct{})) && r.noName() {
			r.reply(r.whoami(), nil)
		}
	},
}

func (rs *reads) readConfig(r *request) {
	read, ok := configReads[r.subject.Verb]
	if !ok {
		r.fail(api.UnknownVerb(r.subject))
		return
	}
	if verb, _ := api.FindVerb(r.subject); verb.Name == "" && !r.noName() {
		return
	}
	read(rs, r)
}

// configRead answers a verb. waitMS is how long the request asks to wait; it is nil for a verb that
// cannot wait.
func configRead[Q, V any](read func(*configsvc.Service, context.Context, string, Q) (V, *api.Error), waitMS func(*Q) int) func(*reads, *request) {
	return func(rs *reads, r *request) {
		var q Q
		if !r.decode(&q) {
			return
		}
		wait := func() int { return 0 }
		if waitMS != nil {
			wait = func() int { return waitMS(&q) }
		}
		ctx, cancel := context.WithTimeout(rs.ctx, readLimit(wait()))
		defer cancel()
		v, err := read(rs.backend.Load().Config, r.withTurn(ctx, &q), r.subject.Name, q)
		r.reply(v, err)
	}
}

func nameless[Q, V any](read func(*configsvc.Service, context.Context, Q) (V, *api.Error)) func(*configsvc.Service, context.Context, string, Q) (V, *api.Error) {
	return func(s *configsvc.Service, ctx context.Context, _ string, q Q) (V, *api.Error) { return read(s, ctx, q) }
}

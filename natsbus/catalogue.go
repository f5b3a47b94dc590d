package natsbus

import (
	"cmp"
	"context"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// This file has the requests with which a whole cluster is backed up and restored.

func (rs *reads) readCatalogue(r *request) {
	configRead(nameless(func(
		s *configsvc.Service, ctx context.Context, q api.CatalogueRequest,
	) (*api.CatalogueResponse, *api.Error) {
		if !api.MayBackUpUsers(r.asker.Grants) {
			return nil, api.ErrForbidden.With("user %s may not back up the users; that needs the role backup for *",
				r.asker.Name)
		}
		unknown := rs.followersUnknown() // first, since the followers register after it has ended
		res, err := s.Catalogue.Read(ctx, q, r.most())
		if err == nil {
			res.FollowersUnknown = unknown
		}
		return res, err
	}), nil).read(rs, r)
}

func (co *configurator) restoreWrite(r *request) (*write, *api.Error) {
	var q api.ConfigRestoreRequest
	be := co.backend.Load()
	w := co.slowWrite(r.msg.Data, func(ctx context.Context) (any, *api.Error) {
		return be.Config.Catalogue.Restore(ctx, q)
	})
	err := api.Unmarshal(r.msg.Data, &q)
	return w.of(q), cmp.Or(r.checkNoName(), err, q.Check(), be.Directory.CheckUpgraded("restoring a whole cluster"))
}

// backupJobOrder is the report of a continuous backup, as one node forwards it to another.
type backupJobOrder struct {
	Request  api.BackupJob `json:"request"`
	Patterns []string      `json:"patterns"` // of the stores that its user may back up
}

func (co *configurator) backupJobWrite(r *request) (*write, *api.Error) {
	var o backupJobOrder
	var err *api.Error
	if r.forwarded {
		err = api.Unmarshal(r.msg.Data, &o)
	} else {
		o.Patterns, err = api.BackedUp(r.asker.Grants), api.Unmarshal(r.msg.Data, &o.Request)
	}
	if err == nil && !api.IncludesPatterns(o.Patterns, o.Request.Stores) {
		err = api.ErrForbidden.With("stores has a pattern that user %s does not have for the role backup or admin",
			r.asker.Name)
	}
	be := co.backend.Load()
	w := co.slowWrite(nil, func(ctx context.Context) (any, *api.Error) {
		res := &api.BackupJobResponse{Type: api.TypeBackupJob}
		return res, be.Config.BackupJobs.Report(ctx, o.Patterns, o.Request)
	})
	w.Payload = func() ([]byte, error) { return api.Marshal(o) }
	return w.of(o.Request), cmp.Or(r.checkNoName(), err, o.Request.Check(),
		be.Directory.CheckUpgraded("the alert for a continuous backup"))
}

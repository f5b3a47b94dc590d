package sqlview

import (
	"context"
	"errors"

	"github.com/quorate/quorate/api"
)

// checkAcknowledged is called when the view cannot run. If its tables come from a backup, they may lack erasures that
// it has acknowledged, and proofs would stay done. The cluster is asked first, since another process may be at work.
func (s *session) checkAcknowledged(ctx context.Context) {
	asking, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	s.db.settings = ""
	if api.IsPattern(s.Store) {
		s.withdrawErasures(asking, s.record)
	} else if own := s.hasFed(asking, s.record); s.lacksErasures(asking) {
		if err := s.repeatErasures(ctx); err != nil && own {
			s.Monitor.Log.Warn(warnUnrepaired, "reason", err)
		}
	}
}

const warnUnrepaired = "the database was restored from a backup, and the tables have erased data although proofs " +
	"show the view as done; rebuild it"

// hasFed reports whether the tables are known to have the events of the connected cluster.
func (s *session) hasFed(ctx context.Context, r *record) bool {
	_, err := s.inOwnCluster(ctx)
	return err == nil && s.cluster.id == r.Cluster
}

// withdrawErasures reports to the cluster if the mark of a pattern's tables has fallen. If it cannot find out, the next
// start asks again.
func (s *session) withdrawErasures(ctx context.Context, used *record) {
	r := api.FollowerReport{Checks: true,
		FollowerSpec: api.FollowerSpec{Stores: s.Store, View: true, Destination: s.destination}}
	known, err := s.Client.ReportFollower(ctx, s.Name, r)
	if err != nil || known.Destination == "" && !s.hasFed(ctx, used) { // another cluster's database may look alike
		return
	}
	if s.db.transact(ctx, func() error { return s.readMark(ctx, used, &r.Mark) }) != nil || r.Mark >= known.Mark {
		return
	}
	r.Rewound = new(true)
	if _, err := s.Client.ReportFollower(ctx, s.Name, r); err != nil {
		s.Monitor.Log.Warn(warnUnrepaired, "reason", err)
		return
	}
	s.Monitor.Log.Warn("the database was restored from a backup, so the tables may have erased data; proofs show " +
		"the view as unknown until it has run or is rebuilt")
}

// lacksErasures reports whether the view of one store has acknowledged an erasure that its tables have not had.
func (s *session) lacksErasures(ctx context.Context) (lacks bool) {
	owed, err := s.Client.Store(s.Store).Erased(ctx, api.ErasedRequest{Subscription: s.Name, ListOnly: true, Limit: 1})
	if err != nil {
		return false
	}
	acknowledged := owed.Last
	if len(owed.Erasures) > 0 {
		acknowledged = owed.Erasures[0].Number - 1
	}
	_ = s.db.transact(ctx, func() error { // the next start asks again
		return s.db.QueryRow(ctx, `select $3 > case when incarnation = $2 then erased_last else 0 end
			from quorate.views where id = $1`, s.record.ID, owed.Incarnation, acknowledged).Scan(&lacks)
	})
	return lacks
}

// repeatErasures runs the erasures of one store with the SQL that the tables were built from. A store cannot be made to
// forget an acknowledgement.
func (s *session) repeatErasures(ctx context.Context) (err error) {
	if !s.record.follows(api.ErasedType) {
		return errors.New(`they were built from a file without "-- on $erased"`)
	}
	if s.File, err = parse(s.File.path, s.record.Source); err != nil {
		return err
	}
	var vacant bool
	err = s.db.transact(ctx, func() (err error) {
		if vacant, err = s.lease().vacant(ctx); vacant {
			err = s.lease().take(ctx, s.record)
		}
		return err
	})
	if err != nil || !vacant { // the process that runs the view repeats them
		return err
	}
	r, err := s.newReader(ctx)
	if err != nil {
		return err
	}
	return r.(*oneStore).eraseOutdated(ctx)
}

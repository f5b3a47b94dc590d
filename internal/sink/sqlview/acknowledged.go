package sqlview

import (
	"context"
	"errors"
	"slices"

	"github.com/quorate/quorate/api"
)

// checkAcknowledged is called when the view cannot run. If its tables come from a backup, they may lack erasures that
// it has acknowledged, and proofs would stay done. The cluster is asked first, since another process may be at work.
func (s *session) checkAcknowledged(ctx context.Context) {
	asking, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	s.db.settings = ""
	var lacks bool
	var err error
	if api.IsPattern(s.Store) {
		lacks, err = s.withdrawErasures(asking)
	} else if lacks = s.lacksErasures(asking); lacks {
		err = s.repeatErasures(ctx)
	}
	if err != nil {
		s.Monitor.Log.Warn("the database was restored from a backup, and the tables have erased data although proofs "+
			"show the view as done; rebuild it", "reason", err)
	} else if lacks && api.IsPattern(s.Store) {
		s.Monitor.Log.Warn("the database was restored from a backup, so the tables may have erased data; proofs show " +
			"the view as unknown until it has run or is rebuilt")
	}
}

// withdrawErasures reports to the cluster if the mark of a pattern's tables has fallen.
func (s *session) withdrawErasures(ctx context.Context) (fallen bool, _ error) {
	all, _ := s.Client.Followers(ctx) // the next start asks again
	i := slices.IndexFunc(all, func(f api.FollowerProgress) bool {
		return f.Name == s.Name && f.Stores == s.Store && f.Destination == s.destination
	})
	r := api.FollowerReport{Resumes: true, Rewound: new(true)}
	if i < 0 || s.db.transact(ctx, func() error { return s.readMark(ctx, s.record, &r.Mark) }) != nil ||
		r.Mark >= all[i].Mark {
		return false, nil
	}
	r.FollowerSpec, r.Stuck = all[i].FollowerSpec, all[i].Stuck
	_, err := s.Client.ReportFollower(ctx, s.Name, r)
	return true, err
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
		return s.db.QueryRow(ctx, `select $3 > erased_last and incarnation = $2 from quorate.views where id = $1`,
			s.record.ID, owed.Incarnation, acknowledged).Scan(&lacks)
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

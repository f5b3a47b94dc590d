package sqlview

import (
	"context"
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
)

// checkAcknowledged is called when the view in use cannot run, or is about to be rebuilt. If its tables come from a
// backup, they may lack erasures that it has acknowledged, and proofs would stay done. The cluster is asked first,
// since another process may be at work.
func (s *session) checkAcknowledged(ctx context.Context, used *record) {
	asking, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	job := *s.Job
	job.rebuilds, s.db.settings = false, ""
	of := &session{Job: &job, db: s.db, record: used, destination: s.destination, defaultSchema: s.defaultSchema,
		defaultPath: s.defaultPath, ddlLogs: s.ddlLogs, upgraded: s.upgraded}
	if api.IsPattern(s.Store) {
		of.withdrawErasures(asking)
	} else if gone := of.keepsErasedStore(asking); gone || of.lacksErasures(asking) {
		own, _ := of.inOwnCluster(asking)
		if err := of.repeatErasures(ctx, gone); err != nil && own {
			s.Monitor.Log.Warn(warnUnrepaired, "reason", err)
		}
	}
}

const warnUnrepaired = "the database was restored from a backup, and the tables have erased data although proofs " +
	"show the view as done; rebuild it, or delete it if its store is gone"

// withdrawErasures reports to the cluster if the mark of a pattern's tables has fallen. If it cannot find out, the next
// start asks again.
func (s *session) withdrawErasures(ctx context.Context) {
	r := api.FollowerReport{Checks: true,
		Stores: s.Store, View: true, Destination: s.destination}
	known, err := s.Client.ReportFollower(ctx, s.Name, r)
	if err != nil {
		return
	}
	if known.Destination == "" {
		if own, _ := s.inOwnCluster(ctx); !own { // another cluster's database may look alike
			return
		}
	}
	if s.db.transact(ctx, func() error { return s.readMark(ctx, s.record, &r.Mark) }) != nil || r.Mark >= known.Mark {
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

// keepsErasedStore reports whether the tables have events of a store whose erasure the view has acknowledged.
func (s *session) keepsErasedStore(ctx context.Context) bool {
	if s.record.Position == 0 {
		return false
	}
	proof, err := s.Client.StoreErased(ctx, s.Store, api.StoreErasedRequest{ListOnly: true})
	return err == nil && proof.Erasure.Incarnation >= s.record.Incarnation && slices.Contains(proof.Followers, s.Name)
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

// repeatErasures runs the erasures of one store, or of the whole of it if it is gone, with the SQL that the tables were
// built from. A store cannot be made to forget an acknowledgement.
func (s *session) repeatErasures(ctx context.Context, gone bool) (err error) {
	notice := api.ErasedType
	if gone {
		notice = api.DroppedType
	}
	if !s.record.follows(notice) {
		return fmt.Errorf(`they were built from a file without "-- on %s"`, notice)
	}
	if s.File, err = parse(s.File.path, s.record.Source); err != nil {
		return err
	}
	vacant, renewed := false, s.db.renewed
	err = s.db.transact(ctx, func() (err error) {
		if vacant, err = s.lease().vacant(ctx); vacant {
			err = s.lease().take(ctx, s.record)
		}
		return err
	})
	if err != nil || !vacant { // the process that runs the view repeats them
		return err
	}
	defer func() {
		s.db.settings, s.db.renewed = "", renewed
		_ = s.db.transact(ctx, func() error { return s.lease().release(ctx) }) // or else it expires
	}()
	r, err := s.newReader(ctx)
	if err != nil {
		return err
	} else if gone {
		return r.(*oneStore).drop(ctx)
	}
	_, err = r.(*oneStore).eraseOutdated(ctx)
	return err
}

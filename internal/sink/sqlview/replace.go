package sqlview

import (
	"context"
	"slices"
	"strings"
)

// replace puts the rebuild into use, in one transaction, during which the old tables are not written. It
// catches up once more, so that no reader sees the view go back in time.
func (s *session) replace(ctx context.Context, r reader, old *snapshots) error {
	before := *s.record
	var used *record
	var logOutcome func()
	err := s.db.transact(ctx,
		func() error { return s.lease().renew(ctx, s.record) },
		func() (err error) {
			used, err = s.find(ctx, false)
			if used != nil {
				err = used.holdStill(ctx, s.db)
			}
			return err
		},
		func() error { return s.db.exec(ctx, waitForLocks(lockWait)) },
		func() error { return s.lease().tables().take(ctx, s.db) },
		func() (err error) { used, err = s.find(ctx, false); return err },
		func() error { return r.reach(ctx, used) },
		func() error { return s.db.exec(ctx, `set constraints all immediate`) },
		func() error { return s.passLeaseOn(ctx, used) },
		func() (err error) {
			if used == nil {
				return s.putInUse(ctx)
			}
			logOutcome, err = s.supersede(ctx, used, old)
			return err
		},
		func() error { return s.db.exec(ctx, waitForLocks(lockWait)) },
		func() error { return s.checkHandlers(ctx) }, // a statement may need an object that only the old file creates
	)
	if err != nil {
		*s.record = before
	} else if logOutcome != nil {
		logOutcome()
	}
	return err
}

// passLeaseOn hands the new record's lease to the process that runs the view.
func (s *session) passLeaseOn(ctx context.Context, used *record) error {
	if used == nil {
		return s.lease().release(ctx)
	}
	return s.db.exec(ctx, `update quorate.views v set worker = u.worker, worker_pid = u.worker_pid, seen = u.seen
		from quorate.views u where v.id = $1 and u.id = $2`, s.record.ID, used.ID)
}

// putInUse moves the tables of a newly created view to their schema.
func (s *session) putInUse(ctx context.Context) error {
	return s.db.transact(ctx,
		func() error { return s.settleRights(ctx, nil) },
		func() error { return s.record.moveIn(ctx, s.db) },
	)
}

// supersede refills the tables in use, or swaps them for the new ones. A swap takes the same short
// time with any number of rows, so it is preferred when nothing is attached. logOutcome logs what was done.
func (s *session) supersede(ctx context.Context, used *record, old *snapshots) (logOutcome func(), err error) {
	a, err := s.attachments(ctx, used)
	if err != nil {
		return nil, err
	}
	published, err := used.publications(ctx, s.db)
	if err != nil {
		return nil, err
	}
	var kept []string
	for _, p := range a.parts {
		kept = append(kept, p.Name)
	}
	if a.refills && len(kept)+len(published) > 0 {
		err := s.db.transact(ctx,
			func() error { return s.settleRights(ctx, used) },
			func() error { return copyRights(ctx, s.db, inSchema(s.record.stagingSchema()), used.owned()) },
			func() error { return s.record.refill(ctx, s.db, used) },
		)
		if refusalIn(err) == nil || passes(err) {
			return func() { s.Monitor.Log.Info("the tables stay, and their rows are replaced") }, err
		}
		s.Monitor.Log.Info("the tables cannot be refilled, so they are swapped", "reason", inWords(err))
	}
	return func() {
		if len(kept) > 0 {
			s.Monitor.Log.Info("the objects attached to the old tables were carried over to the new ones",
				"kept", strings.Join(kept, ", "))
		}
		if len(published) > 0 {
			s.Monitor.Log.Warn("the tables are new, so the subscribers of their publications did not get the rebuilt "+
				"rows; have them copy the tables again", "publications", strings.Join(published, ", "))
		}
	}, s.swap(ctx, a, old)
}

// swap recreates the attachments of the old tables on the new ones, and then replaces the old tables.
func (s *session) swap(ctx context.Context, a *attachments, old *snapshots) error {
	r := s.record
	return s.db.transact(ctx,
		a.check,
		func() error { return old.check(ctx, s.db) },
		func() error { return s.db.exec(ctx, s.path(r.stagingSchema(), a.used.Schema)) },
		func() error { return a.attach(ctx, s.db, false) }, // slow for indexes, so do it before blocking readers
		func() error { return s.order.lock(ctx, s.db, a.used) },
		func() error {
			all, err := s.partsOf(ctx, a.used.owned(), a.used.Schema)
			if err == nil && !slices.Equal(all, a.all) { // something was attached meanwhile
				return errInUse
			}
			return err
		},
		func() error { return a.attach(ctx, s.db, true) },
		func() error { return s.settleRights(ctx, a.used) },
		func() error { return a.used.drop(ctx, s.db, &s.order) },
		func() error { return r.moveIn(ctx, s.db) },
		func() error { return s.db.exec(ctx, s.path(r.Schema)) },
	)
}

package sqlview

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
)

const (
	// A rebuild catches up in rounds. The view in use pauses only for the last round, which starts after a
	// round shorter than shortRound, or after mostRounds.
	shortRound = 500 * time.Millisecond
	mostRounds = 10
	// readersTurn is the longest pause between two attempts to lock tables that readers are using.
	readersTurn = time.Second
)

// Rebuild builds new tables for the view next to those in use, and replaces the old ones in one transaction.
// It resumes an interrupted rebuild of the same file. On failure it drops what it has built, unless the only
// problem is stuck stores.
func (j *Job) Rebuild(ctx context.Context) (built Status, err error) {
	j.rebuilds = true
	var r *record
	var resumed bool
	var across api.FollowerReport
	var unfinished map[string]api.ViewRequest
	err = j.persist(ctx, func(s *session) error {
		err := s.rebuild(ctx)
		across, resumed = s.rebuiltReport(), resumed || s.resumed
		if err != nil {
			return err
		}
		return s.db.transact(ctx, func() (err error) {
			r, err = s.find(ctx, false)
			if r != nil {
				built, err = r.status(ctx, s.db, s.Store)
			}
			if err != nil || r == nil || !api.IsPattern(s.Store) {
				return err
			}
			if unfinished, err = (positions{s.db, r.ID}).unfinished(ctx, built); err != nil {
				return err
			}
			// A resumed rebuild may come from a backup, with rows of a store that it cannot read any more.
			across.Stuck, across.Ends = len(built.Stuck), !resumed
			return s.readMark(ctx, r, &across.Mark)
		})
	})
	built.Stores = j.Monitor.Status().Stores
	if j.Report && (err == nil && r != nil || errors.As(err, new(incomplete))) { // a kept rebuild has rows too
		j.Monitor.Reported(j.report(ctx, r, across, unfinished))
	}
	return built, err
}

// report reports the rebuilt view's position to the store, since no process may be running the view.
func (j *Job) report(
	ctx context.Context, r *record, across api.FollowerReport, unfinished map[string]api.ViewRequest,
) error {
	ctx, cancel := context.WithTimeout(ctx, j.Timeout)
	defer cancel()
	if api.IsPattern(j.Store) {
		return j.reportAcross(ctx, across, unfinished)
	}
	report := client.Report{Checkpoint: r.checkpoint(), Parked: r.Parked}
	if j.File.follows(api.ErasedType) {
		report.Erased = r.erasureMark().In(r.Incarnation)
	}
	return j.Client.Store(j.Store).Report(ctx, j.Name, report)
}

func (s *session) rebuiltReport() api.FollowerReport {
	return api.FollowerReport{Resumes: true, Rebuilt: true, FollowerSpec: s.followerSpec()}
}

func (s *session) followerSpec() api.FollowerSpec {
	return api.FollowerSpec{
		Stores: s.Store, View: true, Destination: s.destination,
		Erasures: s.File.follows(api.ErasedType), Dropped: s.File.follows(api.DroppedType),
	}
}

// reportAcross registers the view of a pattern. It reports only to the unfinished stores, and so wakes no other.
func (j *Job) reportAcross(
	ctx context.Context, report api.FollowerReport, unfinished map[string]api.ViewRequest,
) error {
	_, err := j.Client.ReportFollower(ctx, j.Name, report)
	if errors.Is(err, api.ErrFeature) {
		err = nil
	}
	for store, r := range unfinished { // the rebuild has named them, and the view reports again when it runs
		_, _ = j.Client.Store(store).ReportView(ctx, j.Name, r)
	}
	return err
}

// recreatedStore is an error that names a store that lacks events that the rebuild has read.
type recreatedStore string

func (r recreatedStore) Error() string {
	return "the rebuild has read events that store " + string(r) + " no longer has, so it begins again"
}

func (s *session) rebuild(ctx context.Context) error {
	var used *record
	find := func() (err error) { used, err = s.find(ctx, false); return err }
	if err := s.db.transact(ctx, find); err != nil || used != nil && used.ID == s.known {
		// If the view in use is our rebuild, the previous session's commit succeeded after all.
		return err
	}
	schema := func() string {
		if used != nil {
			return cmp.Or(s.Schema, used.Schema)
		}
		return cmp.Or(s.Schema, s.defaultSchema)
	}
	if used != nil && s.Report { // the rebuild may fail, and its mark will hide a restore
		s.checkAcknowledged(ctx, used)
	}
	if s.absent != nil {
		return s.absent
	}
	if err := s.mayBuild(ctx, schema()); err != nil {
		return err
	}
	if err := s.acquire(ctx, find, func() error { return s.resume(ctx, used, schema()) }); err != nil {
		return err
	}
	s.known = s.record.ID
	if used != nil && s.Report && api.IsPattern(s.Store) { // these tables count in proofs, even if the rebuild stops
		asking, cancel := context.WithTimeout(ctx, s.Timeout)
		s.Monitor.Reported(s.reportAcross(asking, s.rebuiltReport(), nil))
		cancel()
	}
	err := s.fillAndReplace(ctx)
	var recreated recreatedStore
	switch {
	case errors.As(err, &recreated):
		s.known = 0
		return cmp.Or[error](s.discard(ctx), sink.Temporary(recreated))
	case errors.As(err, new(incomplete)): // keep the rebuild, so that other stores are not read again
		return err
	case lasts(err) && ctx.Err() == nil && !s.db.IsClosed():
		return errors.Join(inWordsIfBare(err), s.discard(ctx))
	}
	return err
}

// resume takes over the record of a compatible earlier rebuild, or builds a new one.
func (s *session) resume(ctx context.Context, used *record, schema string) (err error) {
	if used != nil {
		if err := used.checkOwner(ctx, s.db); err != nil {
			return err
		}
	}
	s.record, err = s.find(ctx, true)
	switch r := s.record; {
	case err != nil:
		return err
	case r == nil && s.known != 0:
		return fmt.Errorf("another process has dropped this rebuild of view %s meanwhile; "+
			"start it again if you still need it", s.Name)
	case r == nil:
	case r.Checked && r.builtFrom(s.File) && r.Schema == schema && (s.Park || r.Parked == 0):
		log := s.Monitor.Log
		if !api.IsPattern(s.Store) {
			log = log.With("position", r.Position)
		}
		log.Info("resuming the interrupted rebuild")
		s.resumed = true
		return s.lease().take(ctx, r)
	default:
		if err := r.drop(ctx, s.db, &s.order); err != nil {
			return err
		}
	}
	// The audit inspects the transaction's locks, so the drop above must be committed first.
	if s.record != nil {
		s.record, s.known = nil, 0
		return nil
	}
	if err := s.build(ctx, schema); err != nil || used == nil {
		return err
	}
	return s.foresee(ctx, used)
}

// foresee rejects a rebuild up front that would otherwise be rejected at its end.
func (s *session) foresee(ctx context.Context, used *record) error {
	if err := s.checkSeparate(ctx, used); err != nil {
		return err
	}
	a, err := s.attachments(ctx, used)
	// If statements for events can create objects, they may still create what is missing.
	if err != nil || s.File.creates || a.refills {
		return err
	}
	return s.db.try(ctx, a.check, func() error { return s.db.exec(ctx, s.path(s.record.stagingSchema(), used.Schema)) },
		func() error { return a.attach(ctx, s.db, false) })
}

func (s *session) findOldTables(ctx context.Context) error {
	if !s.rebuilds {
		return nil
	}
	used, err := s.find(ctx, false)
	if used != nil {
		s.oldTables, err = s.db.texts(ctx,
			`select objid::text from (`+used.owned()+`) o where classid = 'pg_class'::regclass`)
	}
	return err
}

func (s *session) discard(ctx context.Context) error {
	s.db.settings = "" // the settings may have caused the failure
	return s.db.transact(ctx, func() error { return s.lease().renew(ctx, s.record) }, func() error {
		s.db.renewed, s.restores.renewed = 0, 0 // the lease will be missing, which is no sign of a restore
		return s.record.drop(ctx, s.db, &s.order)
	})
}

func (s *session) fillAndReplace(ctx context.Context) error {
	r, err := s.newReader(ctx)
	if err != nil {
		return err
	}
	if err := r.catchUp(ctx); err != nil {
		return err
	}
	err = s.db.transact(ctx, func() error { return s.lease().renew(ctx, s.record) }, func() error {
		return s.db.execAll(ctx, `select format('analyze %s', oid::regclass) from pg_class
			where relnamespace = $1::text::regnamespace and relkind in ('r', 'p') and not relispartition`,
			s.record.stagingSchema())
	})
	defer s.Monitor.HeldUp("")
	began := time.Now()
	for old, pause := new(snapshots), sink.FirstPause; err == nil; pause = min(2*pause, readersTurn) {
		if err := comeClose(ctx, r); err != nil {
			return err
		}
		if err := s.replace(ctx, r, old); !inUse(err) {
			return err
		}
		if time.Since(began) > readersTurn {
			err = s.reportReaders(ctx, old)
		}
		err = cmp.Or(err, watch.Pause(ctx, pause))
	}
	return err
}

func (s *session) reportReaders(ctx context.Context, old *snapshots) error {
	return s.db.transact(ctx, func() error {
		used, err := s.find(ctx, false)
		if used == nil {
			return err
		}
		readers, err := old.readers(ctx, s.db, used)
		s.Monitor.HeldUp("readers hold the old tables; trying again until their transactions end: " +
			cmp.Or(readers, "short ones that overlap"))
		return err
	})
}

func comeClose(ctx context.Context, r reader) error {
	for range mostRounds {
		began := time.Now()
		if err := r.catchUp(ctx); err != nil || time.Since(began) < shortRound {
			return err
		}
	}
	return nil
}

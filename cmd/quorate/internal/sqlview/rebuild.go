package sqlview

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

const (
	// A rebuild catches up in rounds. The view pauses for the last, which follows a short one.
	shortRound = 500 * time.Millisecond
	mostRounds = 10
	// readersTurn lies between two tries to get the tables from their readers.
	readersTurn = time.Second
)

// Rebuild builds the view's tables anew beside those in use, and replaces these in one transaction.
// It goes on where an interrupted rebuild from the same file has ended.
func (j *Job) Rebuild(ctx context.Context) (built Status, err error) {
	j.rebuilds = true
	err = j.persist(ctx, func(s *session) error {
		if err := s.rebuild(ctx); err != nil {
			return err
		}
		r, err := s.find(ctx, false)
		if r != nil {
			built, err = r.status(ctx, s.db, s.Store.Name())
		}
		return err
	})
	if err == nil && j.Report {
		ctx, cancel := context.WithTimeout(ctx, j.Timeout)
		defer cancel()
		_, refused := j.Store.ReportView(ctx, j.Name, api.ViewRequest{Position: built.Position, Incarnation: built.Incarnation, Parked: built.Parked})
		j.Monitor.Reported(refused)
	}
	return built, err
}

func (s *session) rebuild(ctx context.Context) error {
	err := s.lock(forRebuild).acquire(ctx, s.db, func() error { s.Monitor.StandsBy(); return nil })
	if err != nil {
		return err
	}
	used, err := s.find(ctx, false)
	if err != nil || used != nil && used.ID == s.known { // the last session's commit has arrived
		return err
	}
	if err := s.resume(ctx, used); err != nil {
		return err
	}
	s.known = s.record.ID
	v, err := s.newView(ctx)
	if err != nil {
		return err
	}
	if err = s.fillAndReplace(ctx, v); errors.Is(err, client.ErrStoreRecreated) {
		s.known = 0
		return cmp.Or[error](s.discard(ctx), temporary{fmt.Errorf("store %s was made anew or restored since the rebuild began", s.Store.Name())})
	}
	return s.stopped(ctx, err)
}

// resume finds the record of an earlier rebuild that fits, or builds a new one.
func (s *session) resume(ctx context.Context, used *record) (err error) {
	schema := cmp.Or(s.Schema, s.defaultSchema)
	if used != nil {
		schema = cmp.Or(s.Schema, used.Schema)
		if err := cmp.Or(used.checkOwner(ctx, s.db), used.checkDependents(ctx, s.db)); err != nil {
			return err
		}
	}
	s.record, err = s.find(ctx, true)
	switch r := s.record; {
	case err != nil:
		return err
	case r == nil && s.known != 0:
		return fmt.Errorf("another process has deleted or rebuilt view %s meanwhile", s.Name)
	case r == nil:
	case r.builtFrom(s.File) && r.Schema == schema && (s.Park || r.Parked == 0):
		s.Monitor.Log.Info("going on with the rebuild that was begun", "position", r.Position)
		return nil
	default:
		if err := s.discard(ctx); err != nil {
			return err
		}
	}
	return s.build(ctx, schema)
}

func (s *session) discard(ctx context.Context) error {
	return transact(ctx, s.db, func() error { return s.record.drop(ctx, s.db, &s.order) })
}

func (s *session) fillAndReplace(ctx context.Context, v *client.View) error {
	if err := s.read(ctx, v, v.CatchUp); err != nil {
		return err
	}
	err := execAll(ctx, s.db, `select format('analyze %s', oid::regclass) from pg_class
		where relnamespace = $1::text::regnamespace and relkind in ('r', 'p') and not relispartition`, s.record.workshop())
	for tries := 0; err == nil; tries++ {
		if err := s.comeClose(ctx, v); err != nil {
			return err
		}
		if err := s.lock(forTables).during(ctx, s.db, func() error { return s.replace(ctx, v) }); !inUse(err) {
			return err
		}
		if tries%60 == 0 {
			s.Monitor.Log.Warn("readers hold the old tables; trying again until their transactions end")
		}
		err = sleep(ctx, readersTurn)
	}
	return err
}

func (s *session) comeClose(ctx context.Context, v *client.View) error {
	for range mostRounds {
		began := time.Now()
		if err := s.read(ctx, v, v.CatchUp); err != nil || time.Since(began) < shortRound {
			return err
		}
	}
	return nil
}

// replace runs while the old tables stand still. It catches up once more, so that no reader sees
// the view go back.
func (s *session) replace(ctx context.Context, v *client.View) error {
	if err := s.read(ctx, v, v.CatchUp); err != nil {
		return err
	}
	return transact(ctx, s.db,
		func() error { return s.record.inheritGrants(ctx, s.db) },
		func() error {
			used, err := s.find(ctx, false)
			if used == nil {
				return err
			}
			return used.drop(ctx, s.db, &s.order)
		},
		func() error { return s.record.moveIn(ctx, s.db) },
		func() error { return exec(ctx, s.db, `set local lock_timeout = 0`) },
		func() error { return s.prepare(ctx) }, // a statement may need what only the old file has created
	)
}

package sqlview

import (
	"cmp"
	"context"
	"fmt"
)

// Run creates the view's tables if they are not there, and keeps them in step with the store until
// ctx is done. While another process does that, it stands by.
func (j *Job) Run(ctx context.Context) error {
	return j.persist(ctx, func(s *session) error {
		err := s.run(ctx)
		if lasts(err) && ctx.Err() == nil && s.record != nil && s.Report {
			s.checkAcknowledged(ctx, s.record)
		}
		return err
	})
}

func (s *session) run(ctx context.Context) error {
	// Report a changed file at once, rather than when this process takes over from another.
	if err := s.db.transact(ctx, func() error { return s.adopt(ctx) }); err != nil {
		return err
	}
	schema := cmp.Or(s.Schema, s.defaultSchema)
	if s.record == nil {
		if s.absent != nil {
			return s.absent
		}
		if err := s.mayBuild(ctx, schema); err != nil {
			return err
		}
	}
	created := false
	err := s.acquire(ctx, func() error { return s.adopt(ctx) }, func() error {
		if s.record != nil {
			return s.lease().take(ctx, s.record)
		}
		if err := s.lease().tables().take(ctx, s.db); err != nil {
			return err
		}
		if r, err := s.find(ctx, false); r != nil || err != nil { // a rebuild has just created the view
			return err
		}
		created = true
		if err := s.build(ctx, schema); err != nil {
			return err
		}
		return s.putInUse(ctx)
	})
	if err != nil {
		return err
	}
	s.known, s.record.Rebuilding = s.record.ID, false
	if created {
		s.Monitor.Log.Info("tables are created", "schema", schema)
	}
	r, err := s.newReader(ctx)
	if err == nil {
		err = s.forgetStop(ctx)
	}
	if err == nil {
		defer s.watchErasedStores(ctx)()
		err = r.follow(ctx)
	}
	return s.stopped(ctx, err)
}

// adopt reads the view's record, if there is one. After a rebuild by another process, the job continues with
// the SQL of that rebuild.
func (s *session) adopt(ctx context.Context) (err error) {
	s.record, err = s.find(ctx, false)
	switch r := s.record; {
	case err != nil, r == nil && s.known == 0:
		return err
	case r == nil:
		return s.errDeleted()
	case (s.known == 0 || r.ID <= s.known) && !r.builtFrom(s.File): // a dump takes the ids back
		return fmt.Errorf("%s has changed since view %s was built; quorate view rebuild, with the same arguments, "+
			"builds new tables alongside those in use", s.File.path, s.Name)
	case s.known == 0 && s.Schema != "" && s.Schema != r.Schema:
		return fmt.Errorf("view %s has its tables in schema %s; "+
			"quorate view rebuild moves them, and --name creates a second view", s.Name, r.Schema)
	case s.known != 0 && s.known != r.ID:
		s.Monitor.Log.Info("the view was rebuilt; continuing with the SQL of the rebuild")
		if s.File, err = parse(s.File.path, r.Source); err != nil {
			return err
		}
	}
	s.known = s.record.ID
	return nil
}

// forgetStop removes what stopped has saved, except for a mark that may still hold.
func (s *session) forgetStop(ctx context.Context) error {
	own, err := s.inOwnCluster(ctx)
	if err != nil {
		return err
	}
	return s.db.transact(ctx, func() error { return s.setError(ctx, "") }, func() error {
		if !own {
			return nil
		}
		return s.unmarkOutdated(ctx)
	})
}

// stopped saves the reason why the view has stopped, for quorate view status and quorate.wait_for, and returns it.
func (s *session) stopped(ctx context.Context, why error) error {
	if lasts(why) && ctx.Err() == nil {
		s.db.settings = ""
		// If this fails too, the first error matters more.
		s.db.transact(ctx, func() error { return s.setError(ctx, why.Error()) }, func() error {
			if !s.upgraded || !keepsEarlier(why) {
				return nil
			}
			return s.markOutdated(ctx)
		})
	}
	return why
}

func (s *session) setError(ctx context.Context, text string) error {
	return s.db.exec(ctx, `update quorate.views set error = $2 where id = $1 and error <> $2`, s.record.ID, text)
}

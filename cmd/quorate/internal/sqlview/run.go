package sqlview

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/client"
)

// Run creates the view's tables if they are not there, and keeps them in step with the store until
// ctx is done. While another process does that, it stands by.
func (j *Job) Run(ctx context.Context) error {
	return j.persist(ctx, func(s *session) error { return s.run(ctx) })
}

func (s *session) run(ctx context.Context) error {
	err := s.lock(forRun).acquire(ctx, s.db, func() error {
		s.Monitor.StandsBy()
		if s.known != 0 {
			return nil
		}
		return s.adopt(ctx) // a changed file is told at once, not when this process is needed
	})
	if err != nil {
		return err
	}
	var v *client.View
	err = s.lock(forTables).during(ctx, s.db, func() (err error) {
		if err = s.adopt(ctx); err == nil && s.record == nil {
			err = s.create(ctx)
		}
		if err == nil {
			v, err = s.newView(ctx)
		}
		return err
	})
	if err != nil {
		return err
	}
	if s.Report {
		v.Name, v.Parked = s.Name, s.parked.Load
	}
	if err = s.read(ctx, v, v.Run); errors.Is(err, client.ErrStoreRecreated) {
		err = s.record.errOutdated(s.Store.Name())
	}
	return s.stopped(ctx, err)
}

// adopt reads the view's record, if there is one. After a rebuild by another process, the job goes
// on with the SQL of that.
func (s *session) adopt(ctx context.Context) (err error) {
	s.record, err = s.find(ctx, false)
	switch r := s.record; {
	case err != nil, r == nil && s.known == 0:
		return err
	case r == nil:
		return fmt.Errorf("view %s was deleted from the database", s.Name)
	case s.known == 0 && !r.builtFrom(s.File):
		return fmt.Errorf("%s has changed since view %s was built; quorate view rebuild, with the same arguments, builds its tables anew beside those in use", s.File.path, s.Name)
	case s.known == 0 && s.Schema != "" && s.Schema != r.Schema:
		return fmt.Errorf("view %s has its tables in schema %s; quorate view rebuild moves them, and --name makes a second view", s.Name, r.Schema)
	case s.known != 0 && s.known != r.ID:
		s.Monitor.Log.Info("the view was rebuilt; going on with the SQL of the rebuild")
		if s.File, err = parse(s.File.path, r.Source); err != nil {
			return err
		}
	}
	s.known = s.record.ID
	return nil
}

func (s *session) create(ctx context.Context) error {
	err := s.build(ctx, s.Schema,
		func() error { return s.record.inheritGrants(ctx, s.db) },
		func() error { return s.record.moveIn(ctx, s.db) },
	)
	if err != nil {
		return err
	}
	s.Monitor.Log.Info("tables are created", "schema", s.record.Schema)
	return s.adopt(ctx)
}

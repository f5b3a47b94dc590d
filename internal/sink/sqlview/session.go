package sqlview

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// session is a job's work on one connection. Each session begins by reading the record, so it does not matter
// whether the previous session's last commit succeeded.
type session struct {
	*Job
	defaultSchema, defaultPath string                // the defaults of the database user
	ddlLogs                    []string              // see findDDLLogs
	oldTables                  []string              // see auditor.old
	destination                string                // see Database.Destination
	hidden                     string                // see hiddenTables
	erasedStores               chan api.StoreErasure // see watchErasedStores
	upgraded                   bool                  // the database has the columns of history.sql
	resumed                    bool                  // an earlier session has begun this rebuild
	afterEvent                 []*statement
	rehearsed                  struct { // caches the parts that the file of the view in use creates, and their rights
		id     int64
		names  map[string]bool
		rights []string
	}

	mu      sync.Mutex // guards what is below, while the store is read
	db      *conn
	record  *record
	cluster knownCluster
	planned int // events since the plans were made
}

func (j *Job) open(ctx context.Context, db *conn) (*session, error) {
	s := &session{Job: j, db: db}
	db.heldUp = j.Monitor.HeldUp
	if api.IsPattern(j.Store) {
		for _, warning := range j.File.slips() {
			j.warnOnce(warning)
		}
	}
	return s, db.transact(ctx, func() error { return j.checkRestored(ctx, db) }, func() (err error) {
		if j.known != 0 { // a restore may be about to create the schema
			if n, err := installed(ctx, db); n == 0 {
				return cmp.Or(err, j.errDeleted())
			}
		}
		if s.upgraded, err = install(ctx, db); err != nil {
			return err
		} else if !s.upgraded {
			j.warnOnce(notUpgraded)
		}
		if s.destination, err = destinationOf(ctx, db); err != nil {
			return err
		}
		if s.ddlLogs, err = findDDLLogs(ctx, db); err != nil {
			return err
		}
		// Skip the schema quorate, which comes first in the search path of a user named quorate.
		return db.QueryRow(ctx, `select coalesce((array_remove(current_schemas(false), 'quorate'))[1], 'public'), current_setting('search_path')`).
			Scan(&s.defaultSchema, &s.defaultPath)
	})
}

func (j *Job) errDeleted() error { return fmt.Errorf("view %s was deleted from the database", j.Name) }

func (j *Job) leaseAt(db *conn) lease {
	return lease{db: db, store: j.Store, view: j.Name, rebuilding: j.rebuilds, worker: j.worker}
}

func (s *session) lease() lease { return s.leaseAt(s.db) }

func (s *session) find(ctx context.Context, rebuilding bool) (*record, error) {
	return findRecord(ctx, s.db, s.Store, s.Name, rebuilding)
}

// acquire stands by until the lease is vacant, and then runs the steps in the same transaction. The steps
// must take the lease and set s.record. If they leave s.record nil, they are run again.
func (s *session) acquire(ctx context.Context, steps ...func() error) error {
	stuckSince := time.Now()
	for tries := 0; ; tries++ {
		if tries%int(beatEvery/tryEvery) == 0 {
			holder, err := s.lease().endSilent(ctx)
			if err != nil {
				return err
			}
			s.Monitor.HeldUp("")
			if holder == "" {
				stuckSince = time.Now()
			} else if time.Since(stuckSince) > silentAfter {
				s.Monitor.HeldUp("the view is held by " + holder +
					", which makes no progress and which this user may not end")
			}
		}
		vacant := false
		err := s.db.transact(ctx, func() (err error) {
			vacant, err = s.lease().vacant(ctx)
			if vacant {
				if err = s.checkRestored(ctx, s.db); err == nil {
					err = s.db.transact(ctx, steps...)
				}
			} else if err == nil && !s.rebuilds && s.known == 0 { // the other process is creating the view
				err = s.adopt(ctx)
			}
			return err
		})
		switch {
		case err != nil, vacant && s.record != nil:
			s.Monitor.HeldUp("")
			return err
		case !vacant:
			if s.rebuilds || s.known != 0 {
				s.Monitor.StandsBy()
			}
			if err := watch.Pause(ctx, tryEvery); err != nil {
				return err
			}
		}
	}
}

// reader reads events into the record's tables: a oneStore or a manyStores.
type reader interface {
	// follow applies events until ctx is done or an error occurs.
	follow(ctx context.Context) error
	// catchUp applies all events that were acknowledged before the call.
	catchUp(ctx context.Context) error
	// reach is like catchUp, but gets at least as far as the view in use, which is paused. used may be nil.
	reach(ctx context.Context, used *record) error
}

// newReader checks that the file fits the record's tables, and returns the reader for the store or pattern.
func (s *session) newReader(ctx context.Context) (reader, error) {
	s.db.settings = s.path(s.record.place(), s.record.Schema) + s.File.settings()
	check := s.checkInUse
	if s.rebuilds {
		check = s.checkHandlers
	}
	err := s.db.transact(ctx,
		func() error { return s.lease().tables().share(ctx, s.db) },
		func() error { return s.lease().renew(ctx, s.record) },
		func() error { return check(ctx) },
		func() error { return s.findAfterEvent(ctx) },
		func() error { return s.findOldTables(ctx) },
		func() (err error) { s.hidden, err = s.hiddenTables(ctx); return err },
	)
	if err != nil {
		return nil, err
	}
	if s.hidden != "" {
		s.Monitor.Log.Warn("forced row security can hide rows from the view's own statements, so it does not report "+
			"erasures as done; give its user a policy with USING (true), and start it again", "tables", s.hidden)
	}
	if api.IsPattern(s.Store) {
		return newManyStores(s), nil
	}
	return newOneStore(s), nil
}

// read calls run, and meanwhile calls beat every beatEvery. An error from beat cancels run.
func read(ctx context.Context, run, beat func(context.Context) error) error {
	reading, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- run(reading) }()
	tick := time.NewTicker(beatEvery)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-tick.C:
			if err := beat(ctx); err != nil {
				stop()
				<-done
				return err
			}
		}
	}
}

package sqlview

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// storeSilentAfter is when a process that does not hear the store lets another one try.
const storeSilentAfter = 30 * time.Second

// session is a job's work on one connection. Each begins by reading the record, so it does not
// matter what became of the last commit of the one before.
type session struct {
	*Job
	defaultSchema, defaultPath string // of the database's user
	parked                     atomic.Uint64

	mu      sync.Mutex // guards what is below, while the store is read
	db      *pgx.Conn
	record  *record
	applied time.Time // when the last batch has ended
	planned int       // events since the plans were made
}

func (j *Job) open(ctx context.Context, db *pgx.Conn) (*session, error) {
	s := &session{Job: j, db: db}
	if err := install(ctx, db); err != nil {
		return nil, err
	}
	// For a user named quorate, the search path begins with that schema.
	return s, db.QueryRow(ctx, `select coalesce((array_remove(current_schemas(false), 'quorate'))[1], 'public'), current_setting('search_path')`).
		Scan(&s.defaultSchema, &s.defaultPath)
}

func (s *session) lock(purpose string) lock { return lockOf(s.Store.Name(), s.Name, purpose) }

func (s *session) find(ctx context.Context, rebuilding bool) (*record, error) {
	return findRecord(ctx, s.db, s.Store.Name(), s.Name, rebuilding)
}

// newView returns what reads the store into the record's tables.
func (s *session) newView(ctx context.Context) (*client.View, error) {
	if err := s.setPath(ctx); err != nil {
		return nil, err
	}
	if err := s.prepare(ctx); err != nil {
		return nil, s.stopped(ctx, err)
	}
	s.parked.Store(s.record.Parked)
	v := &client.View{Store: s.Store, Query: s.File.query(), Load: s.load, Erase: s.erase}
	v.Erased = client.ErasureMark{Incarnation: s.record.ErasedIncarnation, Number: s.record.Erased}
	var checked time.Time
	v.Apply = func(ctx context.Context, b client.Batch) error {
		if time.Since(checked) > beatEvery { // the connection may have come back to a new cluster
			if err := s.record.checkStore(ctx, s.Store); err != nil {
				return err
			}
			checked = time.Now()
		}
		return s.apply(ctx, b)
	}
	s.Monitor.Works(v.Status)
	return v, s.setError(ctx, "")
}

func (s *session) load(ctx context.Context) (client.Checkpoint, error) {
	return s.record.checkpoint(), s.record.checkStore(ctx, s.Store)
}

// read calls Run or CatchUp of the view, and meanwhile watches the database and the store.
func (s *session) read(ctx context.Context, v *client.View, run func(context.Context) error) error {
	s.applied = time.Now()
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
			if err := s.beat(ctx, v); err != nil {
				stop()
				<-done
				return err
			}
		}
	}
}

// beat shows the database that this process lives, and finds out whether it should go on.
func (s *session) beat(ctx context.Context, v *client.View) error {
	if !s.mu.TryLock() { // a batch is under way
		return nil
	}
	defer s.mu.Unlock()
	switch status := v.Status(); {
	case errors.Is(status.Err, api.ErrStoreNotFound), errors.Is(status.Err, api.ErrRestoring): // it answers
	case min(time.Since(status.Heard), time.Since(s.applied)) > storeSilentAfter:
		return temporary{fmt.Errorf("store %s has not answered for %v", s.Store.Name(), storeSilentAfter)}
	}
	ctx, cancel := context.WithTimeout(ctx, storeSilentAfter)
	defer cancel()
	var there bool
	err := s.db.QueryRow(ctx, `select exists (select from quorate.views where id = $1)`, s.record.ID).Scan(&there)
	if err == nil && !there {
		return errMoved
	}
	return err
}

// stopped keeps why the view does not go on, for quorate view status, and returns it.
func (s *session) stopped(ctx context.Context, why error) error {
	if why != nil && !errors.As(why, new(temporary)) && !passes(why) {
		s.setError(ctx, why.Error()) // if that fails too, the first error says more
	}
	return why
}

func (s *session) setError(ctx context.Context, text string) error {
	return exec(ctx, s.db, `update quorate.views set error = $2 where id = $1 and error <> $2`, s.record.ID, text)
}

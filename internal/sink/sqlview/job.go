package sqlview

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
)

// Pauses between a job's connections to the database.
const firstPause, longestPause = 50 * time.Millisecond, 3 * time.Second

// askFor bounds a request to the cluster during which a job does nothing else.
const askFor = 5 * time.Second

// Job runs or rebuilds one view, once.
type Job struct {
	Client   *client.Client
	Store    string // a name, or a pattern
	Database *Database
	Name     string
	File     *File
	Schema   string        // of the tables; empty: where they are, or the user's first
	Park     bool          // an event that is refused is set aside, and does not stop the view
	Report   bool          // the store is told how far the view is
	Timeout  time.Duration // how long the first connection to the database is tried
	Monitor  *sink.Monitor
	// AllowStuck has a rebuild of a pattern put its tables into use although stores are stuck.
	AllowStuck bool

	rebuilds bool
	order    lockOrder
	worker   string            // its name in a lease
	known    int64             // the id of the record that it has worked on; 0: none yet
	warned   map[string]bool   // see warnOf
	warnedOf map[string]uint64 // by store, the last position whose JSON had to be changed
	absent   error             // the store did not exist at the start
}

// persist calls work with one session after the other, until it ends with no temporary error.
func (j *Job) persist(ctx context.Context, work func(*session) error) error {
	j.worker, j.warned, j.warnedOf = rand.Text(), map[string]bool{}, map[string]uint64{}
	switch err := j.Monitor.Await(ctx, j.Client); {
	case errors.Is(err, api.ErrStoreNotFound) && j.File.follows(api.DroppedType) && !j.rebuilds:
		j.absent = err // it may have been deleted while the view was away
	case err != nil:
		return err
	case !api.IsPattern(j.Store): // a pattern's stores would wake
		j.tellUnknownTypes(ctx)
	}
	began, reached := time.Now(), false
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		tried, pooled := time.Now(), false
		err := j.Database.with(ctx, func(db *conn) error {
			reached = true
			s, err := j.open(ctx, db)
			if err != nil {
				return err
			}
			pooled = db.pid.Load() == nil
			return work(s)
		})
		if pooled && !errors.Is(err, errMoved) {
			j.release(ctx)
		}
		switch {
		case err != nil && ctx.Err() != nil:
			return context.Cause(ctx)
		case !errors.As(err, new(temporary)), !reached && time.Since(began) >= j.Timeout:
			return err
		case errors.Is(err, errMoved):
			j.Monitor.Works(nil) // the view has ended with no failure
			pause = firstPause
			continue
		case time.Since(tried) > longestPause:
			pause = firstPause
		}
		j.Monitor.Failed(err)
		if err := watch.Pause(ctx, pause); err != nil {
			return err
		}
		j.Monitor.Await(ctx, j.Client) // its errors are met again when the store is read
	}
}

func (j *Job) warnOnce(message string) {
	if !j.warned[message] {
		j.warned[message] = true
		j.Monitor.Log.Warn(message)
	}
}

// release gives up the lease, which behind a pool does not end with the connection. If that fails,
// the lease expires.
func (j *Job) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), longestPause)
	defer cancel()
	j.Database.with(ctx, func(db *conn) error {
		return db.transact(ctx, func() error { return j.leaseAt(db).release(ctx) })
	})
}

// tellUnknownTypes warns of headings that select nothing so far, since a typing error looks so.
func (j *Job) tellUnknownTypes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, j.Timeout)
	defer cancel()
	var unknown []string
	types, _ := j.File.selected()
	for _, typ := range types {
		if isNotice(typ) {
			continue
		}
		query, none := client.Select(api.QueryItem{Types: []string{typ}}), true
		for range j.Client.Store(j.Store).ReadAll(ctx, client.ReadOptions{Query: &query, Limit: 1}) { // an error is met again later
			none = false
		}
		if none {
			unknown = append(unknown, typ)
		}
	}
	if len(unknown) > 0 {
		j.Monitor.Log.Warn("the store has no events of these types so far; are they spelled right?", "types", strings.Join(unknown, ", "))
	}
}

package sqlview

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

// askFor bounds a request to the cluster during which a job does nothing else.
const askFor = 5 * time.Second

// Job runs or rebuilds one view, once.
type Job struct {
	Client   *client.Client
	Store    string // a store's name, or a pattern
	Database *Database
	Name     string
	File     *File
	// Schema of the tables; if empty, their current schema, or the first in the user's search path.
	Schema  string
	Park    bool          // park a refused event instead of stopping the view
	Report  bool          // report the view's progress to the store
	Timeout time.Duration // how long to retry the first connection to the database
	Monitor *sink.Monitor
	// AllowStuck lets the rebuild of a pattern put its tables into use even if stores are stuck.
	AllowStuck bool

	rebuilds bool
	order    lockOrder
	restores restores
	worker   string            // identifies this process in a lease
	known    int64             // id of the record that the job has worked on; 0 if none yet
	warned   map[string]bool   // see warnOf
	warnedOf map[string]uint64 // by store, the last position whose JSON had to be changed
	absent   error             // set if the store did not exist at startup
}

// persist calls work with a new session until work returns nil or an error that is not temporary.
func (j *Job) persist(ctx context.Context, work func(*session) error) error {
	j.worker, j.warned, j.warnedOf = rand.Text(), map[string]bool{}, map[string]uint64{}
	switch err := j.Monitor.Await(ctx, j.Client); {
	case errors.Is(err, api.ErrStoreNotFound) && j.File.follows(api.DroppedType):
		j.absent = err // the store may have been deleted while the view was not running
	case err != nil:
		return err
	case !api.IsPattern(j.Store): // the check would wake all stores of a pattern
		j.warnOfUnknownTypes(ctx)
	}
	began, reached := time.Now(), false
	return j.Monitor.Retry(ctx, func() bool { return !reached && time.Since(began) >= j.Timeout }, func() error {
		pooled := false
		if reached {
			j.Monitor.Await(ctx, j.Client) // any error recurs when the store is read
		}
		err := j.Database.with(ctx, func(db *conn) error {
			reached = true
			s, err := j.open(ctx, db)
			if err != nil {
				return err
			}
			pooled = db.pid.Load() == nil
			err = work(s)
			j.restores.renewed = cmp.Or(db.renewed, j.restores.renewed)
			if lasts(err) && ctx.Err() == nil {
				db.settings = ""
				if errors.Is(db.transact(ctx, func() error { return j.checkRestored(ctx, db) }), errRestoring) {
					return errRestoring // it has taken the tables away
				}
			}
			return err
		})
		if pooled && !errors.Is(err, errMoved) {
			j.release(ctx)
		}
		return err
	})
}

func (j *Job) checkRestored(ctx context.Context, db *conn) error {
	return j.restores.check(ctx, j.leaseAt(db))
}

func (j *Job) warnOnce(message string) {
	if !j.warned[message] {
		j.warned[message] = true
		j.Monitor.Log.Warn(message)
	}
}

// release gives up the lease. Through a pool, the lease does not end with the connection. If release fails,
// the lease expires.
func (j *Job) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), askFor)
	defer cancel()
	j.Database.with(ctx, func(db *conn) error {
		return db.transact(ctx, func() error { return j.leaseAt(db).release(ctx) })
	})
}

// warnOfUnknownTypes warns about types in headings that match no event so far, since they may be misspelt.
func (j *Job) warnOfUnknownTypes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, j.Timeout)
	defer cancel()
	var unknown []string
	types, _ := j.File.selected()
	for _, typ := range types {
		if isNotice(typ) {
			continue
		}
		query, none := client.Select(api.QueryItem{Types: []string{typ}}), true
		for range j.Client.Store(j.Store).ReadAll(ctx, client.ReadOptions{Query: &query, Limit: 1}) {
			// An error counts as a match here. It will recur when the view reads the store.
			none = false
		}
		if none {
			unknown = append(unknown, typ)
		}
	}
	if len(unknown) > 0 {
		j.Monitor.Log.Warn("the store has no events of these types so far; are they spelled right?",
			"types", strings.Join(unknown, ", "))
	}
}

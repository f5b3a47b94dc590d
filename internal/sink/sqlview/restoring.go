package sqlview

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
)

var errRestoring = sink.Temporary(errors.New("the database is being restored"))

// A restore has ended when its sessions are idle at this many looks.
const (
	quietLooks = 10
	lookEvery  = 100 * time.Millisecond
)

// restores notices that a dump is being loaded. The checkpoints may come before the rows, keys and triggers of the
// view's tables, and work on those would be lost.
//
// A dump drops the foreign keys of the schema quorate first, and creates them among the last.
type restores struct {
	hadKey  bool  // the schema has had its foreign key
	renewed int64 // see conn; that of the last session that had the lease
	begun   bool  // a restore was noticed, and may not have ended
}

// loaders is an SQL query for the sessions of the programs that load dumps.
const loaders = `select pid, application_name from pg_stat_activity
	where datname = current_database() and application_name in ('pg_restore', 'psql')`

// check fails with errRestoring during a restore. It runs within a transaction.
func (r *restores) check(ctx context.Context, l lease) error {
	var hasSchema, hasKey, loader, pgRestore bool
	err := l.db.QueryRow(ctx, `with ours as (select c.oid, relname from pg_class c join pg_namespace n on n.oid = relnamespace where nspname = 'quorate')
		select exists (table ours), exists (select from pg_constraint join ours on ours.oid = conrelid where relname = 'parked' and contype = 'f'),
			count(*) > 0, count(*) filter (where application_name = 'pg_restore') > 0 from (`+loaders+`) l`).
		Scan(&hasSchema, &hasKey, &loader, &pgRestore)
	r.hadKey = r.hadKey || hasKey
	switch {
	case err != nil:
		return err
	case !hasKey && (pgRestore || hasSchema && (loader || r.hadKey)):
		r.begun = true
		return errRestoring
	case !loader:
		r.begun = false
		return nil
	case hasKey && !r.begun && r.renewed > 0:
		if r.begun, err = l.hasGoneBack(ctx, r.renewed); err != nil {
			return err
		}
	}
	return r.awaitEnd(ctx, l.db)
}

// awaitEnd fails if a restore has begun, and a loader is still at work. Only pg_locks shows that for other users.
func (r *restores) awaitEnd(ctx context.Context, db *conn) error {
	for i := 0; r.begun && i < quietLooks; i++ {
		var busy bool
		if err := db.QueryRow(ctx, `select exists (select from pg_locks join (`+loaders+`) l using (pid)
			where locktype = 'virtualxid')`).Scan(&busy); err != nil {
			return err
		} else if busy {
			return errRestoring
		}
		if err := watch.Pause(ctx, lookEvery); err != nil {
			return err
		}
	}
	r.begun = false
	return nil
}

package sqlview

import (
	"context"
	"errors"

	"github.com/quorate/quorate/internal/sink"
)

var errRestoring = sink.Temporary(errors.New("the database is being restored"))

// checkRestored fails with errRestoring while a dump is being loaded. The checkpoints may come before the rows and the
// triggers of the view's tables, and work on those would be lost.
//
// A dump drops the foreign keys of the schema quorate first, and creates them last. A parallel restore keeps no order,
// so a job that has already worked waits for any pg_restore.
func (j *Job) checkRestored(ctx context.Context, db *conn) error {
	var restoring bool
	err := db.QueryRow(ctx, `with ours as (select c.oid, relname from pg_class c join pg_namespace n on n.oid = relnamespace where nspname = 'quorate'),
		keys as (select exists (select from pg_constraint join ours on ours.oid = conrelid where relname = 'parked' and contype = 'f') as made)
		select exists (select from pg_stat_activity, keys where datname = current_database() and case application_name
			when 'pg_restore' then $1 or not made when 'psql' then not made and exists (table ours) end)`,
		j.known != 0).Scan(&restoring)
	if err == nil && restoring {
		return errRestoring
	}
	return err
}

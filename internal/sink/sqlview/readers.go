package sqlview

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// holdUp bounds the wait for the tables' locks, during which readers are blocked too. It ends before
// PostgreSQL checks for deadlocks, so that no reader is aborted as a deadlock victim.
const holdUp = 300 * time.Millisecond

// lockOrder learns the order in which readers lock a view's tables. In any other order, busy readers would
// always hold the next table that we need while they wait for one that we have locked. So a table that could
// not be locked comes first in the next attempt.
type lockOrder struct{ first []string }

// lock exclusively locks the record's tables and SQL views, and any other SQL views on them that this user
// may change. If readers are in the way, it fails with an error that satisfies inUse. It locks each object by
// setting its owner to the current owner, because LOCK does not accept a materialized view, and for an SQL
// view also locks everything that the view reads.
func (o *lockOrder) lock(ctx context.Context, db *conn, r *record) error {
	statements, err := db.texts(ctx, `with own as (select objid from (`+
		r.owned()+`) o where classid = 'pg_class'::regclass)
		select locking from pg_class c, format('alter table %s.%I owner to %s', relnamespace::regnamespace, relname, relowner::regrole) locking
		where relkind in ('r', 'p', 'v', 'm') and c.oid in (table own union
			select ev_class from pg_rewrite w join pg_depend d on (d.classid, d.objid) = (w.tableoid, w.oid) join pg_class v on v.oid = ev_class
			where d.refclassid = v.tableoid and d.refobjid in (table own) and pg_has_role(v.relowner, 'usage'))
		order by array_position($1::text[], locking), relkind <> 'v', locking`, o.first)
	if err != nil {
		return err
	}
	deadline := time.Now().Add(holdUp)
	for _, locking := range statements {
		if err := db.exec(ctx, waitForLocks(time.Until(deadline))+locking); err != nil {
			o.first = append([]string{locking}, statements...)
			return err
		}
	}
	return nil
}

// holdStill locks the record's tables against vacuum and most changes to their definitions. The lock blocks
// neither readers nor the view. Autovacuum gives way only after deadlock_timeout.
func (r *record) holdStill(ctx context.Context, db *conn) error {
	return db.execAll(ctx, `select 'set local lock_timeout = ' || (setting::int + 1000) from pg_settings where name = 'deadlock_timeout' union all
		select 'lock table ' || string_agg(identity, ', ') || ' in share update exclusive mode' from (`+r.owned()+`) o where type = 'table' having count(*) > 0`)
}

func waitForLocks(limit time.Duration) string {
	return fmt.Sprintf("set local lock_timeout = %d;\n", max(limit.Milliseconds(), 1))
}

// errInUse means that the tables cannot be replaced at the moment.
var errInUse = errors.New("the tables are in use")

// inUse reports whether err means that a reader kept the tables from being locked.
func inUse(err error) bool { return errors.Is(err, errInUse) || hasCode(err, "55P03", "40P01") }

// snapshots tracks the transactions that were reading when the new tables caught up. A repeatable-read
// transaction among them would see the new tables half filled, even if it has not touched the old ones.
type snapshots struct {
	taken bool
	open  []string // their virtual transaction ids
}

// check fails with errInUse until all these transactions have ended.
func (s *snapshots) check(ctx context.Context, db *conn) (err error) {
	s.open, err = db.texts(ctx, `select virtualxid from pg_locks join pg_stat_activity using (pid)
		where locktype = 'virtualxid' and mode = 'ExclusiveLock' and pid <> pg_backend_pid() and datname = current_database()
		and backend_xmin is not null and usesysid is not null and application_name <> 'quorate view'
		and (not $1 or virtualxid = any($2::text[]))`, s.taken, s.open)
	s.taken = err == nil
	if len(s.open) > 0 {
		return errInUse
	}
	return err
}

// readers names the sessions that keep the record's tables from being replaced.
func (s *snapshots) readers(ctx context.Context, db *conn, r *record) (string, error) {
	list, err := db.texts(ctx, `select distinct `+describeBackend+` from pg_locks l join pg_stat_activity a using (pid)
		where pid <> pg_backend_pid() and datname = current_database()
		and (virtualxid = any($1::text[]) or relation in (select objid from (`+r.owned()+`) o)) order by 1 limit 5`,
		s.open)
	return strings.Join(list, ", "), err
}

package sqlview

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// holdUp bounds how long the tables' locks are waited for. Readers queue behind that wait. It also
// ends before PostgreSQL looks for deadlocks, so that no reader is ended for one.
const holdUp = 300 * time.Millisecond

// lockOrder learns in which order readers lock a view's tables. In any other order, busy readers
// would always hold the next table while they wait for the last. So what could not be locked goes
// first in the next try.
type lockOrder struct{ first []string }

// lock gets the record's tables and SQL views for this transaction alone, and others' SQL views of
// them that this user may change. Or it fails with an error that is inUse. It gives each its own
// owner, since LOCK takes no materialized view, and with an SQL view locks all that it reads.
func (o *lockOrder) lock(ctx context.Context, db *conn, r *record) error {
	statements, err := db.texts(ctx, `with own as (select objid from (`+r.owned()+`) o where classid = 'pg_class'::regclass)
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

// holdStill keeps vacuum and most changes of their definition from the record's tables. Neither
// readers nor the view wait for that. Autovacuum gives way only after deadlock_timeout.
func (r *record) holdStill(ctx context.Context, db *conn) error {
	return db.execAll(ctx, `select 'set local lock_timeout = ' || (setting::int + 1000) from pg_settings where name = 'deadlock_timeout' union all
		select 'lock table ' || string_agg(identity, ', ') || ' in share update exclusive mode' from (`+r.owned()+`) o where type = 'table' having count(*) > 0`)
}

func waitForLocks(limit time.Duration) string {
	return fmt.Sprintf("set local lock_timeout = %d;\n", max(limit.Milliseconds(), 1))
}

// errInUse says that the tables cannot be replaced at the moment.
var errInUse = errors.New("the tables are in use")

// inUse reports whether the tables could not be had because of a reader.
func inUse(err error) bool { return errors.Is(err, errInUse) || hasCode(err, "55P03", "40P01") }

// snapshots are the transactions that were reading when the new tables had caught up. One that is
// repeatable read would see those tables half filled, even if it has not touched the old ones.
type snapshots struct {
	taken bool
	open  []string // their virtual transaction ids
}

// check fails with errInUse until all of them have ended.
func (s *snapshots) check(ctx context.Context, db *conn) (err error) {
	s.open, err = db.texts(ctx, `select virtualxid from pg_locks join pg_stat_activity using (pid)
		where locktype = 'virtualxid' and mode = 'ExclusiveLock' and pid <> pg_backend_pid() and datname = current_database()
		and backend_xmin is not null and usesysid is not null and application_name <> 'quorate view'
		and (not $1 or virtualxid = any($2::text[]))`, s.taken, s.open)
	if s.taken = err == nil; len(s.open) > 0 {
		return errInUse
	}
	return err
}

// readers names the sessions that keep the record's tables from being replaced.
func (s *snapshots) readers(ctx context.Context, db *conn, r *record) (string, error) {
	list, err := db.texts(ctx, `select distinct `+describeBackend+` from pg_locks l join pg_stat_activity a using (pid)
		where pid <> pg_backend_pid() and datname = current_database()
		and (virtualxid = any($1::text[]) or relation in (select objid from (`+r.owned()+`) o)) order by 1 limit 5`, s.open)
	return strings.Join(list, ", "), err
}

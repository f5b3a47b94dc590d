package sqlview

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// holdUp bounds how long the tables' locks are waited for. Readers queue behind that wait. It also
// ends before PostgreSQL looks for deadlocks, so that no reader is ended for one.
const holdUp = 300 * time.Millisecond

// lockOrder learns in which order readers lock a view's tables. In any other order, busy readers
// would always hold the next table while they wait for the last. So what could not be locked goes
// first in the next try.
type lockOrder struct{ first []string }

// lock gets the record's tables and SQL views for this transaction alone, or fails with an error
// that is inUse. It gives each its own owner, since LOCK takes no materialized view, and with an
// SQL view locks all that it reads.
func (o *lockOrder) lock(ctx context.Context, db *pgx.Conn, r *record) error {
	statements, err := texts(ctx, db, `select locking from (`+owned+`) o join pg_class c on c.oid = o.objid,
		format('alter table %s owner to %s', identity, c.relowner::regrole) locking
		where type in ('table', 'view', 'materialized view')
		order by array_position($2, locking), type desc, identity`, r.ID, o.first)
	if err != nil {
		return err
	}
	deadline := time.Now().Add(holdUp)
	for _, locking := range statements {
		left := max(time.Until(deadline).Milliseconds(), 1)
		if err := exec(ctx, db, fmt.Sprintf("set local lock_timeout = %d; %s", left, locking)); err != nil {
			o.first = append([]string{locking}, statements...)
			return err
		}
	}
	return nil
}

// inUse reports whether the tables could not be had because of a reader.
func inUse(err error) bool { return hasCode(err, "55P03", "40P01") }

package sqlview

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/internal/sink"
)

const (
	// beatEvery is how often a process checks that it still has its lease.
	beatEvery = time.Second
	// renewEvery is how often a process that has nothing else to write renews its lease.
	renewEvery = 3 * time.Second
	// tryEvery is how often a standby tries to get the lease.
	tryEvery = 250 * time.Millisecond
)

var errMoved = sink.Temporary(fmt.Errorf("another process, or a restore of the database, has changed the view: %w",
	sink.ErrRestart))

// renewedAt is an SQL expression for the column seen, as conn.renewed has it.
const renewedAt = `(extract(epoch from seen) * 1000000)::bigint`

// lock is an advisory lock of PostgreSQL. It is taken for one transaction.
type lock int64

// These name the purposes of a view's advisory locks.
const (
	forRun     = "run"     // exclusive to take the view's lease; shared to work under it
	forRebuild = "rebuild" // like forRun, for the lease of the rebuild
	forTables  = "tables"  // exclusive to create, replace or drop the tables; shared to write them
)

func lockOf(store, view, purpose string) lock {
	h := fnv.New64a()
	h.Write([]byte("quorate " + store + " " + view + " " + purpose))
	return lock(h.Sum64() >> 1)
}

// take acquires the lock exclusively, waiting if necessary.
func (l lock) take(ctx context.Context, db *conn) error {
	return db.exec(ctx, `select pg_advisory_xact_lock($1::bigint)`, int64(l))
}

// share acquires the lock in shared mode, waiting if necessary.
func (l lock) share(ctx context.Context, db *conn) error {
	return db.exec(ctx, `select pg_advisory_xact_lock_shared($1::bigint)`, int64(l))
}

// holders returns a query for the server processes that hold the lock.
func (l lock) holders() string {
	return fmt.Sprintf(`select pid from pg_locks
		where locktype = 'advisory' and granted and objsubid = 1 and (classid::bigint << 32 | objid::bigint) = %d
		and database = (select oid from pg_database where datname = current_database())`, l)
}

// leased is an SQL condition that holds if a process has the lease of the row v of quorate.views. A lease
// lasts for silentAfter. It ends earlier if the process had a session to itself and that session has ended.
var leased = fmt.Sprintf(`(v.worker <> '' and v.seen > clock_timestamp() - interval '%d ms'
	and (v.worker_pid is null or exists (select from pg_stat_activity where pid = v.worker_pid)))`,
	silentAfter.Milliseconds())

// lease decides which process works on a view, or on its rebuild. It is kept in the row of quorate.views for
// that view or rebuild. Its methods run within a transaction, except for endSilent.
type lease struct {
	db          *conn
	store, view string
	rebuilding  bool
	worker      string // the process that wants or holds the lease
}

func (l lease) purpose() string {
	if l.rebuilding {
		return forRebuild
	}
	return forRun
}

func (l lease) lock() lock   { return lockOf(l.store, l.view, l.purpose()) }
func (l lease) tables() lock { return lockOf(l.store, l.view, forTables) }

// vacant reports whether no other process has the lease. If so, none can take it until the
// transaction ends.
func (l lease) vacant(ctx context.Context) (is bool, err error) {
	free := `select case when exists (select from quorate.views v where (store, name, rebuilding) = ($1, $2, $3) and worker <> $4 and ` + leased + `)
		then false else pg_try_advisory_xact_lock($5::bigint) end`
	for range 2 { // the second query sees what was committed before we got the lock
		err = l.db.QueryRow(ctx, free, l.store, l.view, l.rebuilding, l.worker, int64(l.lock())).Scan(&is)
		if !is {
			break
		}
	}
	return is, err
}

// take assigns a vacant lease to this process.
func (l lease) take(ctx context.Context, r *record) error {
	err := l.db.QueryRow(ctx,
		`update quorate.views set worker = $2, worker_pid = $3, seen = clock_timestamp() where id = $1 returning `+renewedAt,
		r.ID, l.worker, l.db.pid.Load()).Scan(&l.db.renewed)
	return movedIfMissing(err)
}

// renew extends the lease. It fails with errMoved unless the record is as this process has left it.
func (l lease) renew(ctx context.Context, r *record) error {
	const held = `id = $1 and worker = $2 and ` + renewedAt + ` >= $5`
	return movedIfMissing(l.db.QueryRow(ctx, `with renewed as (update quorate.views set seen = clock_timestamp()
			where `+held+` and seen < now() - $3::interval returning `+renewedAt+` as at)
		select coalesce((select at from renewed), $5)
		where pg_try_advisory_xact_lock_shared($4::bigint) and exists (select from quorate.views where `+held+`)`,
		r.ID, l.worker, renewEvery, int64(l.lock()), l.db.renewed).Scan(&l.db.renewed))
}

// hasGoneBack reports whether the lease is missing, or older than a renewal.
func (l lease) hasGoneBack(ctx context.Context, renewed int64) (has bool, err error) {
	err = l.db.QueryRow(ctx, `select not exists (select from quorate.views
		where (store, name, rebuilding) = ($1, $2, $3) and `+renewedAt+` >= $4)`,
		l.store, l.view, l.rebuilding, renewed).Scan(&has)
	return has, err
}

func movedIfMissing(err error) error {
	if errors.Is(err, pgx.ErrNoRows) {
		return errMoved
	}
	return err
}

// release lets another process take over at once.
func (l lease) release(ctx context.Context) error {
	return l.db.exec(ctx, `update quorate.views set worker = '' where (store, name, worker) = ($1, $2, $3)`,
		l.store, l.view, l.worker)
}

// endSilent terminates the sessions that hold the view's locks while their clients are silent, because no
// PostgreSQL timeout covers a client in the middle of a batch. It returns a description of the sessions that
// still hold the locks although the lease has expired, or "".
func (l lease) endSilent(ctx context.Context) (left string, err error) {
	err = l.db.transact(ctx, func() error { return l.db.exec(ctx, asLogin) }, func() error {
		return l.db.QueryRow(ctx, `with held as (select * from pg_stat_activity where pid in (`+l.lock().holders()+
			` union `+l.tables().holders()+`))
			select coalesce(string_agg(`+describeBackend+`, ', '), '') from held a where case
				when usename <> session_user then backend_xid is not null
					and not exists (select from quorate.views v where (store, name, rebuilding) = ($2, $3, $4) and `+leased+`)
				when wait_event_type = 'Client' and state_change < now() - $1::interval then not pg_terminate_backend(pid) end`,
			silentAfter, l.store, l.view, l.rebuilding).Scan(&left)
	})
	return left, err
}

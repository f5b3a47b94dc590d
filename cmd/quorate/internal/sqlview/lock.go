package sqlview

import (
	"context"
	"hash/fnv"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// beatEvery is how often a process that holds a lock is heard by the database, at least.
	beatEvery = time.Second
	// tryEvery is how often one that stands by asks for the lock.
	tryEvery = 250 * time.Millisecond
	// silentAfter is when the holder of a lock counts as dead, though its connection is open.
	silentAfter = 10 * time.Second
)

// lock is an advisory lock of PostgreSQL. It ends with its connection.
type lock int64

// What the locks of a view are for.
const (
	forRun     = "run"     // held by the process that follows the store
	forRebuild = "rebuild" // held by the process that rebuilds
	forTables  = "tables"  // held to create, replace or drop the tables; shared to write them
)

func lockOf(store, view, purpose string) lock {
	h := fnv.New64a()
	h.Write([]byte("quorate " + store + " " + view + " " + purpose))
	return lock(h.Sum64() >> 1)
}

const holders = `select pid from pg_locks
	where locktype = 'advisory' and granted and objsubid = 1 and (classid::bigint << 32 | objid::bigint) = $1
	and database = (select oid from pg_database where datname = current_database())`

// acquire waits for the lock. It calls waits whenever another process has it.
func (l lock) acquire(ctx context.Context, db *pgx.Conn, waits func() error) error {
	for {
		var got bool
		if err := db.QueryRow(ctx, `select pg_try_advisory_lock($1)`, l).Scan(&got); err != nil || got {
			return err
		}
		if err := waits(); err != nil {
			return err
		}
		if err := l.await(ctx, db, tryEvery); err != nil {
			return err
		}
	}
}

// await pauses between two tries. It ends the connection of a holder that is silent: its machine
// has died, or it stands still. No time limit of PostgreSQL covers a client within a batch.
func (l lock) await(ctx context.Context, db *pgx.Conn, pause time.Duration) error {
	err := exec(ctx, db, `select pg_terminate_backend(pid) from pg_stat_activity
		where pid in (`+holders+`) and usename = current_user
		and wait_event_type = 'Client' and state_change < now() - $2::interval`, l, silentAfter)
	if err != nil {
		return err
	}
	return sleep(ctx, pause)
}

// during holds the lock while do runs. Those who ask for it later wait behind this process.
func (l lock) during(ctx context.Context, db *pgx.Conn, do func() error) error {
	if err := exec(ctx, db, `select pg_advisory_lock($1)`, l); err != nil {
		return err
	}
	defer exec(ctx, db, `select pg_advisory_unlock($1)`, l) // fails only with the connection
	return do()
}

func (l lock) held(ctx context.Context, db *pgx.Conn) (held bool, err error) {
	err = db.QueryRow(ctx, `select exists (`+holders+`)`, l).Scan(&held)
	return held, err
}

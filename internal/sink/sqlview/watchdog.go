package sqlview

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
)

const (
	slowAfter     = 5 * time.Second // after this, the watchdog investigates a transaction
	probeEvery    = 2 * time.Second
	probeConnects = 3 * time.Second // timeout for a probe's connection to one host
)

// backend identifies a transaction at the server.
type backend struct{ pid, began string }

// watchdog uses a separate connection to find out why a transaction is slow. A timeout alone cannot
// distinguish a slow statement, which must be allowed to finish, from a connection that a failover has left
// with neither an answer nor a reset.
type watchdog struct {
	database *Database
	socket   net.Conn
	heldUp   func(by string)
	backend  atomic.Pointer[backend] // nil until the transaction has begun

	cancel  func() (ran bool)
	ended   chan struct{}
	verdict error // why it has closed the connection; set before ended is closed
}

func (c *conn) watch(ctx context.Context) *watchdog {
	w := &watchdog{database: c.database, socket: c.PgConn().Conn(), heldUp: c.heldUp, ended: make(chan struct{})}
	ctx, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(slowAfter, func() { w.run(ctx) })
	w.cancel = func() bool { cancel(); return !timer.Stop() }
	return w
}

// stop stops the watchdog and returns the transaction's error, or the verdict if the watchdog caused that error.
func (w *watchdog) stop(err error) error {
	if !w.cancel() {
		return err
	}
	<-w.ended
	if err != nil && w.verdict != nil {
		return w.verdict
	}
	return err
}

func (w *watchdog) run(ctx context.Context) {
	defer close(w.ended)
	defer w.heldUp("")
	silent := fmt.Sprintf("%s does not answer", w.database)
	for began, strikes := time.Now().Add(-slowAfter), 0; ; {
		by, lost := silent+"; if it is a pool, it may have no free connection", time.Since(began) > silentAfter
		if b := w.backend.Load(); b != nil {
			var err error
			by, err = w.probe(ctx, b)
			if ctx.Err() != nil {
				return
			}
			lost = errors.Is(err, pgx.ErrNoRows)
			if lost {
				by = silent
			} else if err != nil {
				by = fmt.Sprintf("a transaction takes long, and a second connection cannot find out why: %v", err)
			}
		}
		strikes++
		if !lost {
			strikes = 0
		}
		if strikes == 2 { // after the first strike, the answer may still be on its way
			w.verdict = sink.Temporary(errors.New(by))
			w.socket.Close()
			return
		}
		w.heldUp(by)
		if watch.Pause(ctx, probeEvery) != nil {
			return
		}
	}
}

// probe describes what the transaction is waiting for. It returns pgx.ErrNoRows if the server does not have
// the transaction, or has long been waiting for this client.
func (w *watchdog) probe(ctx context.Context, b *backend) (by string, err error) {
	quick := &Database{w.database.config.Copy()} // the first of several hosts may be the one that does not answer
	quick.config.ConnectTimeout = probeConnects
	ctx, cancel := context.WithTimeout(ctx, slowAfter+time.Duration(len(quick.config.Fallbacks))*probeConnects)
	defer cancel()
	err = quick.with(ctx, func(db *conn) error {
		db.settings = asLogin
		return db.transact(ctx, func() error {
			return db.QueryRow(ctx, `select coalesce(
				'the database waits for a lock that is held by ' || (select string_agg(`+describeBackend+`, ', ')
					from pg_stat_activity a where a.pid = any(pg_blocking_pids(own.pid))),
				case wait_event_type when 'Client' then 'the database waits for this process, so the connection may be lost' end,
				format('the database (process %s) is busy with a long transaction%s, at: %s', pid, ' and waits for ' || wait_event,
					regexp_replace(left(query, 200), '[[:space:]]+', ' ', 'g')))
				from pg_stat_activity own where pid = $1::int and (state = 'disabled' or extract(epoch from xact_start)::text = $2)
				and (wait_event_type = 'Client' and state_change < now() - $3::interval) is not true`,
				b.pid, b.began, silentAfter).Scan(&by)
		})
	})
	return by, err
}

// asLogin lets a transaction see and terminate the sessions of its own login user, even if that user has
// switched to a role.
const asLogin = "set local role none;\n"

// describeBackend is an SQL expression that describes the row a of pg_stat_activity.
const describeBackend = `format('process %s (%s)', a.pid, concat_ws(', ', 'user ' || a.usename, nullif(a.application_name, '')))`

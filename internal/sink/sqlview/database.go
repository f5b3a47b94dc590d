package sqlview

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/internal/sink"
)

const (
	// silentAfter is how long a process or a connection may be silent before it counts as dead.
	silentAfter = 10 * time.Second
	// lockWait bounds the wait for a lock, unless the user has set lock_timeout.
	lockWait = 20 * time.Second
)

// Database is where views have their tables.
type Database struct{ config *pgx.ConnConfig }

func (d *Database) String() string {
	return fmt.Sprintf("the database at %s:%d", d.config.Host, d.config.Port)
}

// with runs do on a new connection. Transient errors are wrapped in temporary.
func (d *Database) with(ctx context.Context, do func(db *conn) error) error {
	db, config := &conn{database: d, heldUp: func(string) {}}, d.config.Copy()
	// pgx dials again to cancel a statement. PgBouncer 1.18 crashes if a client exits during that.
	var open atomic.Bool
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if open.Load() && db.pid.Load() == nil {
			return nil, errors.New("no statement is canceled through a pool")
		}
		return d.config.DialFunc(ctx, network, address)
	}
	connected, err := pgx.ConnectConfig(ctx, config)
	if refusalIn(err) != nil && !passes(err) {
		return fmt.Errorf("%s does not let user %s in: %w", d, d.config.User, inWords(err))
	}
	if err != nil {
		lines := strings.Split(err.Error(), "\n") // one line for each connection attempt
		return sink.Temporary(fmt.Errorf("%s is away: %s", d, strings.TrimSpace(lines[len(lines)-1])))
	}
	defer connected.Close(ctx)
	db.Conn = connected
	open.Store(true)
	err = inWordsIfBare(do(db))
	switch {
	case err == nil, sink.IsTemporary(err):
	case passes(err):
		return sink.Temporary(err)
	case connected.IsClosed():
		return sink.Temporary(fmt.Errorf("%s is away: %w", d, err))
	case hasCode(err, "42501"):
		return fmt.Errorf("%w\n  user %s lacks a right: a view needs CREATE on the database and on the schema of its "+
			"tables, and is run by the user that has built it", err, d.config.User)
	}
	return err
}

// conn is a connection that keeps no state between transactions, since a pool may run each transaction in a
// different session. All statements run within transact.
type conn struct {
	*pgx.Conn
	database *Database
	heldUp   func(by string) // reports what delays a transaction; see watchdog
	settings string          // statements with which each transaction begins

	open bool // a transaction is open
	// renewed is the last time that this connection has written into its lease. An earlier time there shows that the
	// tables were restored from a dump.
	renewed int64
	// pid is the server process of the session, if the connection has a session to itself. It is nil if the
	// connection goes through a pool.
	pid atomic.Pointer[uint32]
}

// limits comes last in every transaction's settings. It turns JIT off, because compiling a statement for each
// event would take longer than running it. It also makes the server drop a client that has stopped, or whose
// machine is down.
var limits = fmt.Sprintf(`select pg_backend_pid(), extract(epoch from now()), set_config('jit', 'off', true), set_config('client_encoding', 'UTF8', true),
	set_config('idle_in_transaction_session_timeout', '%d', true),
	case current_setting('lock_timeout') when '0' then set_config('lock_timeout', '%d', true) end`,
	silentAfter.Milliseconds(), lockWait.Milliseconds())

// transact runs the steps in one transaction. A nested call uses a savepoint.
func (c *conn) transact(ctx context.Context, steps ...func() error) (err error) {
	defer func(renewed int64) {
		if err != nil {
			c.renewed = renewed
		}
	}(c.renewed)
	if c.open {
		return c.finish(ctx, c.exec(ctx, `savepoint part`), steps, `release part`, `rollback to part; release part`)
	}
	c.open = true
	defer func() { c.open = false }()
	w := c.watch(ctx)
	results, err := c.PgConn().Exec(ctx, "begin isolation level read committed;\n"+c.settings+limits).ReadAll()
	if err == nil {
		row := results[len(results)-1].Rows[0]
		w.backend.Store(&backend{pid: string(row[0]), began: string(row[1])})
		if pid := c.PgConn().PID(); string(row[0]) == fmt.Sprint(pid) {
			c.pid.Store(&pid)
		}
	}
	return w.stop(c.finish(ctx, err, steps, `commit`, `rollback`))
}

func (c *conn) finish(ctx context.Context, err error, steps []func() error, commit, rollback string) error {
	for i := 0; i < len(steps) && err == nil; i++ {
		err = steps[i]()
	}
	if err == nil {
		return c.exec(ctx, commit)
	}
	if lost := c.exec(ctx, rollback); lost != nil { // nothing may be committed after this
		c.Close(ctx)
		if err == errUndo {
			return lost
		}
	}
	return err
}

var errUndo = errors.New("undo the transaction")

// try runs the steps, and undoes what they have done.
func (c *conn) try(ctx context.Context, steps ...func() error) error {
	if err := c.transact(ctx, append(steps, func() error { return errUndo })...); err != errUndo {
		return err
	}
	return nil
}

// exec runs sql, which may hold several statements if there are no arguments.
func (c *conn) exec(ctx context.Context, sql string, args ...any) error {
	_, err := c.Exec(ctx, sql, args...)
	return err
}

// texts runs a query with a single text column, and returns its values.
func (c *conn) texts(ctx context.Context, sql string, args ...any) ([]string, error) {
	rows, _ := c.Query(ctx, sql, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// execAll runs the statements that a query returns. This leaves the quoting of names to PostgreSQL.
func (c *conn) execAll(ctx context.Context, query string, args ...any) error {
	statements, err := c.texts(ctx, query, args...)
	if err != nil || len(statements) == 0 {
		return err
	}
	return c.exec(ctx, strings.Join(statements, ";\n"))
}

func literal(text string) string {
	return "E'" + strings.NewReplacer(`'`, `''`, `\`, `\\`).Replace(text) + "'"
}

func quote(name string) string { return pgx.Identifier{name}.Sanitize() }

package sqlview

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const connectTimeout = 10 * time.Second

// Database is where views have their tables.
type Database struct{ config *pgx.ConnConfig }

var databaseForms = regexp.MustCompile(`^(postgres(ql)?://|[a-z_]+\s*=)`)

// ParseDatabase takes a URL or key=value pairs, as psql does. Its error quotes nothing of the text,
// since a password that is badly written may be taken for any other part.
func ParseDatabase(text string) (*Database, error) {
	config, err := pgx.ParseConfig(text)
	if file := unreadFile(err); file != nil {
		return nil, file
	}
	if err != nil || !databaseForms.MatchString(text) || strings.ContainsAny(config.Host+config.Database, "@;") {
		return nil, errors.New("it is not of the form postgres://user:password@host:5432/database?sslmode=require; in a password, write @ as %40, / as %2F and % as %25, or set PGPASSWORD")
	}
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, connectTimeout)
	config.RuntimeParams["application_name"] = cmp.Or(config.RuntimeParams["application_name"], "quorate view")
	config.RuntimeParams["client_encoding"] = "UTF8"
	return &Database{config}, nil
}

// unreadFile returns the error of a certificate or key that cannot be read, or nil.
func unreadFile(err error) (file *fs.PathError) {
	errors.As(err, &file)
	return file
}

// with runs do on a connection of its own. Its end releases all locks. Errors that may pass are
// returned as temporary.
func (d *Database) with(ctx context.Context, do func(db *pgx.Conn) error) error {
	at := fmt.Sprintf("the database at %s:%d", d.config.Host, d.config.Port)
	db, err := pgx.ConnectConfig(ctx, d.config)
	if refusalIn(err) != nil && !passes(err) {
		return fmt.Errorf("%s does not let user %s in: %w", at, d.config.User, inWords(err))
	}
	if err != nil {
		lines := strings.Split(err.Error(), "\n") // one for each way that was tried
		return temporary{fmt.Errorf("%s is away: %s", at, strings.TrimSpace(lines[len(lines)-1]))}
	}
	defer db.Close(ctx)
	// Compiling a statement for each event would take longer than running it.
	if _, err = db.Exec(ctx, `set jit = off; set default_transaction_isolation = 'read committed'`); err == nil {
		err = do(db)
	}
	if refusal, bare := err.(*pgconn.PgError); bare {
		err = inWords(refusal)
	}
	switch {
	case err == nil, errors.As(err, new(temporary)):
	case passes(err):
		return temporary{err}
	case db.IsClosed():
		return temporary{fmt.Errorf("%s is away: %w", at, err)}
	case hasCode(err, "42501"):
		return fmt.Errorf("%w\n  user %s lacks a right: a view needs CREATE on the database and on the schema of its tables, and is run by the user that has built it", err, d.config.User)
	}
	return err
}

// temporary is an error after which a job tries again.
type temporary struct{ error }

func (t temporary) Unwrap() error { return t.error }

func refusalIn(err error) (refusal *pgconn.PgError) {
	errors.As(err, &refusal)
	return refusal
}

// hasCode reports whether the database has refused something with an SQLSTATE that begins so.
func hasCode(err error, prefixes ...string) bool {
	refusal := refusalIn(err)
	return refusal != nil && slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(refusal.Code, p) })
}

// passes reports whether a refusal is about the moment: a connection, a deadlock, a full disk, a
// time limit, a shutdown, a lock, a server that has become a replica.
func passes(err error) bool { return hasCode(err, "08", "40", "53", "57", "58", "55P03", "25006") }

// aboutEvent reports whether a refusal may be caused by what an event says. Missing rights, missing
// tables and wrong SQL are not: they would have all events parked.
func aboutEvent(err error) bool {
	return refusalIn(err) != nil && !passes(err) && !hasCode(err, "42", "0A", "25", "26", "2D", "3F", "55", "XX")
}

// worded is a refusal with all that the database has said.
type worded struct{ *pgconn.PgError }

func inWords(err error) error {
	if refusal := refusalIn(err); refusal != nil {
		return worded{refusal}
	}
	return err
}

func (w worded) Unwrap() error { return w.PgError }

func (w worded) Error() string {
	text := fmt.Sprintf("PostgreSQL says: %.500s (SQLSTATE %s)", w.Message, w.Code)
	for _, more := range []string{w.Detail, w.Hint, w.Where} {
		if more != "" {
			text += fmt.Sprintf("\n  %.500s", strings.ReplaceAll(more, "\n", "\n  "))
		}
	}
	return text
}

func quote(name string) string { return pgx.Identifier{name}.Sanitize() }

func exec(ctx context.Context, db *pgx.Conn, sql string, args ...any) error {
	_, err := db.Exec(ctx, sql, args...)
	return err
}

// texts returns the one column of a query.
func texts(ctx context.Context, db *pgx.Conn, sql string, args ...any) ([]string, error) {
	rows, _ := db.Query(ctx, sql, args...) // rows has the error
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// transact runs the steps, which use db, in one transaction.
func transact(ctx context.Context, db *pgx.Conn, steps ...func() error) error {
	return pgx.BeginFunc(ctx, db, func(pgx.Tx) error {
		for _, step := range steps {
			if err := step(); err != nil {
				return err
			}
		}
		return nil
	})
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

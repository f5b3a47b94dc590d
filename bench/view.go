package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/quorate/quorate/api"
	quorateclient "github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

const (
	viewEvents  = 100_000
	viewColumns = "(id text primary key, customer text, total numeric, state text)"
	viewSQL     = "create table orders " + viewColumns + `;
-- on OrderPlaced
insert into orders select stream, data->>'customer', (data->>'total')::numeric, 'placed' from event;`
)

// view compares quorate view with a COPY of the rows that the view produces.
func (b *bench) view(ctx context.Context) {
	view := newResult(topicOut, "view: "+thousands(viewEvents)+" events into a table of PostgreSQL", "s").
		lower().goal(atMost(5)).
		note("quorate view rebuild from its start to its end; 256 bytes and one insert per event; " +
			"PostgreSQL with its default settings")
	limit := newResult(topicOut, "view: its limit, a plain COPY of the finished rows", "s").lower()
	if ctx.Err() != nil || !b.wanted(view, limit) || b.late(view, limit) {
		return
	}
	q := &quorate{dir: filepath.Join(b.dir, "view"), binary: b.quorate, title: nameQuorate}
	defer q.stop()
	if err := b.viewOf(ctx, q, view, limit); err != nil {
		fail(ctx, q, err, view, limit)
	}
	b.add(ctx, view, limit)
}

func (b *bench) viewOf(ctx context.Context, q *quorate, view, limit *result) error {
	pg, err := startPostgres(filepath.Dir(b.dir))
	if err != nil {
		return err
	}
	defer pg.Close()
	rows, err := q.startWithOrders(ctx)
	if err != nil {
		return err
	}
	file := filepath.Join(q.dir, "orders.sql")
	if err := os.WriteFile(file, []byte(viewSQL), 0o600); err != nil {
		return err
	}
	b.progress("%s: %d rounds", view.Name, b.rounds)
	for range b.rounds {
		began := time.Now()
		if out, err := exec.CommandContext(ctx, q.binary, "view", "rebuild", "b0", file, "--database", pg.URL,
			"--server", q.natsURLs()).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		took := time.Since(began)
		copied, err := copyAndCompare(ctx, pg.URL, rows)
		if err != nil {
			return err
		}
		view.took(ctx, q, took.Seconds(), nil)
		limit.took(ctx, q, copied.Seconds(), nil)
	}
	return nil
}

func startPostgres(parent string) (*testcluster.Postgres, error) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	free.Close()
	pg, err := testcluster.NewPostgres(parent, free.Addr().(*net.TCPAddr).Port)
	if errors.Is(err, testcluster.ErrNoPostgres) {
		return nil, leftOut(err.Error())
	}
	return pg, err
}

// startWithOrders fills the store b0, and returns the rows that its events stand for.
func (q *quorate) startWithOrders(ctx context.Context) (rows []byte, err error) {
	if err := q.start(ctx); err != nil {
		return nil, err
	}
	err = makeStores(ctx, q, 0, 1, 1)
	var events []api.NewEvent
	for i := 1; i <= viewEvents && err == nil; i++ {
		customer := fmt.Sprint("c-", i%1000)
		e := quorateclient.Event("OrderPlaced",
			map[string]any{"customer": customer, "total": i, "note": strings.Repeat("x", 212)})
		e.Stream = fmt.Sprint("order-", i)
		rows = fmt.Appendf(rows, "%s\t%s\t%d\tplaced\n", e.Stream, customer, i)
		events = append(events, e)
		if len(events) == 100 {
			_, err = q.reader.Store("b0").AppendSeveral(ctx, events)
			events = nil
		}
	}
	q.settled(ctx)
	return rows, err
}

// copyAndCompare times a COPY of the rows, and fails unless the view has produced the same rows.
func copyAndCompare(ctx context.Context, url string, rows []byte) (time.Duration, error) {
	db, err := pgconn.Connect(ctx, url)
	if err != nil {
		return 0, err
	}
	defer db.Close(ctx)
	began := time.Now()
	if _, err := db.CopyFrom(ctx, bytes.NewReader(rows),
		"create table copied "+viewColumns+"; copy copied from stdin"); err != nil {
		return 0, err
	}
	took := time.Since(began)
	results, err := db.Exec(ctx,
		"(table copied except table orders) union all (table orders except table copied); drop table copied").ReadAll()
	if err == nil && len(results[0].Rows) > 0 {
		err = fmt.Errorf("%d rows of the view are wrong", len(results[0].Rows))
	}
	return took, err
}

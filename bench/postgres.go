package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// postgres is a table of events on a primary with two standbys, one of which must have synced a commit. A store is
// a tenant in that table. All clients go straight to the primary.
type postgres struct {
	processes
	// gapless takes each tenant's positions from a counter row, which stays locked until the commit.
	// Otherwise they come from one sequence, and may become visible out of order.
	gapless bool
	servers []*testcluster.Postgres // the primary comes first
	admin   *pgxpool.Pool
}

const postgresTables = `
create table events (
	tenant int, position bigint, stream text, version bigint, id uuid default gen_random_uuid(), type text,
	time timestamptz default now(), data jsonb,
	primary key (tenant, position), unique (tenant, stream, version), unique (tenant, id));
create table heads (tenant int primary key, position bigint);
create sequence positions`

// The client supplies versions from a counter, which spares PostgreSQL from looking them up.
const (
	insertEvent   = "insert into events (tenant, position, stream, version, type, data) "
	insertGapless = "with head as (update heads set position = position + 1 where tenant = $1 returning position) " +
		insertEvent + "select $1, position, $2, $3, 'Benchmarked', $4 from head"
	insertWithGaps = insertEvent + "values ($1, nextval('positions'), $2, $3, 'Benchmarked', $4)"
)

const noFailover = leftOut("it needs another program to fail over")

func (p *postgres) name() string {
	if p.gapless {
		return nameGapless
	}
	return nameSequence
}

func (p *postgres) start(ctx context.Context) error {
	if err := p.prepare(1); err != nil {
		return err
	}
	if err := os.Chmod(filepath.Dir(p.dir), 0o711); err != nil { // the servers may run as another user
		return err
	}
	primary, err := testcluster.NewPostgres(p.data(0), p.ports[0][0],
		"shared_buffers=512MB", "max_wal_size=4GB", "max_connections=400", "synchronous_standby_names=ANY 1 (*)")
	if err != nil {
		return err
	}
	p.servers = append(p.servers, primary)
	for i := 1; i < 3; i++ {
		standby, err := primary.NewStandby(p.data(i), p.ports[i][0])
		if err != nil {
			return err
		}
		p.servers = append(p.servers, standby)
	}
	for i, s := range p.servers {
		p.cmds[i] = s.Server()
	}
	if p.admin, err = p.connect(); err != nil {
		return err
	}
	if err := eventually(ctx, "both standbys count", func() error { return p.hasQuorum(ctx) }); err != nil {
		return err
	}
	_, err = p.admin.Exec(ctx, postgresTables)
	return err
}

func (p *postgres) hasQuorum(ctx context.Context) error {
	var n int
	err := p.admin.QueryRow(ctx, "select count(*) from pg_stat_replication where sync_state = 'quorum'").Scan(&n)
	if err == nil && n != 2 {
		err = fmt.Errorf("%d do", n)
	}
	return err
}

func (p *postgres) stop() {
	if p.admin != nil {
		p.admin.Close()
	}
	for _, s := range p.servers {
		s.Close()
	}
	p.admin, p.servers, p.cmds = nil, nil, nil
	p.processes.stop()
}

// connect returns a pool, which opens a connection for each concurrent caller, up to 64.
func (p *postgres) connect() (*pgxpool.Pool, error) {
	return pgxpool.New(context.Background(), p.servers[0].URL+"?sslmode=disable&pool_max_conns=64")
}

func (p *postgres) store(ctx context.Context, n int) error {
	if !p.gapless {
		return leftOut("a tenant need not be created")
	}
	_, err := p.admin.Exec(ctx, "insert into heads values ($1, 0) on conflict do nothing", n)
	return err
}

type postgresClient struct {
	pool   *pgxpool.Pool
	insert string
}

func (p *postgres) client(int) (client, error) {
	pool, err := p.connect()
	if err != nil {
		return nil, err
	}
	c := &postgresClient{pool, insertWithGaps}
	if p.gapless {
		c.insert = insertGapless
	}
	if err := pool.Ping(context.Background()); err != nil { // connects, which is not to be measured
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *postgresClient) close() { c.pool.Close() }

func (c *postgresClient) append(ctx context.Context, store, writer int, payload []byte) error {
	tag, err := c.pool.Exec(ctx, c.insert, store, fmt.Sprint("w", writer), keys.Add(1), payload)
	if err == nil && tag.RowsAffected() != 1 {
		err = errors.New("the tenant does not exist")
	}
	return err
}

func (p *postgres) fill(context.Context, int, int, []byte) error { return p.noFill() }

func (p *postgres) noFill() error { return leftOut("it would be filled by COPY, which is no append") }

// read fetches whole rows, and returns how many there were.
func (p *postgres) read(ctx context.Context, where string, args ...any) (n int, err error) {
	rows, err := p.admin.Query(ctx, "select * from events where "+where, args...)
	if err != nil {
		return 0, err
	}
	defer rows.Close()
	for rows.Next() {
		n++
	}
	return n, rows.Err()
}

func (p *postgres) readStream(ctx context.Context, store, writer int) (int, error) {
	return p.read(ctx, "tenant = $1 and stream = $2 order by version", store, fmt.Sprint("w", writer))
}

func (p *postgres) readAll(ctx context.Context, store, after, limit int) (int, error) {
	return p.read(ctx, "tenant = $1 order by position offset $2 limit nullif($3, 0)", store, after, limit)
}

func (p *postgres) leaderOfMost(context.Context) (int, float64, error) { return 0, 0, noFailover }
func (p *postgres) restart(int) error                                  { return noFailover }
func (p *postgres) ready(context.Context, int) error                   { return noFailover }
func (p *postgres) caughtUp(context.Context, int, int) error           { return noFailover }

func (p *postgres) isLog(path string) bool { return strings.Contains(path, "/pg_wal/") }

// forPostgres returns the reason if the system is PostgreSQL, and nil otherwise.
func forPostgres(s system, reason leftOut) error {
	if _, ok := s.(*postgres); ok {
		return reason
	}
	return nil
}

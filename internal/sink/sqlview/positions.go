package sqlview

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// positions are the rows of quorate.positions that belong to a view, or to its rebuild. Its methods
// run within a transaction.
//
// Each store gets its own statement with the full primary key. With a join, PostgreSQL might scan all rows of
// a view that its statistics do not cover yet.
type positions struct {
	db   *conn
	view int64
}

func (p positions) load(ctx context.Context) (map[string]client.Progress, error) {
	all := map[string]client.Progress{}
	var store string
	var at client.Progress
	var history stamped
	var erased timedMark
	var columns string // tables that are not upgraded lack them
	if err := p.db.QueryRow(ctx, `select coalesce(min('history, erased_time'), $$'', null::bigint[]$$) from pg_attribute
		where attrelid = 'quorate.positions'::regclass and attname = 'erased_time'`).Scan(&columns); err != nil {
		return nil, err
	}
	rows, _ := p.db.Query(ctx,
		`select store, incarnation, position, erased_incarnation, erased, `+columns+` from quorate.positions where view = $1`,
		p.view)
	_, err := pgx.ForEachRow(rows, []any{
		&store, &at.Incarnation, &at.Position, &at.Erased.Incarnation, &at.Erased.Number, &history, &erased,
	}, func() error {
		at.History, at.ErasedTime = history.at(at.Checkpoint), erased.of(at.Erased)
		all[store] = at
		return nil
	})
	return all, err
}

// parked returns the number of parked events of each store that has any.
func (p positions) parked(ctx context.Context) (map[string]uint64, error) {
	all := map[string]uint64{}
	var store string
	var n uint64
	rows, _ := p.db.Query(ctx, `select store, count(*) from quorate.parked where view = $1 group by store`, p.view)
	_, err := pgx.ForEachRow(rows, []any{&store, &n}, func() error { all[store] = n; return nil })
	return all, err
}

// unfinished returns the reports for the stores that are stuck, or have parked events.
func (p positions) unfinished(ctx context.Context, status Status) (map[string]api.ViewRequest, error) {
	parked, err := p.parked(ctx)
	for _, one := range status.Stuck {
		parked[one.Store] += 0
	}
	if err != nil || len(parked) == 0 {
		return nil, err
	}
	all, err := p.load(ctx)
	reports := map[string]api.ViewRequest{}
	for store, n := range parked {
		reports[store] = api.ViewRequest{Position: all[store].Position, Incarnation: all[store].Incarnation, Parked: n}
	}
	return reports, err
}

// move advances the checkpoints past the batches. It fails with client.ErrCheckpointMoved unless each
// checkpoint is at the start of its batch.
func (p positions) move(ctx context.Context, batches []client.StoreBatch, withHistory bool) error {
	const set = `, event_position = greatest($7::bigint, p.event_position), event_id = case when $7::bigint > 0 then $8 else p.event_id end
		where (p.view, p.store, p.incarnation, p.position) = ($1, $2, $3, $4)`
	var all pgx.Batch
	for _, b := range batches {
		sql, columns, values := `update quorate.positions p`, `incarnation, position`, `$5, $6`
		if withHistory {
			columns, values = columns+`, history`, values+`, `+literal(string(stamp(b.To, b.History)))
		}
		if b.From == (client.Checkpoint{}) {
			sql = `insert into quorate.positions as p (view, store, ` + columns + `, event_position, event_id)
				values ($1, $2, ` + values + `, $7::bigint, $8) on conflict (view, store) do update`
		}
		sql += ` set (` + columns + `) = (` + values + `)`
		last := lastOf(b.Events)
		all.Queue(sql+set, p.view, b.Store, b.From.Incarnation, b.From.Position, b.To.Incarnation, b.To.Position,
			last.EventPosition, last.EventID).Exec(oneRow)
	}
	return p.db.SendBatch(ctx, &all).Close()
}

func oneRow(done pgconn.CommandTag) error {
	if done.RowsAffected() != 1 {
		return client.ErrCheckpointMoved
	}
	return nil
}

// lastEvents returns the view's last event for each of the stores.
func (p positions) lastEvents(ctx context.Context, stores []string) ([]lastEvent, error) {
	last := make([]lastEvent, len(stores))
	var all pgx.Batch
	for i, store := range stores {
		all.Queue(`select coalesce(min(event_position), 0), coalesce(min(event_id), '') from quorate.positions where view = $1 and store = $2`, p.view, store).
			QueryRow(func(row pgx.Row) error { return row.Scan(&last[i].EventPosition, &last[i].EventID) })
	}
	return last, p.db.SendBatch(ctx, &all).Close()
}

// mark saves a store's erasure mark, and the number of the last erasure that was run. Unless keepsEvent is
// set, it clears the last event, which may belong to an erased stream.
func (p positions) mark(ctx context.Context, store string, to client.ErasureMark, last uint64, keepsEvent bool) error {
	return p.db.exec(ctx, `insert into quorate.positions as p (view, store, erased_incarnation, erased, erased_last) values ($1, $2, $3, $4, $5)
		on conflict (view, store) do update set erased_incarnation = $3, erased = $4, erased_last = $5,
			event_position = case when $6 then p.event_position else 0 end, event_id = case when $6 then p.event_id else '' end`,
		p.view, store, to.Incarnation, to.Number, last, keepsEvent)
}

// forget deletes the store's row. It fails with client.ErrCheckpointMoved if there is none.
func (p positions) forget(ctx context.Context, store string) error {
	done, err := p.db.Exec(ctx, `delete from quorate.positions where view = $1 and store = $2`, p.view, store)
	if err != nil {
		return err
	}
	return oneRow(done)
}

// gap is a store in which a rebuild's checkpoint differs from that of the view in use.
type gap struct {
	store       string
	used, built client.Checkpoint
}

// behind lists the stores in which the other view is further ahead, or at a different incarnation.
func (p positions) behind(ctx context.Context, other int64) ([]gap, error) {
	// Avoid a join, which could take quadratic time on rows that PostgreSQL's statistics do not cover yet.
	rows, _ := p.db.Query(ctx, `select store, used[1], used[2], built[1], built[2] from (
			select store, max(array[incarnation, position]) filter (where view = $2) as used,
				coalesce(max(array[incarnation, position]) filter (where view = $1), '{0,0}') as built
			from quorate.positions where view in ($1, $2) group by store) s
		where used[2] > 0 and (used[1] <> built[1] or used[2] > built[2])`, p.view, other)
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (g gap, err error) {
		err = row.Scan(&g.store, &g.used.Incarnation, &g.used.Position, &g.built.Incarnation, &g.built.Position)
		return g, err
	})
}

package sqlview

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/client"
)

//go:embed schema.sql
var schemaSQL string

// record is a row of quorate.views: a view, or its rebuild.
type record struct {
	ID                        int64
	Name                      string
	Rebuilding                bool
	Schema                    string
	Incarnation               uint64
	Position                  uint64
	EventPosition             uint64
	EventID                   string
	ErasedIncarnation, Erased uint64
	Created                   time.Time
	Updated                   time.Time
	Error                     string
	Source                    string
	Parked                    uint64
}

const selectRecords = `select id, name, rebuilding, schema, incarnation, position, event_position, event_id,
	erased_incarnation, erased, created, updated, error, source, (select count(*) from quorate.parked where view = id)
	from quorate.views where store = $1 `

// findRecord returns nil if there is none.
func findRecord(ctx context.Context, db *pgx.Conn, store, name string, rebuilding bool) (*record, error) {
	rows, _ := db.Query(ctx, selectRecords+`and name = $2 and rebuilding = $3`, store, name, rebuilding)
	r, err := pgx.CollectOneRow(rows, pgx.RowToAddrOfStructByPos[record])
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	return r, err
}

func (r *record) checkpoint() client.Checkpoint {
	return client.Checkpoint{Incarnation: r.Incarnation, Position: r.Position}
}

// workshop is the schema in which the tables are until they take their place.
func (r *record) workshop() string { return fmt.Sprint("quorate_build_", r.ID) }

func (r *record) builtFrom(f *File) bool {
	built, err := parse("", r.Source)
	return err == nil && built.same(f)
}

// checkStore fails with client.ErrStoreRecreated if the store has another event where the view's
// last one was. The incarnation alone does not tell: in a new cluster it is 1 again. Errors of the
// read are left to the reader that follows.
func (r *record) checkStore(ctx context.Context, store *client.Store) error {
	if r.EventPosition == 0 {
		return nil
	}
	for e := range store.ReadAll(ctx, client.ReadOptions{From: r.EventPosition - 1, Limit: 1}) {
		if e.Position == r.EventPosition && e.ID != r.EventID {
			return client.ErrStoreRecreated
		}
	}
	return ctx.Err()
}

func installed(ctx context.Context, db *pgx.Conn) (is bool, err error) {
	err = db.QueryRow(ctx, `select to_regclass('quorate.views') is not null`).Scan(&is)
	return is, err
}

// install creates what all views of a database share, unless it is there.
func install(ctx context.Context, db *pgx.Conn) error {
	if is, err := installed(ctx, db); is || err != nil {
		return err
	}
	return lockOf("", "", forTables).during(ctx, db, func() error {
		if is, err := installed(ctx, db); is || err != nil {
			return err
		}
		return exec(ctx, db, "create schema if not exists quorate;\n"+schemaSQL)
	})
}

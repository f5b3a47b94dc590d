package sqlview

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

//go:embed schema.sql
var schemaSQL string

//go:embed upgrade.sql
var upgradeSQL string

//go:embed history.sql
var historySQL string

// versions are the steps that create and extend the schema quorate.
var versions = []string{"create schema if not exists quorate;\n" + schemaSQL, upgradeSQL, historySQL}

// record is a row of quorate.views: a view, or its rebuild.
type record struct {
	ID          int64
	Name        string
	Rebuilding  bool
	Schema      string
	Incarnation uint64
	Position    uint64
	lastEvent
	ErasedIncarnation, Erased uint64
	Created                   time.Time
	Updated                   time.Time
	Error                     string
	Source                    string
	Parked                    uint64
	Checked                   bool
	Cluster                   string // see cluster.go
	History                   stamped
	ErasedTime                timedMark
}

// selectRecords reads times as JSON, whatever the DateStyle is. It also works before upgrade.sql.
const selectRecords = `select id, name, rebuilding, schema, incarnation, position, event_position, event_id,
	erased_incarnation, erased, to_json(created), to_json(updated), error, source, (select count(*) from quorate.parked where view = id),
	to_jsonb(v) @> '{"checked":true}', coalesce(to_jsonb(v)->>'cluster', ''), coalesce(to_jsonb(v)->>'history', ''),
	to_jsonb(v)->'erased_time'
	from quorate.views v where store = $1 `

// findRecord returns the record of a view or its rebuild, or nil if there is none.
func findRecord(ctx context.Context, db *conn, store, name string, rebuilding bool) (*record, error) {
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

// stamped is a value of the column history: a checkpoint, and the history of the events up to it.
type stamped string

func stamp(at client.Checkpoint, h api.History) stamped {
	return stamped(fmt.Sprintf("%d %d %s", at.Incarnation, at.Position, h))
}

// at returns the history of the checkpoint. It is unknown if a process has moved only the checkpoint.
func (s stamped) at(c client.Checkpoint) api.History {
	if h, ok := strings.CutPrefix(string(s), string(stamp(c, ""))); ok {
		return api.History(h)
	}
	return ""
}

// timedMark is a value of the column erased_time.
type timedMark []int64

// timeMark returns nil unless the erasure is the one at the mark.
func timeMark(at client.ErasureMark, e api.Erasure) timedMark {
	if at.Number != e.Number {
		return nil
	}
	return timedMark{int64(at.Incarnation), int64(at.Number), e.Time.UnixMicro()}
}

// of returns the time of the erasure at the mark. It is unknown if a process has moved only the mark.
func (t timedMark) of(m client.ErasureMark) time.Time {
	if len(t) != 3 || t[0] != int64(m.Incarnation) || t[1] != int64(m.Number) {
		return time.Time{}
	}
	return time.UnixMicro(t[2])
}

// stagingSchema returns the name of the staging schema, which holds the tables until they go into use.
func (r *record) stagingSchema() string { return fmt.Sprint("quorate_build_", r.ID) }

// rehearsalSchema returns the name of the scratch schema for rehearse, which is never committed.
func (r *record) rehearsalSchema() string { return r.stagingSchema() + "_rehearsal" }

// place returns the schema that currently holds the tables.
func (r *record) place() string {
	if r.Rebuilding {
		return r.stagingSchema()
	}
	return r.Schema
}

func (r *record) erasureMark() client.ErasureMark {
	return client.ErasureMark{Incarnation: r.ErasedIncarnation, Number: r.Erased}
}

// follows reports whether the view's file has a heading for the type of notice.
func (r *record) follows(notice string) bool {
	built, err := parse("", r.Source)
	return err == nil && built.follows(notice)
}

func (r *record) builtFrom(f *File) bool {
	built, err := parse("", r.Source)
	return err == nil && built.same(f)
}

// lastEvent is the last event of a store that a view has selected.
type lastEvent struct {
	EventPosition uint64
	EventID       string
}

// lastOf returns the last of the events, or the zero value if there are none.
func lastOf(events []api.Event) lastEvent {
	if n := len(events); n > 0 {
		return lastEvent{events[n-1].Position, events[n-1].ID}
	}
	return lastEvent{}
}

// checkStore fails with client.ErrStoreRecreated if the store has a different event at the position of the
// view's last event. The incarnation alone is not enough, since it is 1 again in a new cluster. Read errors
// are ignored; the next regular read reports them.
func (r lastEvent) checkStore(ctx context.Context, store *client.Store) error {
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

// installed returns how many of the versions the database has.
func installed(ctx context.Context, db *conn) (n int, err error) {
	err = db.QueryRow(ctx, `select count(*) from pg_attribute join pg_class c on c.oid = attrelid join pg_namespace n on n.oid = relnamespace
		where (nspname, relname) = ('quorate', 'views') and attname in ('id', 'worker', 'erased_time')`).Scan(&n)
	return n, err
}

const notUpgraded = "the tables of schema quorate belong to another user or are locked, so they are not upgraded: " +
	"the view may miss that a store has gone back in time, and quorate.wait_for that one was recreated; " +
	"run a view once as their owner, and start this one again"

// install creates what all views of a database share, unless it is there. A view can work without the last of
// the versions, so install reports whether the database has it.
func install(ctx context.Context, db *conn) (upgraded bool, _ error) {
	if n, err := installed(ctx, db); n == len(versions) || err != nil {
		return true, err
	}
	if err := lockOf("", "", forTables).take(ctx, db); err != nil {
		return false, err
	}
	n, err := installed(ctx, db)
	if err != nil {
		return false, err
	}
	// Other views and their readers queue up while the upgrade waits for its locks, so the first attempts are
	// short. The last one outlasts calls of quorate.wait_for that are waiting for this very process.
	for _, limit := range []time.Duration{holdUp, holdUp, holdUp, lockWait} {
		sql := waitForLocks(limit) + strings.Join(versions[n:], "")
		if err = db.transact(ctx, func() error { return db.exec(ctx, sql) }); !inUse(err) {
			break
		}
	}
	switch {
	case n == len(versions)-1 && (hasCode(err, "42501") || inUse(err)): // Data of 0.4.0
		return false, nil
	case n > 0 && refusalIn(err) != nil:
		err = fmt.Errorf("upgrade the tables of schema quorate, which their owner has to do once: %w", inWords(err))
	}
	return true, err
}

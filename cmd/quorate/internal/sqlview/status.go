package sqlview

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/client"
)

// Status is what the database knows of a view, or of its rebuild.
type Status struct {
	Name        string    `json:"name"`
	Rebuild     bool      `json:"rebuild,omitempty"`
	State       string    `json:"state"` // running, stopped or failed
	Schema      string    `json:"schema"`
	Incarnation uint64    `json:"incarnation"`
	Position    uint64    `json:"position"`
	Lag         uint64    `json:"lag"`
	Parked      uint64    `json:"parked"`
	Updated     time.Time `json:"updated"` // when the position has last moved
	Error       string    `json:"error,omitempty"`
}

// Views lists the views of a store in name order.
func (d *Database) Views(ctx context.Context, store *client.Store) ([]Status, error) {
	list := []Status{}
	err := d.with(ctx, func(db *pgx.Conn) error {
		records, err := recordsOf(ctx, db, store.Name(), "")
		if err != nil {
			return err
		}
		info, err := store.Info(ctx)
		if err != nil {
			return err
		}
		for _, r := range records {
			s, err := r.status(ctx, db, store.Name())
			if err != nil {
				return err
			}
			if s.Lag = info.LastPosition - min(s.Position, info.LastPosition); r.outdated(ctx, store) {
				s.State, s.Lag = "failed", info.LastPosition
				s.Error = r.errOutdated(store.Name()).Error()
			}
			list = append(list, s)
		}
		return nil
	})
	return list, err
}

// Delete drops a view's tables and its rebuild, and reports whether there was any.
func (d *Database) Delete(ctx context.Context, store, name string) (deleted bool, err error) {
	err = d.with(ctx, func(db *pgx.Conn) error {
		for _, purpose := range []string{forRun, forRebuild} {
			tries := 0 // the database may not have noticed yet that a process has ended
			err := lockOf(store, name, purpose).acquire(ctx, db, func() error {
				if tries++; tries <= 4 {
					return nil
				}
				return fmt.Errorf("view %s is in use; stop quorate view %s first", name, purpose)
			})
			if err != nil {
				return err
			}
		}
		records, err := recordsOf(ctx, db, store, name)
		for i := 0; err == nil && i < len(records); i++ {
			deleted, err = true, transact(ctx, db, func() error { return records[i].drop(ctx, db, new(lockOrder)) })
		}
		if inUse(err) {
			return fmt.Errorf("readers hold the tables of view %s; try again when their transactions have ended", name)
		}
		return err
	})
	return deleted, err
}

// recordsOf returns the store's records of a name, or all if that is empty.
func recordsOf(ctx context.Context, db *pgx.Conn, store, name string) ([]record, error) {
	if is, err := installed(ctx, db); !is {
		return nil, err
	}
	rows, _ := db.Query(ctx, selectRecords+`and $2 in (name, '') order by name, rebuilding`, store, name)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[record])
}

func (r *record) status(ctx context.Context, db *pgx.Conn, store string) (Status, error) {
	s := Status{
		Name: r.Name, Rebuild: r.Rebuilding, State: "stopped", Schema: r.Schema, Incarnation: r.Incarnation,
		Position: r.Position, Parked: r.Parked, Updated: r.Updated.UTC(), Error: r.Error,
	}
	purpose := forRun
	if r.Rebuilding {
		purpose = forRebuild
	}
	running, err := lockOf(store, r.Name, purpose).held(ctx, db)
	switch {
	case r.Error != "":
		s.State = "failed"
	case running:
		s.State = "running"
	}
	return s, err
}

// outdated reports whether the tables have events that the store has not.
func (r *record) outdated(ctx context.Context, store *client.Store) bool {
	for _, err := range store.ReadAll(ctx, client.ReadOptions{From: r.Position, Incarnation: r.Incarnation, Limit: 1}) {
		if errors.Is(err, client.ErrStoreRecreated) {
			return true
		}
	}
	return errors.Is(r.checkStore(ctx, store), client.ErrStoreRecreated)
}

func (r *record) errOutdated(store string) error {
	return fmt.Errorf("store %s was made anew, or restored from an older backup: view %s, at position %d, has events that the store lacks; its tables stay as they are until you use quorate view rebuild", store, r.Name, r.Position)
}

package sqlview

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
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
	Updated     time.Time `json:"updated"` // when the position last moved
	Error       string    `json:"error,omitempty"`

	// These are set for a pattern, which has no incarnation and no position.
	Stores int               `json:"stores,omitempty"`
	Stuck  []sink.StuckStore `json:"stuck_stores,omitempty"`
	// Unsure lists the stores whose lag is unknown, in name order.
	Unsure []string `json:"unsure_stores,omitempty"`
}

// Views lists the views of a store, or of a pattern, in name order.
func (d *Database) Views(ctx context.Context, cl *client.Client, name string) ([]Status, error) {
	list := []Status{}
	var records []record
	var kept []map[string]client.Progress
	err := d.with(ctx, func(db *conn) error {
		return db.transact(ctx, func() (err error) {
			records, err = recordsOf(ctx, db, name, "")
			for i := 0; i < len(records) && err == nil; i++ {
				list = append(list, Status{})
				if list[i], err = records[i].status(ctx, db, name); err == nil && api.IsPattern(name) {
					kept = append(kept, nil)
					kept[i], err = positions{db, records[i].ID}.load(ctx)
				}
			}
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	if api.IsPattern(name) {
		heads, err := cl.Across(name).Heads(ctx)
		if err != nil {
			return nil, err
		}
		who, err := cl.Whoami(ctx)
		for i := 0; i < len(list) && err == nil; i++ {
			list[i].compare(kept[i], heads, who)
		}
		return list, err
	}
	store := cl.Store(name)
	info, err := store.Info(ctx)
	if err != nil {
		return nil, err
	}
	for i, r := range records {
		s := &list[i]
		s.Lag = info.LastPosition - min(s.Position, info.LastPosition)
		if r.outdated(ctx, store) {
			s.Lag = info.LastPosition
			if !r.follows(api.DroppedType) {
				s.State, s.Error = "failed", r.errOutdated(name).Error()
			}
		}
	}
	return list, nil
}

// Sources lists the stores and patterns that have a view with this name, or any view if name is empty.
func (d *Database) Sources(ctx context.Context, name string) (list []string, err error) {
	err = d.with(ctx, func(db *conn) error {
		return db.transact(ctx, func() error {
			n, err := installed(ctx, db)
			if n > 0 {
				list, err = db.texts(ctx,
					`select distinct store from quorate.views where $1 in (name, '') order by 1`, name)
			}
			return err
		})
	})
	return list, err
}

// compare sums the lag over all stores. If a store was recreated or has gone back in time, all its events count.
// A store without a head is either deleted, or hidden from the user.
func (s *Status) compare(kept map[string]client.Progress, heads map[string]api.Head, who *api.WhoamiResponse) {
	s.Stores = len(heads)
	for store, h := range heads {
		s.Lag += h.Position
		if at := kept[store]; at.Incarnation == h.Incarnation &&
			(at.Position != h.Position || !at.History.Differs(h.History.Events())) {
			s.Lag -= min(at.Position, h.Position)
		}
		if h.Unsure {
			s.Unsure = append(s.Unsure, store)
		}
	}
	for store := range kept {
		if _, listed := heads[store]; !listed && who.User != "" &&
			!api.May(who.Grants, api.Subject{Store: store, Class: api.ClassRead, Verb: "all"}) {
			s.Unsure = append(s.Unsure, store)
		}
	}
	slices.Sort(s.Unsure)
}

// Delete drops a view's tables and its rebuild, and reports whether either existed.
func (d *Database) Delete(ctx context.Context, store, name string) (deleted bool, err error) {
	err = d.with(ctx, func(db *conn) error {
		for tries := 0; ; tries++ { // the database may not have noticed yet that a process has ended
			var running string
			err := db.transact(ctx, func() (err error) {
				deleted, running, err = drop(ctx, db, store, name)
				return err
			})
			switch {
			case inUse(err):
				return fmt.Errorf("readers hold the tables of view %s; try again when their transactions have ended",
					name)
			case err != nil || running == "":
				return err
			case tries == 4:
				return fmt.Errorf("view %s is in use; stop quorate view %s first", name, running)
			}
			if err := watch.Pause(ctx, tryEvery); err != nil {
				return err
			}
		}
	})
	return deleted, err
}

// drop removes a view. If a process is working on the view, drop removes nothing, and returns the name of
// that process's command in running.
func drop(ctx context.Context, db *conn, store, name string) (deleted bool, running string, err error) {
	if n, err := installed(ctx, db); n == 0 {
		return false, "", err
	}
	if _, err := install(ctx, db); err != nil {
		return false, "", err
	}
	for _, rebuilding := range []bool{false, true} {
		l := lease{db: db, store: store, view: name, rebuilding: rebuilding}
		if vacant, err := l.vacant(ctx); !vacant {
			return false, l.purpose(), err
		}
	}
	records, err := recordsOf(ctx, db, store, name)
	for i := len(records) - 1; i >= 0 && err == nil; i-- { // the rebuild first: it may need an object of the view
		err = records[i].drop(ctx, db, new(lockOrder))
	}
	return len(records) > 0, "", err
}

// recordsOf returns the store's records with this name, or all its records if name is empty.
func recordsOf(ctx context.Context, db *conn, store, name string) ([]record, error) {
	if n, err := installed(ctx, db); n == 0 {
		return nil, err
	}
	rows, _ := db.Query(ctx, selectRecords+`and $2 in (name, '') order by name, rebuilding`, store, name)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[record])
}

func (r *record) status(ctx context.Context, db *conn, store string) (Status, error) {
	s := Status{
		Name: r.Name, Rebuild: r.Rebuilding, State: "stopped", Schema: r.Schema, Incarnation: r.Incarnation,
		Position: r.Position, Parked: r.Parked, Updated: r.Updated.UTC(), Error: r.Error,
	}
	var running bool
	err := db.QueryRow(ctx, `select exists (`+
		lease{store: store, view: r.Name, rebuilding: r.Rebuilding}.lock().holders()+`) or `+leased+` is true
		from quorate.views w, jsonb_to_record(to_jsonb(w)) v (worker text, worker_pid integer, seen timestamptz) where id = $1`, r.ID).Scan(&running)
	switch {
	case errors.Is(err, pgx.ErrNoRows): // the record has just been replaced
		err = nil
	case r.Error != "":
		s.State = "failed"
	case running:
		s.State = "running"
	}
	if err == nil && api.IsPattern(store) {
		s.Stuck, err = stuckOf(ctx, db, r.ID)
	}
	return s, err
}

// outdated reports whether the tables have events that the store lacks.
func (r *record) outdated(ctx context.Context, store *client.Store) bool {
	probe := client.View{
		Store: store, BatchSize: 1, History: r.History.at(r.checkpoint()),
		Load:  func(context.Context) (client.Checkpoint, error) { return r.checkpoint(), r.checkStore(ctx, store) },
		Apply: func(context.Context, client.Batch) error { return errUndo },
	}
	return errors.Is(probe.CatchUp(ctx), client.ErrStoreRecreated)
}

func (r *record) errOutdated(store string) error {
	return outdatedStore(fmt.Sprintf("store %s was recreated, recovered, or restored from an older backup: view %s, "+
		"at position %d, has events that the store lacks; its tables only follow erasures until you use "+
		"quorate view rebuild", store, r.Name, r.Position))
}

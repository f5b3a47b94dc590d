package sqlview

import (
	"context"
	"fmt"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// erase applies the erasures of one store's streams to the tables.
func (m *manyStores) erase(ctx context.Context, store string, erased []api.Erasure, to client.ErasureMark) error {
	return m.work(ctx, func() error {
		if err := m.checkKept(store, erased); err != nil {
			return err
		}
		if m.hidden != "" { // do not record progress, so that the erasures are repeated at the next start
			to.Number = 0
		}
		return m.eraseInParts(erased, to, func(part []api.Erasure, to client.ErasureMark) error {
			return m.commitErasures(ctx, store, part, to)
		})
	})
}

func (m *manyStores) commitErasures(
	ctx context.Context, store string, erased []api.Erasure, to client.ErasureMark,
) error {
	var unparked uint64
	var redacted bool
	last := erased[len(erased)-1].Number
	err := m.commitRemoval(ctx, store, func() (err error) {
		if unparked, err = m.writeErasures(ctx, store, erased); err != nil {
			return fmt.Errorf("the statements for %s have failed: %w", api.ErasedType, err)
		}
		if redacted, err = m.stuck.redact(ctx, store, to.Incarnation, last); err != nil {
			return err
		}
		// If the store seems to belong to another cluster, keep the view's last event, which may be the only
		// way to recognize that.
		err = m.positions.mark(ctx, store, to, last, m.failing[store] == errOtherCluster)
		timed := timeMark(to, erased[len(erased)-1])
		if err != nil || timed == nil || !m.upgraded {
			return err
		}
		return m.db.exec(ctx, `update quorate.positions set erased_time = $3 where view = $1 and store = $2`,
			m.record.ID, store, []int64(timed))
	})
	if err == nil && redacted {
		m.stuck.reasons[store] = redactedReason
	}
	if err == nil && unparked > 0 {
		m.count(func() { m.parked[store] -= unparked })
	}
	return err
}

// drop takes a store out of the tables, with its checkpoint.
func (m *manyStores) drop(ctx context.Context, store string) error {
	return m.work(ctx, func() error {
		err := m.commitRemoval(ctx, store, func() error {
			if err := m.positions.forget(ctx, store); err != nil {
				return err
			}
			if err := m.stuck.remove(ctx, store); err != nil {
				return err
			}
			return m.writeDrop(ctx, store)
		})
		if err == nil {
			delete(m.stuck.reasons, store)
			delete(m.failing, store)
			delete(m.verified, store)
			m.count(func() { delete(m.parked, store) })
			m.Monitor.Log.Info("a store is gone, and the statements for $dropped have run", "gone", store)
		}
		return err
	})
}

// forget removes an erased store that the tables lack from the reasons of stuck stores, and from an interrupted
// rebuild.
func (m *manyStores) forget(ctx context.Context, store string) error {
	return m.work(ctx, func() error {
		return m.commitRemoval(ctx, store, func() error {
			if _, err := m.stuck.redact(ctx, store, 0, 0); err != nil {
				return err
			}
			return m.noteErased(ctx)
		})
	})
}

// commitRemoval calls remove. In the same transaction it drops an interrupted rebuild that still has the
// removed data.
func (m *manyStores) commitRemoval(ctx context.Context, store string, remove func() error) error {
	var mark uint64
	err := m.commit(ctx, func() error {
		if err := remove(); err != nil {
			return err
		}
		if err := m.readMark(ctx, m.record, &mark); err != nil {
			return err
		}
		return m.dropRebuildIf(ctx, missedIn(`store = $2`), store)
	})
	if err == nil {
		m.mark.Store(mark)
	}
	return err
}

// readMark reads the client.Views.Mark of the tables: the time of their last removal, or of their rebuild.
func (s *session) readMark(ctx context.Context, r *record, mark *uint64) error {
	return s.db.QueryRow(ctx, `select coalesce(extract(epoch from erased_at) * 1000000, 0)::bigint
		from quorate.views where id = $1`, r.ID).Scan(mark)
}

// missedIn returns an SQL condition that holds if the rebuild r has rows of a store that the view v has
// dropped, or has applied fewer or older erasures of a store than v. It also holds if v has not reached one of r's
// stores yet.
func missedIn(stores string) string {
	return `exists (select from quorate.positions p where view in (v.id, r.id) and ` + stores + ` group by store
		having bool_or(view = r.id) and (not bool_or(view = v.id)
			or max(incarnation) filter (where view = v.id) > max(incarnation) filter (where view = r.id)
			or max(array[erased_incarnation, erased_last]) filter (where view = v.id and erased_last > 0)
				> max(array[erased_incarnation, erased]) filter (where view = r.id)
			or max(` + erasedMicros("p") + `) filter (where view = v.id) > max(` + erasedMicros("p") + `) filter (where view = r.id)))`
}

// dropStaleRebuild checks all stores of a rebuild once, when the rebuild is found to be interrupted. After
// that, commitRemoval checks each store that it changes.
func (m *manyStores) dropStaleRebuild(ctx context.Context) error {
	if m.rebuilds {
		return nil
	}
	var state string
	err := m.db.QueryRow(ctx, `select coalesce(min(id || ' ' || extract(epoch from seen)), '') from quorate.views v
		where store = $1 and name = $2 and rebuilding and not `+leased, m.Store, m.Name).Scan(&state)
	if err != nil || state == "" || state == m.looked {
		return err
	}
	m.looked = state
	return m.dropRebuildIf(ctx, missedIn(`true`))
}

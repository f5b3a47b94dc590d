package sqlview

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
)

// incomplete is an error that lists the stores that keep a rebuild from being put into use.
type incomplete []client.StuckStore

// These limit how many stores an incomplete error names, and for how many of them it gives the reason.
const mostListed, mostExplained = 20, 3

func (list incomplete) Error() string {
	var names []string
	for _, s := range list[:min(len(list), mostListed)] {
		names = append(names, s.Store)
	}
	text := "the new tables are not put into use, since they lack events of stores that are stuck: " +
		strings.Join(names, ", ")
	if more := len(list) - len(names); more > 0 {
		text += fmt.Sprintf(" and %d more, which quorate view status lists", more)
	}
	for _, s := range list[:min(len(list), mostExplained)] {
		text += fmt.Sprintf("\n%s: %v", s.Store, s.Err)
	}
	return text + "\nThe rebuild is kept, and the same command resumes it. " +
		"With --allow-stuck it puts the tables into use as they are."
}

// catchUp waits for up to Timeout for stores that cannot be read, as during an election.
func (m *manyStores) catchUp(ctx context.Context) error {
	err := m.round(ctx)
	for began := time.Now(); m.mayPass(err) && time.Since(began) < m.Timeout; err = m.round(ctx) {
		if err := watch.Pause(ctx, beatEvery); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	var used *record
	if err := m.db.transact(ctx, func() (err error) { used, err = m.find(ctx, false); return err }); err != nil {
		return err
	}
	return m.explainGaps(ctx, used, false) // done early, so that the view in use need not wait for it
}

// mayPass reports whether waiting may fix err: it lists stuck stores, and none is stuck because the database
// refused its events.
func (m *manyStores) mayPass(err error) bool {
	var stuck incomplete
	return errors.As(err, &stuck) &&
		!slices.ContainsFunc(stuck, func(s client.StuckStore) bool { return m.failing[s.Store] != nil })
}

// round catches up once. It fails with an error of type incomplete if stores are stuck, unless AllowStuck is
// set.
func (m *manyStores) round(ctx context.Context) error {
	err := m.read(ctx, func(v *client.Views, reading context.Context) error {
		if m.resumed && !m.File.follows(api.DroppedType) { // only a new beginning removes the rows of a store
			v.Drop = func(_ context.Context, store string) error {
				return m.work(ctx, func() error { return recreatedStore(store) })
			}
		}
		return v.CatchUp(reading)
	})
	if err != nil && !errors.As(err, new(*client.StuckError)) {
		return err
	}
	stuck := m.stuckInRead()
	if i := slices.IndexFunc(stuck, func(s client.StuckStore) bool {
		return errors.Is(s.Err, client.ErrStoreRecreated)
	}); i >= 0 && !m.AllowStuck {
		return recreatedStore(stuck[i].Store)
	}
	if err := m.db.transact(ctx, func() error { return m.noteStuck(ctx) }); err != nil ||
		len(stuck) == 0 || m.AllowStuck {
		return err
	}
	return incomplete(stuck)
}

// reach implements reader. It does not wait for an unreadable store, since the view in use would have to wait
// too. It leaves the waiting to the next catchUp.
func (m *manyStores) reach(ctx context.Context, used *record) error {
	err := m.round(ctx)
	if m.mayPass(err) {
		return errInUse
	} else if err != nil {
		return err
	}
	return m.explainGaps(ctx, used, true)
}

// explainGaps queries each store in which the rebuild's checkpoint differs from that of the view in use. Such
// a gap can arise because the cluster's list of store heads is out of date, or omits a store for which this
// user has no role. A gap is harmless if the store is deleted, or if the rebuild has all its events.
//
// The parameter still means that the view in use is paused. Otherwise that view is expected to be ahead in
// the stores that both have. Stores that cannot be read count as stuck.
func (m *manyStores) explainGaps(ctx context.Context, used *record, still bool) error {
	var gaps []gap
	if used != nil {
		if err := m.db.transact(ctx, func() (err error) {
			gaps, err = m.positions.behind(ctx, used.ID)
			return err
		}); err != nil {
			return err
		}
	}
	var unread incomplete
	stuck, renewed, unanswered := m.stuckInRead(), time.Now(), 0
	for _, g := range gaps {
		if _, is := slices.BinarySearchFunc(stuck, client.StuckStore{Store: g.store}, byStore); is ||
			!still && g.built.Incarnation == g.used.Incarnation {
			continue
		}
		why, known := m.gaps[g]
		switch {
		case known:
		case unanswered == mostExplained: // stop asking, since each unanswered request takes askFor
			why = errNotAsked
		default:
			var open bool
			open, why = m.askAbout(ctx, g)
			if errors.Is(why, context.DeadlineExceeded) {
				unanswered++
			}
			if open && still {
				return errInUse
			} else if !open && (why == nil || m.AllowStuck) {
				m.gaps[g] = why
			}
		}
		if why != nil {
			unread = append(unread, client.StuckStore{Store: g.store, Since: time.Now(), Err: withAdvice(why)})
		}
		if time.Since(renewed) > beatEvery {
			if err := m.db.transact(ctx, func() error { return m.lease().renew(ctx, m.record) }); err != nil {
				return err
			}
			renewed = time.Now()
		}
	}
	slices.SortFunc(unread, byStore)
	m.unread.Store(&unread)
	if err := m.db.transact(ctx, func() error { return m.noteStuck(ctx) }); err != nil ||
		len(unread) == 0 || m.AllowStuck {
		return err
	}
	return unread
}

var errNotAsked = errors.New("the view in use has events of it, and the rebuild has not asked for it, " +
	"since other stores do not answer")

// askAbout reports whether the gap's store has events that the rebuild still has to read.
func (m *manyStores) askAbout(ctx context.Context, g gap) (open bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, askFor)
	defer cancel()
	info, err := m.Client.Store(g.store).Info(ctx)
	switch {
	case errors.Is(err, api.ErrStoreNotFound):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("the view in use has events of it, and the rebuild cannot read it: %w", err)
	}
	return info.LastPosition > 0 &&
		(g.built.Incarnation != info.Incarnation || g.built.Position < min(g.used.Position, info.LastPosition)), nil
}

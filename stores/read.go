package stores

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/replica"
)

// Read is a client's read. It works the same whether its store is awake, sleeps, or falls asleep
// while the read waits for events.
type Read struct {
	Store string
	// WaitMS points to the request's wait_ms, or to 0 if it has none. Manager.Read lowers it by the time that
	// the read has waited without a replica.
	WaitMS  *int
	Passive bool                // the read does not keep the store awake
	All     *api.ReadAllRequest // set for a ReadAll, which needs no open replica at the end of a sleeping store

	// Open returns the replica, as Manager.Wait does. It returns nil if it has already replied to the client.
	Open func() *Store
	// Try reads from the replica, and replies unless it returns an error. It may be called again.
	Try   func(*Store) *api.Error
	Reply func(*api.ReadResponse)  // replies to a ReadAll that is answered without a replica
	Fail  func(*Store, *api.Error) // replies with the error of Try
}

// Read carries the read out, and returns when one of its functions has replied. The read stops
// waiting for events when waits is done.
func (m *Manager) Read(ctx, waits context.Context, r Read) {
	asked := *r.WaitMS
	until := time.Now().Add(time.Duration(min(max(asked, 0), api.MaxWait)) * time.Millisecond)
	// without runs wait while no replica is held, and lowers WaitMS to the time that remains.
	without := func(wait func(context.Context)) {
		ctx, cancel := context.WithDeadline(waits, until)
		defer cancel()
		wait(ctx)
		if waits.Err() != nil {
			until = time.Now()
		}
		if asked > 0 && asked <= api.MaxWait {
			*r.WaitMS = min(int(max(time.Until(until), 0)/time.Millisecond)+1, asked)
		}
	}
	for {
		if r.All != nil && m.sleepRecords.sleeps(r.Store) {
			var res *api.ReadResponse
			without(func(wait context.Context) { res = m.sleepRecords.readAtEnd(ctx, wait, r.Store, r.All) })
			if res != nil {
				r.Reply(res)
				return
			}
		}
		s := r.Open()
		if s == nil {
			return
		}
		if s.Asleep() || asked <= 0 && !r.Passive {
			s.Use()
		}
		switch err := r.Try(s); {
		case err == nil:
			return
		case err == replica.ErrFellAsleep:
			without(func(wait context.Context) { m.sleepRecords.awaitWake(wait, r.Store, s.Applied()) })
		case errors.Is(err, api.ErrShuttingDown) && s.Slept() && ctx.Err() == nil:
			without(func(context.Context) {})
		default:
			r.Fail(s, err)
			return
		}
	}
}

func (rs sleepRecords) sleeps(name string) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.slots[name].sleeps()
}

// awaitWake blocks while the store sleeps with applied as its last applied index. It returns nil, or ctx's
// error.
func (rs sleepRecords) awaitWake(ctx context.Context, name string, applied uint64) error {
	rs.mu.Lock()
	sl := rs.slots[name]
	if !sl.sleeps() {
		rs.mu.Unlock()
		return nil
	}
	wakes := sl.wakes // the store may wake and sleep again before this goroutine runs
	rs.mu.Unlock()
	if n := rs.byName(name); n == nil || n.Applied != applied {
		return nil
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.awaitLocked(ctx, sl, func() bool { return sl.wakes != wakes })
}

// readAtEnd answers a read at the end of a sleeping store from its sleep record. It waits until wait is done.
// It returns nil for any other read, and when the store wakes.
func (rs sleepRecords) readAtEnd(ctx, wait context.Context, name string, r *api.ReadAllRequest) *api.ReadResponse {
	n, after := rs.byName(name), uint64(0)
	if r.After != nil {
		after = *r.After
	}
	if n == nil || after != n.Position || r.MinPosition > after || r.Backward ||
		r.Incarnation != 0 && r.Incarnation != n.spec.Incarnation {
		return nil
	}
	if _, err := replica.CheckReadAll(r); err != nil {
		return nil
	}
	fresh := r.Consistency == api.Local || (r.Consistency == "" || r.Consistency == api.Linearizable) &&
		rs.cfg.Node.StillAsleep(ctx, n.spec.Group(), n.SleepRecord)
	waits := r.Erasures == nil || r.Streams != nil || *r.Erasures >= n.Erasures
	if !fresh || waits && rs.awaitWake(wait, name, n.Applied) == nil {
		return nil
	}
	res := &api.ReadResponse{
		Type: api.TypeRead, Store: name, Incarnation: n.spec.Incarnation, Events: []api.Event{},
		Next: after, End: true, LastPosition: after, Erasures: n.Erasures, Applied: n.Applied,
	}
	if r.Query != nil {
		res.Scanned = &after
	}
	if after > 0 {
		res.AfterHistory, res.History = n.History.Events(), n.History.Events()
	}
	return res
}

// FetchAtEnd answers a fetch from the sleep record, if the store sleeps and has nothing to deliver until wait
// is done. Otherwise it returns nil, as soon as the fetch needs a leader.
func (m *Manager) FetchAtEnd(
	ctx, wait context.Context, name, subscription string, erasures bool,
) *api.SubscriptionFetchResponse {
	n := m.sleepRecords.byName(name)
	if n == nil {
		return nil
	}
	sub, ok := n.Drained[subscription]
	owes := erasures && !slices.ContainsFunc(n.Backlogs, func(b delivery.Backlog) bool {
		return b.Subscription == subscription && b.Follows && b.OwedSince == 0
	})
	if !ok || owes || !m.cfg.Node.StillAsleep(ctx, n.spec.Group(), n.SleepRecord) {
		return nil
	}
	due := wait
	if sub.Until != 0 {
		left := time.UnixMicro(sub.Until).Sub(m.cfg.Stamp())
		if left <= 0 {
			return nil
		}
		var cancel func()
		due, cancel = context.WithTimeout(wait, left)
		defer cancel()
	}
	if m.sleepRecords.awaitWake(due, name, n.Applied) == nil || wait.Err() == nil {
		return nil
	}
	return &api.SubscriptionFetchResponse{
		Type: api.TypeSubscriptionFetch, Store: name, Subscription: subscription, ID: sub.ID,
		Incarnation: n.spec.Incarnation, Revision: sub.Revision, Events: []api.DeliveredEvent{},
	}
}

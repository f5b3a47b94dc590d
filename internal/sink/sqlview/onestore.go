package sqlview

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

// batchSize bounds the events of a transaction. A transaction's checks cost as much as a few hundred events.
const batchSize = 4000

// oneStore reads a store into the tables. Its checkpoint is in the view's record.
type oneStore struct {
	*session
	store  *client.Store
	view   *client.View
	parked atomic.Uint64

	// The session's mu guards these.
	applied  time.Time // when the last batch ended
	checked  time.Time // when the store was last compared with the record
	outdated bool      // the tables have events that the store lacks
}

func newOneStore(s *session) *oneStore {
	o := &oneStore{session: s, store: s.Client.Store(s.Store)}
	o.parked.Store(s.record.Parked)
	o.view = &client.View{
		Store: o.store, Query: s.File.query(), BatchSize: batchSize, Load: o.load, Apply: o.applyBatch, Erase: o.erase,
		KeepsErased: !s.File.follows(api.ErasedType) || s.hidden != "",
	}
	if s.Report && !s.rebuilds {
		o.view.Name, o.view.Parked = s.Name, o.parked.Load
	}
	s.Monitor.Works(o.view.Status)
	return o
}

func (o *oneStore) follow(ctx context.Context) (err error) {
	if o.File.follows(api.DroppedType) {
		err = o.followThroughDrops(ctx)
	} else {
		o.view.Reset = refuseReset
		if err = o.read(ctx, o.view.Run); errors.Is(err, client.ErrStoreRecreated) {
			return o.stopOutdated(ctx, o.record.errOutdated(o.Store))
		}
	}
	if errors.As(err, new(otherCluster)) && o.mayBeInSuccessor(ctx) {
		return o.stopOutdated(ctx, outdatedStore(err.Error()))
	}
	return err
}

// stopOutdated returns why. The tables stay in use, so it first has the view listed in proofs, and follows erasures.
func (o *oneStore) stopOutdated(ctx context.Context, why error) error {
	own, _ := o.inOwnCluster(ctx)
	if o.Report {
		o.Monitor.Reported(o.reportOutdated(ctx, own))
	}
	switch erasures, failed := o.eraseOutdated(ctx); {
	case failed != nil:
		return fmt.Errorf("%w; following erasures failed too: %v", why, failed)
	case erasures > 0 && !own:
		return fmt.Errorf("%w; the view has followed this cluster's erasures, so if the original lacks one, "+
			"rebuild the view there too", why)
	}
	return why
}

func (o *oneStore) reportOutdated(ctx context.Context, inOwnCluster bool) error {
	read := o.record.Incarnation
	if !inOwnCluster { // only a restored store can be the view's, or a stand-in in a restored cluster
		read = 0
	}
	return o.store.ReportOutdated(ctx, o.Name, read)
}

func refuseReset(context.Context) error { return client.ErrStoreRecreated }

func (o *oneStore) catchUp(ctx context.Context) error {
	// If the store is gone or has other events, the rebuild's tables are dropped.
	o.view.Drop = func(context.Context) error { return nil }
	o.view.Reset = refuseReset
	err := o.read(ctx, o.view.CatchUp)
	if errors.Is(err, client.ErrStoreRecreated) {
		return recreatedStore(o.Store)
	}
	return err
}

// reach implements reader. It only calls catchUp, since the first read of a catch-up is linearizable.
func (o *oneStore) reach(ctx context.Context, _ *record) error { return o.catchUp(ctx) }

func (o *oneStore) read(ctx context.Context, run func(context.Context) error) error {
	o.applied = time.Now()
	return read(ctx, run, o.beat)
}

// beat renews the lease, and checks whether this process should continue. If the store does not answer, it
// fails, so that another process can try.
func (o *oneStore) beat(ctx context.Context) error {
	if !o.mu.TryLock() { // a batch is under way
		return nil
	}
	defer o.mu.Unlock()
	switch status := o.view.Status(); {
	case errors.Is(status.Err, api.ErrStoreNotFound), errors.Is(status.Err, api.ErrRestoring):
		// The cluster has answered, so these errors do not count as silence.
	case min(time.Since(status.Heard), time.Since(o.applied)) > sink.SilentAfter:
		return sink.Temporary(fmt.Errorf("store %s has not answered for %v", o.Store, sink.SilentAfter))
	}
	if unparked, err := o.unparkErased(ctx); err != nil {
		return err
	} else if len(unparked) > 0 {
		o.parked.Store(0)
	}
	return o.renew(ctx)
}

func (o *oneStore) renew(ctx context.Context) error {
	return o.db.transact(ctx, func() error { return o.lease().renew(ctx, o.record) }, func() error {
		return o.dropStaleRebuild(ctx)
	})
}

func (o *oneStore) dropStaleRebuild(ctx context.Context) error {
	return o.dropRebuildIf(ctx,
		`r.erased < v.erased_last or r.incarnation <> v.incarnation or `+erasedMicros("r")+` < `+erasedMicros("v"))
}

func (o *oneStore) load(ctx context.Context) (client.Checkpoint, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.view.Erased, o.view.History = o.record.erasureMark(), o.record.History.at(o.record.checkpoint())
	o.view.ErasedTime = o.record.ErasedTime.of(o.view.Erased)
	if err := o.followCluster(ctx); err != nil {
		return client.Checkpoint{}, err
	}
	return o.record.checkpoint(), o.record.checkStore(ctx, o.store)
}

func (o *oneStore) applyBatch(ctx context.Context, b client.Batch) error {
	if time.Since(o.checked) > beatEvery { // the client may have reconnected to a different cluster
		if err := o.record.checkStore(ctx, o.store); err != nil {
			return err
		}
		o.checked = time.Now()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.enterCluster(ctx); err != nil {
		return err
	}
	_, err := o.apply(ctx, o, client.StoreBatch{Store: o.Store, Batch: b}, len(b.Events))
	o.applied = time.Now()
	if errors.As(err, new(refusedEvent)) {
		return fmt.Errorf("view %s %w", o.Name, err)
	}
	return err
}

func (o *oneStore) commit(ctx context.Context, write func() error, batches ...client.StoreBatch) error {
	next := *o.record
	for _, b := range batches {
		next.Incarnation, next.Position, next.History = b.To.Incarnation, b.To.Position, stamp(b.To, b.History)
		if len(b.Events) > 0 {
			next.lastEvent = lastOf(b.Events)
		}
	}
	return o.commitAs(ctx, next, write)
}

// commitAs updates the record to next and runs the steps, in one transaction.
func (o *oneStore) commitAs(ctx context.Context, next record, steps ...func() error) error {
	err := o.db.transact(ctx, append([]func() error{func() error { return o.move(ctx, &next) }}, steps...)...)
	if err == nil {
		*o.record = next
	}
	return err
}

func (o *oneStore) parks(_ string, e api.Event, why error) {
	o.parked.Add(1)
	o.Monitor.Log.Warn(parkedWarning, "position", e.Position, "type", e.Type, "stream", e.Stream, "reason", why)
}

// erase applies erasures to the tables, and removes what the view itself has recorded about the erased
// streams.
func (o *oneStore) erase(ctx context.Context, erased []api.Erasure, to client.ErasureMark) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.mayErase(ctx); err != nil {
		return err
	}
	if err := o.checkKept(o.Store, erased); err != nil {
		return err
	}
	return o.eraseInParts(erased, to, func(part []api.Erasure, to client.ErasureMark) error {
		return o.commitErasures(ctx, part, to)
	})
}

func (o *oneStore) commitErasures(ctx context.Context, erased []api.Erasure, to client.ErasureMark) error {
	next, last := *o.record, erased[len(erased)-1]
	if o.hidden == "" { // otherwise record no progress, so that the erasures are repeated at the next start
		next.ErasedIncarnation, next.Erased = to.Incarnation, to.Number
		if timed := timeMark(to, last); timed != nil {
			next.ErasedTime = timed
		}
	}
	if !o.outdated { // the last event's id may be the only way to recognize an outdated view
		next.lastEvent = lastEvent{} // the event may belong to an erased stream
	}
	var unparked uint64
	err := o.commitAs(ctx, next,
		func() (err error) { unparked, err = o.writeErasures(ctx, o.Store, erased); return err },
		func() error { return o.mark(ctx, &next, last.Number) },
	)
	o.applied = time.Now()
	if err == nil {
		o.parked.Add(-unparked)
	}
	return err
}

// mark saves the record's erasure mark, and the number of the last erasure that was run.
func (o *oneStore) mark(ctx context.Context, r *record, last uint64) error {
	err := o.db.exec(ctx,
		`update quorate.views set erased_incarnation = $2, erased = $3, erased_last = $4 where id = $1`, r.ID,
		r.ErasedIncarnation, r.Erased, last)
	if err == nil && o.upgraded {
		err = o.db.exec(ctx, `update quorate.views set erased_time = $2 where id = $1`, r.ID, []int64(r.ErasedTime))
	}
	if err != nil {
		return err
	}
	return o.dropStaleRebuild(ctx)
}

// eraseOutdated applies the erasures of a store whose events the view cannot apply. This is needed because
// the view's tables stay in use.
func (o *oneStore) eraseOutdated(ctx context.Context) (erasures int, _ error) {
	o.outdated = true
	ctx, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	var all []api.Erasure
	for e, err := range o.store.Erasures(ctx, 0) {
		if err != nil {
			return 0, err
		}
		all = append(all, e)
	}
	for some := range slices.Chunk(all, api.MaxErasures) {
		if err := o.erase(ctx, some, o.record.erasureMark()); err != nil {
			return 0, err
		}
	}
	return len(all), nil
}

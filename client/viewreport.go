package client

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
)

const (
	reportEvery = 2 * time.Second // minimum interval, and only while the view advances
	// reportAgain is the pause after a refusal. At this interval an idle view also checks its entry in the
	// store, which a process that was paused may have overwritten.
	reportAgain = time.Minute
	lastReport  = 2 * time.Second // how long Run waits for its last report
)

// ReportView reports a view's position to the store. A [View] with a Name does this automatically. The store
// lists the view among its subscriptions, until Subscription(name).Delete removes it.
func (s *Store) ReportView(ctx context.Context, name string, r api.ViewRequest) (*api.ViewResponse, error) {
	return call[api.ViewResponse](ctx, s.client,
		request{subject: s.client.subjects.Write(s.name, "view", name), body: r, final: api.ErrFeature})
}

// Report is the progress of a read model, as its store lists it.
type Report struct {
	Checkpoint
	Parked uint64
	// Erased is how far the model has followed erasures. It is the zero value if the model does not follow them.
	Erased ErasureMark

	last api.Erasure // the store must still have this erasure for the mark to hold; zero if unknown
}

// Report reports the position of this one store's read model, and acknowledges the erasures that it has followed. A
// [View] with a Name does this automatically. It fails under the name of a pattern's follower.
func (s *Store) Report(ctx context.Context, name string, r Report) error {
	all, err := s.Subscriptions(ctx)
	if err != nil && !errors.Is(err, api.ErrForbidden) {
		return err
	}
	for _, entry := range all {
		if entry.Name == name && entry.Pattern != "" {
			return api.ErrSubscriptionExists.With("the follower of %s has the name %s too; give this one another "+
				"name, or retire that with quorate follower delete", entry.Pattern, name)
		}
	}
	return s.report(ctx, name, r)
}

func (s *Store) report(ctx context.Context, name string, r Report) error {
	res, err := s.ReportView(ctx, name,
		api.ViewRequest{Position: r.Position, Incarnation: r.Incarnation, Parked: r.Parked})
	// Only a successful report shows that the name belongs to a view.
	if err != nil || !r.mustAck(res.Erasures) {
		return err
	}
	if err := s.checkErasure(ctx, r.last); err != nil {
		return err
	}
	_, err = s.AckErased(ctx, name, api.ErasedAckRequest{UpTo: r.Erased.Number, Incarnation: r.Erased.Incarnation})
	if errors.Is(err, api.ErrSubscriptionNotFound) { // the store has no events, or the entry was just deleted
		return nil
	}
	return err
}

// ReportOutdated lists a read model that has read an incarnation and cannot continue, since the store was restored,
// has gone back in time, or stands in for one of a lost cluster. The model keeps that store's streams, so proofs of
// erasures must show it. A [View] with a Name and without Reset does this automatically.
func (s *Store) ReportOutdated(ctx context.Context, name string, incarnation uint64) error {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	record, err := s.client.StoreRecord(ctx, s.name)
	if err != nil {
		return err
	}
	if len(record.SameAs) == 0 && record.Incarnation != incarnation {
		who, err := s.client.Whoami(ctx)
		if err != nil || who.Origin == "" || incarnation > who.Reserved && incarnation < record.Incarnation {
			return err // the model has a store that was deleted here
		}
	}
	if _, err = s.Subscription(name).Info(ctx); !errors.Is(err, api.ErrSubscriptionNotFound) {
		return err
	}
	if _, err = s.ReportView(ctx, name, api.ViewRequest{}); err == nil {
		_, err = s.Subscription(name).Info(ctx)
	}
	if errors.Is(err, api.ErrSubscriptionNotFound) {
		return errors.New("a store without events lists no view, so proofs of erasures do not wait for this one; " +
			"rebuild it, or start it again once the store has an event")
	}
	return err
}

// mustAck reports whether the store lacks an acknowledgement, given the follower state that it has for the view.
// That state is unknown if the view's entry is new, was deleted, or was restored.
func (r *Report) mustAck(state string) bool {
	return r.Erased != ErasureMark{} &&
		(state == api.FollowerUnknown || state == api.FollowerOwing && r.Erased.Number > 0)
}

// viewReporter reports to the store during one run of a view.
type viewReporter struct {
	view     *View
	lastSent *Report // the last successful report, or nil
	asked    time.Time
	askedOf  uint64 // the store's incarnation at the time asked; refused applies only to that incarnation
	refused  bool
}

// report keeps the store informed until stop is called, which sends a final report.
func (v *View) report(ctx context.Context) (stop func()) {
	r, ended := &viewReporter{view: v}, make(chan struct{})
	running, cancel := context.WithCancel(ctx)
	go func() { // ends when stop is called
		defer close(ended)
		v.WaitFor(running, 0) // fails only when running is done
		for tick := time.Tick(reportEvery); running.Err() == nil; {
			r.send(running, adminTry)
			select {
			case <-tick:
			case <-running.Done():
			}
		}
	}()
	return func() {
		cancel()
		<-ended
		r.send(context.WithoutCancel(ctx), lastReport)
	}
}

func (r *viewReporter) send(running context.Context, limit time.Duration) {
	v := r.view
	p := v.state.progress()
	now := Report{Checkpoint: p.Checkpoint}
	if v.Parked != nil {
		now.Parked = v.Parked()
	}
	if v.Erase != nil && !v.KeepsErased {
		now.Erased = p.followed
	}
	if now.Erased.Number > 0 && !p.markSure { // the next page confirms the mark
		now.Erased.Number = 0
		v.state.change(func() { v.state.interrupt() })
	}
	same := r.lastSent != nil && *r.lastSent == now
	refused := r.refused && r.askedOf == p.followed.Incarnation
	if !p.confirmed || (same || refused) && time.Since(r.asked) < reportAgain {
		return
	}
	ctx, cancel := context.WithTimeout(running, limit)
	defer cancel()
	r.asked, r.askedOf = time.Now(), p.followed.Incarnation
	if same {
		has, err := v.Store.Subscription(v.Name).Info(ctx)
		if err == nil && has.Cursor == now.Position && has.Parked == now.Parked && !now.mustAck(has.Erasures) {
			return
		}
	}
	sent := now
	if now.Erased.Number > 0 { // otherwise it may be of an earlier store
		sent.last = p.last
	}
	err := v.Store.Report(ctx, v.Name, sent)
	r.lastSent, r.refused = nil, false
	if err == errErasureLost || errors.Is(err, api.ErrRestoring) { // the next page shows how to continue
		v.state.change(func() { v.state.markSure = false; v.state.interrupt() })
		return
	}
	again, _ := retryable(err) // the call may give up before its deadline, as when the store has no leader
	r.refused = isAnswer(err) && ctx.Err() == nil && !errors.Is(err, api.ErrPositionUnknown) &&
		(!again || errors.Is(err, api.ErrFeature))
	if err == nil {
		r.lastSent = &now
	}
	if running.Err() == nil {
		v.state.change(func() { v.state.ReportErr = err })
	}
}

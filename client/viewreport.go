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

// viewReporter reports to the store during one run of a view.
type viewReporter struct {
	view     *View
	lastSent *viewProgress // the last successful report, or nil
	acked    ErasureMark
	asked    time.Time
	askedOf  uint64 // the store's incarnation at the time asked; refused applies only to that incarnation
	refused  bool
}

// viewProgress is the content of a report to the store.
type viewProgress struct {
	api.ViewRequest
	followed ErasureMark // zero if the view does not follow erasures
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
	at, followed, confirmed := v.state.progress()
	now := viewProgress{ViewRequest: api.ViewRequest{Position: at.Position, Incarnation: at.Incarnation}}
	if v.Parked != nil {
		now.Parked = v.Parked()
	}
	if v.Erase != nil && !v.KeepsErased {
		now.followed = followed
	}
	same := r.lastSent != nil && *r.lastSent == now
	refused := r.refused && r.askedOf == followed.Incarnation
	if !confirmed || (same || refused) && time.Since(r.asked) < reportAgain {
		return
	}
	ctx, cancel := context.WithTimeout(running, limit)
	defer cancel()
	r.asked, r.askedOf = time.Now(), followed.Incarnation
	if same {
		has, err := v.Store.Subscription(v.Name).Info(ctx)
		if err == nil && has.Cursor == now.Position && has.Parked == now.Parked &&
			!r.mustAck(now.followed, has.Erasures) {
			return
		}
	}
	res, err := v.Store.ReportView(ctx, v.Name, now.ViewRequest)
	// Only a successful report shows that the name belongs to a view.
	if err == nil && r.mustAck(now.followed, res.Erasures) {
		err = r.ack(ctx, now.followed)
	}
	r.lastSent, r.refused = nil, isAnswer(err) && ctx.Err() == nil && !errors.Is(err, api.ErrPositionUnknown)
	if err == nil {
		r.lastSent = &now
	}
	if running.Err() == nil {
		v.state.change(func() { v.state.ReportErr = err })
	}
}

// mustAck reports whether the erasures up to followed still have to be acknowledged to the store. state is
// the follower state that the store has for the view.
func (r *viewReporter) mustAck(followed ErasureMark, state string) bool {
	switch {
	case followed == ErasureMark{}, state == api.FollowerDone:
		return false
	case state == api.FollowerUnknown: // the view's entry in the store is new, was deleted, or was restored
		return true
	}
	return followed.Number > 0 && followed != r.acked
}

func (r *viewReporter) ack(ctx context.Context, followed ErasureMark) error {
	_, err := r.view.Store.AckErased(ctx, r.view.Name,
		api.ErasedAckRequest{UpTo: followed.Number, Incarnation: followed.Incarnation})
	switch {
	case err == nil:
		r.acked = followed
	case errors.Is(err, api.ErrSubscriptionNotFound): // the store has no events, or the entry was just deleted
		return nil
	}
	return err
}

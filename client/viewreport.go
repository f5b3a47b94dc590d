package client

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
)

const (
	reportEvery = 2 * time.Second // at most, and only while the view moves
	// reportAgain is the pause after a refusal. So often a view at rest also looks at what the
	// store has, which a process that was paused may have overwritten.
	reportAgain = time.Minute
	lastReport  = 2 * time.Second // how long Run waits for its last one
)

// ReportView tells the store how far a view is. A [View] with a Name does that by itself. The store
// lists the view among its subscriptions, until Subscription(name).Delete removes it.
func (s *Store) ReportView(ctx context.Context, name string, r api.ViewRequest) (*api.ViewResponse, error) {
	return call[api.ViewResponse](ctx, s.client, request{subject: s.client.subjects.Write(s.name, "view", name), body: r, final: api.ErrFeature})
}

// viewReporter tells the store of one run of a view.
type viewReporter struct {
	view    *View
	told    *api.ViewRequest // nil: nothing yet
	asked   time.Time
	refused bool
}

// report keeps the store informed until stop is called, which tells it a last time.
func (v *View) report(ctx context.Context) (stop func()) {
	r, ended := &viewReporter{view: v}, make(chan struct{})
	running, cancel := context.WithCancel(ctx)
	go func() { // ends with stop
		defer close(ended)
		v.WaitFor(running, 0) // fails only with running
		for tick := time.Tick(reportEvery); running.Err() == nil; {
			r.tell(running, adminTry)
			select {
			case <-tick:
			case <-running.Done():
			}
		}
	}()
	return func() {
		cancel()
		<-ended
		r.tell(context.WithoutCancel(ctx), lastReport)
	}
}

func (r *viewReporter) tell(running context.Context, limit time.Duration) {
	v := r.view
	at, confirmed := v.state.checkpoint()
	now := api.ViewRequest{Position: at.Position, Incarnation: at.Incarnation}
	if v.Parked != nil {
		now.Parked = v.Parked()
	}
	same := r.told != nil && *r.told == now
	if !confirmed || (same || r.refused) && time.Since(r.asked) < reportAgain {
		return
	}
	ctx, cancel := context.WithTimeout(running, limit)
	defer cancel()
	if r.asked = time.Now(); same {
		if has, err := v.Store.Subscription(v.Name).Info(ctx); err == nil && has.Cursor == now.Position && has.Parked == now.Parked {
			return
		}
	}
	_, err := v.Store.ReportView(ctx, v.Name, now)
	r.told, r.refused = nil, isAnswer(err) && ctx.Err() == nil && !errors.Is(err, api.ErrPositionUnknown)
	if err == nil {
		r.told = &now
	}
	if running.Err() == nil {
		v.state.change(func() { v.state.ReportErr = err })
	}
}

package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

const (
	consumeWorkers = 8 // each worker fetches a quarter of a batch, so at most two batches wait for the caller
	// A store whose events are in flight or delayed is polled, because those states end without a change of
	// its head. The pause doubles each time.
	firstPoll   = 100 * time.Millisecond
	longestPoll = 5 * time.Second
	// cursorLater is longer than a leader takes to persist a cursor that has skipped events.
	cursorLater = 3 * time.Second
)

// consumed is a consumer's progress with one store. The tracker's mu guards it.
type consumed struct {
	prepared uint64   // the incarnation whose subscription this process has prepared
	fetched  headMark // the head at the last visit; zero if there is more to fetch
	visited  time.Time
	poll     time.Duration // delay from visited to the next poll
	out      *outbox       // nil until a message is yielded
	notice   *notice       // the erasure that was yielded last, until it is acknowledged
}

// consumeJob is the job of one loop over Subscriptions.Messages.
type consumeJob struct {
	*Subscriptions
	t        *tracker[consumed]
	o        ConsumeOptions
	messages chan *Message
	// through is a context that outlives the loop briefly, for requests whose replies must be received.
	through context.Context
	stop    context.CancelFunc
	sending sync.WaitGroup
	ended   bool // guarded by the tracker's mu
}

func newConsumeJob(run context.Context, p *Subscriptions, o ConsumeOptions) *consumeJob {
	j := &consumeJob{Subscriptions: p, o: o, messages: make(chan *Message)}
	j.through, j.stop = outlive(run, finalAckTimeout)
	j.t = newTracker(p.across, j, consumeWorkers, p.OnStuck)
	j.t.subscription = p.name
	if p.Erasures {
		j.t.follower = p.name
	}
	return j
}

// end returns once all acks and nacks are sent.
func (j *consumeJob) end() {
	j.t.change(func() { j.ended = true })
	j.sending.Wait()
	j.stop()
}

func (j *consumeJob) lag(st *tracked[consumed]) uint64 {
	if b := st.head.Backlog; b != nil {
		return b.Lag
	}
	return st.head.Position
}

func (j *consumeJob) plan(st *tracked[consumed], now time.Time) time.Time {
	h, s := &st.head, &st.state
	var due time.Time
	if h.Backlog != nil {
		due = h.Backlog.NextDue
	}
	switch {
	case st.erased != nil, s.out != nil && s.out.failed != nil:
	case h.Dropped, h.Position == 0 && !st.verify:
		return time.Time{}
	case st.verify:
		return now
	case h.Backlog == nil, h.Backlog.Pending, h.Backlog.View, j.Erasures && h.Backlog.Erasures != api.FollowerDone:
	case due.IsZero() || due.After(now):
		return due
	}
	if s.fetched != headMarkOf(h) {
		return now
	}
	if next := s.visited.Add(s.poll); !due.After(s.visited) || next.Before(due) {
		return next
	}
	return due
}

func (j *consumeJob) visit(ctx context.Context, v *visit[consumed]) (err error) {
	s := &v.st.state
	j.t.change(func() {
		s.poll = min(2*s.poll, longestPoll)
		if s.fetched != headMarkOf(&v.head) || s.poll == 0 {
			s.poll = firstPoll
		}
		s.fetched, s.visited = headMarkOf(&v.head), time.Now()
		if s.out != nil {
			err, s.out.failed = s.out.failed, nil
		}
	})
	if err != nil {
		return err
	}
	if err = j.work(ctx, v); errors.Is(err, api.ErrStoreNotFound) {
		if exists, failed := v.exists(ctx); failed == nil && !exists {
			return nil
		}
	}
	return err
}

func (j *consumeJob) work(ctx context.Context, v *visit[consumed]) error {
	if waits, err := j.yieldErasedStore(ctx, v); waits || err != nil || v.head.Dropped {
		return err
	}
	// The head may be stale, so ask the store: one that is about to be restored must stay empty.
	if v.head.Position == 0 {
		var info *api.StoreInfoResponse
		if err := v.ask(ctx, func(ctx context.Context) (err error) {
			info, err = v.store.Info(ctx)
			return err
		}); err != nil || info.LastPosition == 0 {
			return err
		}
	}
	if err := j.prepareStore(ctx, v); err != nil {
		return err
	}
	err := j.fetch(ctx, v)
	if errors.Is(err, api.ErrSubscriptionNotFound) && !v.retry { // it was deleted, or the store is a new one
		j.t.change(func() { v.st.state.prepared, v.st.state.fetched = 0, headMark{} })
		return nil
	}
	if err != nil {
		j.t.change(func() { v.st.state.prepared = 0 })
		return err
	}
	return j.yieldErasure(ctx, v)
}

// prepareStore creates or updates the subscription, once for each incarnation of the store.
func (j *consumeJob) prepareStore(ctx context.Context, v *visit[consumed]) error {
	s, b := &v.st.state, v.head.Backlog
	registers := j.Erasures && (b == nil || b.Erasures == "")
	if s.prepared == v.head.Incarnation && (!registers || b == nil) {
		return nil
	}
	err := v.ask(ctx, func(ctx context.Context) error {
		if err := j.prepare(ctx, v.store); err != nil || !registers {
			return err
		}
		r := api.ErasedAckRequest{Incarnation: v.head.Incarnation}
		// Streams that were erased before the subscription existed were never delivered.
		if b == nil && !v.head.Unsure && v.head.Erasures > 0 {
			info, err := v.store.Subscription(j.name).Info(ctx)
			if err != nil {
				return err
			}
			if info.Acked+info.Parked+info.Postponed == 0 { // otherwise a restore has just recreated the subscription
				r.UpTo = v.head.Erasures
			}
		}
		_, err := v.store.AckErased(ctx, j.name, r)
		return err
	})
	if err == nil {
		j.t.change(func() { s.prepared = v.head.Incarnation })
	}
	return err
}

// fetch yields what one fetch gets.
func (j *consumeJob) fetch(ctx context.Context, v *visit[consumed]) error {
	s, sub, limit := &v.st.state, v.store.Subscription(j.name), min(max(j.o.Batch/4, 1), api.MaxFetch)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var res *api.SubscriptionFetchResponse
	if err := v.ask(j.through, func(ctx context.Context) (err error) {
		res, err = sub.Fetch(ctx, limit, 0)
		return err
	}); err != nil {
		return err
	}
	var out *outbox
	j.t.change(func() {
		b := v.head.Backlog
		if len(res.Events) == limit {
			s.fetched = headMark{}
		} else {
			j.t.caughtUpWithLocked(v.st)
		}
		if res.Lag == 0 && len(res.Events) == 0 && b != nil && b.Erasures != api.FollowerOwing &&
			(b.NextDue.IsZero() || b.NextDue.After(s.visited)) {
			s.poll = max(s.poll, cursorLater)
		}
		if len(res.Events) > 0 {
			if s.out == nil {
				s.out = &outbox{job: j, st: v.st, sub: sub}
			}
			out, s.poll = s.out, firstPoll
		}
	})
	for i, e := range res.Events {
		j.t.change(func() { out.open, out.yielded = out.open+1, time.Now() })
		if !j.hand(ctx, &Message{e, delivererOf(res), out, v.store}) {
			sub.giveBack(j.through, batch{delivererOf(res), res.Events[i:]})
			return context.Cause(ctx)
		}
		j.t.change(func() { j.t.status.Events++ })
	}
	return nil
}

// hand gives the message to the caller's loop. It reports false if the loop has ended.
func (j *consumeJob) hand(ctx context.Context, m *Message) bool {
	select {
	case j.messages <- m:
		return true
	case <-ctx.Done():
		return false
	}
}

// outbox sends the verdicts (acks and nacks) for one store's messages. It has a goroutine only while there is
// something to send. The tracker's mu guards it.
type outbox struct {
	job     *consumeJob
	st      *tracked[consumed]
	sub     *Subscription
	queued  []verdict
	sending bool
	failed  error     // the error of a request, kept until a visit to the store reports it
	open    int       // number of messages that the caller has not yet acknowledged or rejected
	yielded time.Time // when the last message was yielded
}

func (o *outbox) queue(v verdict) error {
	j := o.job
	j.t.mu.Lock()
	defer j.t.mu.Unlock()
	if j.ended {
		return ErrConsumerEnded
	}
	o.queued, o.open = append(o.queued, v), max(o.open-1, 0)
	if !o.sending {
		o.sending = true
		j.sending.Go(o.send) // ends when nothing is left
	}
	return nil
}

func (o *outbox) send() {
	j := o.job
	for more := true; more; {
		watch.Pause(j.through, j.o.AckDelay)
		var queued []verdict
		j.t.change(func() { queued, o.queued = o.queued, nil })
		ctx, cancel := context.WithTimeout(j.through, askAtMost)
		_, err := o.sub.flush(ctx, queued) // if this fails, the events are redelivered
		cancel()
		j.t.change(func() {
			more = len(o.queued) > 0
			o.sending = more
			if err != nil && !errors.Is(err, api.ErrStoreNotFound) {
				o.failed = err
			}
			j.revisitLocked(o.st)
		})
	}
}

// revisitLocked schedules a visit to the store soon, if it has work, because an ack or nack may have made an
// event available.
func (j *consumeJob) revisitLocked(st *tracked[consumed]) {
	if j.t.stores[st.head.Store] == st {
		st.state.poll = firstPoll
		j.t.planLocked(st)
	}
}

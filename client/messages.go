package client

import (
	"context"
	"errors"
	"iter"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
)

// ConsumeOptions configures Messages.
type ConsumeOptions struct {
	// Batch is how many events one fetch gets. Up to twice as many wait in the client, since the next batch
	// is fetched while the caller works. Their acknowledgement deadline runs meanwhile, so choose Batch such
	// that two batches take less than the subscription's ack_wait_ms. Default: 100.
	Batch int
	// AckDelay is how long an acknowledgement waits for others to be sent with it. Default: 10 ms.
	AckDelay time.Duration
	// Erasures also yields the notices of erased streams and stores; see Subscriptions.Erasures.
	Erasures bool
}

func (o ConsumeOptions) withDefaults() ConsumeOptions {
	if o.Batch <= 0 {
		o.Batch = defaultBatch
	}
	if o.AckDelay <= 0 {
		o.AckDelay = defaultAckDelay
	}
	return o
}

// Times of a consumer.
const (
	defaultBatch    = 100
	defaultAckDelay = 10 * time.Millisecond
	fetchWait       = 3 * time.Second // how long one fetch waits at the leader
	finalAckTimeout = 5 * time.Second // time to send the remaining acks after the loop has ended
)

// ErrConsumerEnded is returned by a message's methods when the loop over Messages has ended. The event will
// be delivered again; Subscription.Ack can still acknowledge it.
var ErrConsumerEnded = errors.New("the loop over Messages has ended")

// Message is a delivered event that needs to be acknowledged. Its methods may be called from any goroutine.
// They queue the acknowledgement and return at once. If they return an error, nothing was queued. Queued
// acknowledgements are sent in batches, and an error in sending them ends the loop over Messages. If the
// cluster refuses one, the others are still sent.
type Message struct {
	api.DeliveredEvent
	Incarnation uint64 // of the event's store; see BasedOn
	// Requested is when the fetch was sent that got the event. Its acknowledgement deadline began no earlier.
	Requested time.Time
	expires   time.Time // see Expired; zero if that is never
	from      deliverer
	receipt   string // set instead of from if the event came from Client.Fetch
	consumer  *consumer
	store     *Store
	ctx       context.Context
	endSpan   func(error) // nil without a Tracer; only the first call counts
}

// Store returns the store that the event belongs to.
func (m *Message) Store() *Store { return m.store }

// Expired reports whether the event's erasure may have been delivered by now, since its acknowledgement deadline has
// passed. Release such a message instead of handling it; Messages yields none. It is false without Erasures.
func (m *Message) Expired() bool { return !m.expires.IsZero() && time.Now().After(m.expires) }

// Ack reports that the event was processed.
func (m *Message) Ack() error {
	m.end(nil)
	return m.consumer.queue(m.verdict(false, api.SubscriptionNackRequest{}))
}

// Nack reports that the event was not processed. It is delivered again after the delay, which is at most an
// hour. With a delay of 0, the subscription's backoff applies.
func (m *Message) Nack(delay time.Duration) error {
	return m.nack(api.SubscriptionNackRequest{DelayMS: int(delay / time.Millisecond)})
}

// Fail is Nack with a reason, which is kept if this was the last attempt and the event is parked.
// The error's text is cut to api.MaxReason bytes. A nil error gives no reason. If the error matches ErrOutcomeUnknown,
// the work may still take effect, so the notice of an erasure waits as if the event had not been answered.
func (m *Message) Fail(delay time.Duration, reason error) error {
	how := api.SubscriptionNackRequest{DelayMS: int(delay / time.Millisecond)}
	if reason != nil {
		text := strings.ToValidUTF8(reason.Error(), "\uFFFD")
		// ToValidUTF8 drops a rune that the truncation has split.
		how.Reason = strings.ToValidUTF8(text[:min(len(text), api.MaxReason)], "")
		how.Running = m.receipt != "" && errors.Is(reason, ErrOutcomeUnknown)
		m.end(reason)
	}
	return m.nack(how)
}

// Later postpones the event for up to 90 days; then it is delivered again, with Due set. This is durable,
// does not count as an attempt, and does not block other events. Call it instead of Ack, which would finish
// the event. A delay below zero counts as zero.
func (m *Message) Later(delay time.Duration) error {
	ms := max(delay, 0).Milliseconds()
	if delay%time.Millisecond > 0 { // never too early
		ms++
	}
	return m.nack(api.SubscriptionNackRequest{LaterMS: api.Delays{ms}})
}

// Park gives up on the event. It is set aside with the reason, of at most 256 bytes, and delivery of the
// other events continues.
func (m *Message) Park(reason string) error {
	return m.nack(api.SubscriptionNackRequest{Park: true, Reason: reason})
}

// Release returns the event to the subscription as if it had not been delivered, so it does not use up an attempt.
func (m *Message) Release() error { return m.nack(api.SubscriptionNackRequest{Unseen: true}) }

func (m *Message) nack(how api.SubscriptionNackRequest) error {
	full := how
	if m.Position > 0 {
		full.Positions = []uint64{m.Position}
	} else {
		full.Erasure = 1
	}
	if err := full.Check(); err != nil {
		return err
	}
	if how.Unseen || len(how.LaterMS) > 0 {
		m.end(nil)
	} else {
		m.end(errRejected)
	}
	return m.consumer.queue(m.verdict(true, how))
}

// errRejected ends the span of a message that is rejected or parked without an error.
var errRejected = errors.New("the message is rejected")

// begin hands the message to the consumer's loop.
func (m *Message) begin(ctx context.Context, c *consumer) {
	m.consumer, m.ctx = c, ctx
	tracer := m.store.client.tracer
	if tracer == nil {
		return
	}
	causes, once := causesOf(nil, m.Event), new(sync.Once)
	ctx, end := tracer.Start(CausedBy(ctx, m.Event), Operation{
		Kind: OperationProcess, Store: m.store.name, Name: c.name, Events: 1,
		Causes: causes, Continues: causes != nil && m.ContinuesTrace(),
	})
	m.ctx, m.endSpan = ctx, func(err error) { once.Do(func() { end(err) }) }
}

func (m *Message) end(err error) {
	if m.endSpan != nil {
		m.endSpan(err)
	}
}

// verdict is the caller's ack or nack of one event.
type verdict struct {
	from     deliverer
	receipt  string
	store    string
	position uint64
	attempt  int
	nack     bool
	how      api.SubscriptionNackRequest // the options of a nack, without positions
}

func (m *Message) verdict(nack bool, how api.SubscriptionNackRequest) verdict {
	return verdict{m.from, m.receipt, m.store.name, m.Position, m.Attempt, nack, how}
}

// goesWith reports whether v and o can be sent in the same request.
func (v *verdict) goesWith(o *verdict) bool {
	a, b := &v.how, &o.how
	return v.from == o.from && v.nack == o.nack && a.DelayMS == b.DelayMS && a.Park == b.Park &&
		a.Reason == b.Reason && a.Unseen == b.Unseen && a.Running == b.Running && len(a.LaterMS) == len(b.LaterMS)
}

// nextGroup splits off the verdicts that go into one request with the first. how has their options.
func nextGroup(queued []verdict) (group, others []verdict, how api.SubscriptionNackRequest) {
	how = queued[0].how
	how.LaterMS = nil
	for _, v := range queued {
		if v.goesWith(&queued[0]) && len(group) < api.MaxFetch {
			group, how.LaterMS = append(group, v), append(how.LaterMS, v.how.LaterMS...)
		} else {
			others = append(others, v)
		}
	}
	return group, others, how
}

// source is where a consumer gets its messages, and sends its verdicts.
type source interface {
	// messages waits a few seconds at most for up to limit messages. ctx bounds the request.
	messages(ctx context.Context, limit int) ([]*Message, error)
	// flush sends the verdicts. It returns those that were not sent, and the first error.
	flush(ctx context.Context, queued []verdict) (left []verdict, first error)
}

// consumer fetches batches of events, and sends the acks and nacks for them.
type consumer struct {
	source   source
	name     string // the subscription's
	o        ConsumeOptions
	cancel   context.CancelCauseFunc
	wake     chan struct{} // signals that there are verdicts to send; capacity 1
	fetching sync.WaitGroup

	mu     sync.Mutex // guards queued and ended
	queued []verdict
	ended  bool
}

// Messages yields the subscription's events until ctx is done, or until an error occurs that a retry cannot
// fix. In both cases the error is yielded last. Each event must be acknowledged, or it is delivered again.
// When the loop ends, queued acknowledgements are sent, and events that were fetched but not yielded are
// released without using up an attempt. The same applies to the events of a fetch that is still pending,
// which takes at most three seconds. If the connection is closed before then, that fetch gets no events.
func (p *Subscription) Messages(ctx context.Context, o ConsumeOptions) iter.Seq2[*Message, error] {
	if o.Erasures {
		return func(yield func(*Message, error) bool) {
			r := api.FetchRequest{Stores: p.store.name, OnlyExisting: true}
			asking, cancel := context.WithTimeout(ctx, askAtMost)
			if info, err := p.Info(asking); err == nil { // an erased store cannot say how long its notice must wait
				r.Config = &api.SubscriptionConfig{AckWaitMS: info.Config.AckWaitMS}
			}
			cancel()
			(&Subscriptions{across: p.store.client.Across(r.Stores), name: p.name}).consume(ctx, o, r, true)(yield)
		}
	}
	return func(yield func(*Message, error) bool) {
		run, cancel := context.WithCancelCause(ctx)
		(&consumer{source: p, name: p.name, o: o, cancel: cancel}).run(run, yield)
	}
}

// run is the loop over Messages. c.cancel must end ctx. It does not wait for c.fetching.
func (c *consumer) run(ctx context.Context, yield func(*Message, error) bool) {
	c.o, c.wake = c.o.withDefaults(), make(chan struct{}, 1)
	batches := make(chan []*Message)
	var work sync.WaitGroup
	c.fetching.Go(func() { c.fetch(ctx, batches) }) // exits when ctx is done and the pending fetch is answered
	work.Go(func() { c.send(ctx) })                 // exits when ctx is done and the pending request is answered
	var rest []*Message
	defer func() {
		c.cancel(nil)
		work.Wait()
		c.end(context.WithoutCancel(ctx), rest)
	}()
	for ctx.Err() == nil {
		select {
		case rest = <-batches: // rest is empty once fetch has exited, and ctx is then done too
		case <-ctx.Done():
		}
		for len(rest) > 0 {
			m := rest[0]
			rest = rest[1:]
			if m.Expired() {
				_ = c.queue(unseen([]*Message{m})[0]) // it is delivered again either way
				continue
			}
			m.begin(ctx, c)
			more := yield(m, nil)
			m.end(nil)
			if !more {
				return
			}
			if ctx.Err() != nil {
				break
			}
		}
	}
	yield(nil, context.Cause(ctx))
}

func (p *Subscription) messages(ctx context.Context, limit int) (list []*Message, _ error) {
	began := time.Now()
	res, err := p.Fetch(ctx, limit, fetchWait)
	if err != nil {
		return nil, err
	}
	for _, e := range res.Events {
		list = append(list, &Message{
			DeliveredEvent: e, Incarnation: res.Incarnation, Requested: began, from: delivererOf(res), store: p.store,
		})
	}
	return list, nil
}

// deliverer identifies the subscription that delivered an event, even if the subscription or its store is
// recreated under the same name.
type deliverer struct{ id, incarnation uint64 }

func delivererOf(res *api.SubscriptionFetchResponse) deliverer {
	return deliverer{res.ID, res.Incarnation}
}

// fetch passes batches to the caller, fetching one ahead, until ctx is done. It then waits for a pending
// fetch, and releases its events. If that fetch were abandoned, the leader would still assign events to it,
// and no other consumer would see them until their deadline.
func (c *consumer) fetch(ctx context.Context, batches chan<- []*Message) {
	defer close(batches)
	through, cancel := outlive(ctx, fetchWait+finalAckTimeout)
	defer cancel()
	for ctx.Err() == nil {
		got, err := c.source.messages(through, c.o.Batch)
		if err != nil {
			c.cancel(err)
			return
		}
		if len(got) == 0 {
			continue
		}
		select {
		case batches <- got:
		case <-ctx.Done():
			_, _ = c.source.flush(through, unseen(got)) // if this fails, the events are redelivered later
		}
	}
}

// outlive returns a context that is done the given time after ctx is.
func outlive(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	through, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(by, cancel) })
	return through, func() { stop(); cancel() }
}

// unseen returns the verdicts that release messages which the caller has not seen.
func unseen(messages []*Message) (list []verdict) {
	for _, m := range messages {
		list = append(list, m.verdict(true, api.SubscriptionNackRequest{Unseen: true}))
	}
	return list
}

// queue adds an ack or nack to those waiting to be sent.
func (c *consumer) queue(v verdict) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended {
		return ErrConsumerEnded
	}
	c.queued = append(c.queued, v)
	select {
	case c.wake <- struct{}{}:
	default:
	}
	return nil
}

// send sends the queued acks and nacks, AckDelay after the first one, until ctx is done. It then waits for a
// pending request. If that request were abandoned and sent again, a nack could hit the next delivery of the
// event, which another consumer may have processed by then.
func (c *consumer) send(ctx context.Context) {
	through, cancel := outlive(ctx, finalAckTimeout)
	defer cancel()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-c.wake:
		case <-ctx.Done():
			return
		}
		timer.Reset(c.o.AckDelay)
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		c.mu.Lock()
		queued := c.queued
		c.queued = nil
		c.mu.Unlock()
		if left, err := c.source.flush(through, queued); err != nil {
			c.mu.Lock()
			c.queued = append(left, c.queued...) // c.end retries the acks and nacks that were not refused
			c.mu.Unlock()
			c.cancel(err)
			return
		}
	}
}

// end sends the remaining acks and nacks when the loop over Messages has ended, and releases the events that
// were not yielded.
func (c *consumer) end(ctx context.Context, rest []*Message) {
	c.mu.Lock()
	queued := c.queued
	c.queued, c.ended = nil, true
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, finalAckTimeout)
	defer cancel()
	_, _ = c.source.flush(ctx, append(queued, unseen(rest)...)) // if this fails, the events are redelivered
}

// flush sends the queued acks and nacks, with one request for each group that has the same options. It drops
// a group that is refused and still sends the rest, but stops at any other error. It returns those that were
// not sent, and the first error.
func (p *Subscription) flush(ctx context.Context, queued []verdict) (left []verdict, first error) {
	for len(queued) > 0 {
		group, others, how := nextGroup(queued)
		nack, from := group[0].nack, group[0].from
		var positions []uint64
		for _, v := range group {
			positions, how.Attempts = append(positions, v.position), append(how.Attempts, v.attempt)
		}
		var err error
		if nack {
			how.Positions, how.ID, how.Incarnation = positions, from.id, from.incarnation
			_, err = p.Nack(ctx, how)
		} else {
			_, err = p.ack(ctx, from, positions)
		}
		// The subscription and its state were deleted. The next fetch reports that, unless it was recreated.
		if errors.Is(err, api.ErrSubscriptionNotFound) {
			err = nil
		}
		if err != nil {
			if first == nil {
				first = err
			}
			// A retryable error is returned only when ctx is done or the connection is closed, so stop.
			if again, maybe := retryable(err); (again || maybe) && !errors.Is(err, api.ErrFeature) {
				return queued, first
			}
		}
		queued = others
	}
	return nil, first
}

package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// ErrOutcomeUnknown is matched by the error of a write that may or may not have taken effect: ctx ended, or
// the connection was closed, before an answer came. It is never returned by a read, and never for a write
// that was definitely refused. An append may be sent again with the same events, which have ids by then. It
// is written only once, and the reply gives the outcome.
var ErrOutcomeUnknown error = api.ErrOutcomeUnknown

// request describes a request to the cluster, and how it is sent and retried.
type request struct {
	subject string
	body    any
	header  nats.Header
	try     time.Duration // bounds one try; 0 means the client's default
	inbox   bool          // use a separate inbox, so the cluster can detect that the caller stopped waiting
	wait    time.Duration // how long the cluster may wait before it replies; added to try
	final   *api.Error    // an error that is not retried although it is retryable; may be nil
	first   time.Duration // when to send the second try while the first is pending; 0: after its timeout
	with    *gatherer     // batches the request with others; nil if it is sent alone
	stream  string        // for an append: the stream that its subject names
}

// retry says whether the request may be sent twice. A read always may.
func (r *request) retry() api.Retry {
	if w, ok := r.body.(api.WriteRequest); ok {
		return w.Retry()
	}
	return api.RetrySafe
}

// reads reports whether the request is a read or a fetch, for which an unknown outcome does not matter to the
// caller.
func (r *request) reads() bool {
	_, writes := r.body.(api.WriteRequest)
	return !writes || r.inbox
}

// among encodes the append as one of several in a request.
func (r *request) among(payload []byte) json.RawMessage {
	var trace *api.Trace
	if r.header != nil {
		trace = &api.Trace{
			Parent: r.header.Get(api.HeaderTraceparent), State: r.header.Get(api.HeaderTracestate),
			Correlation: r.header.Get(api.HeaderCorrelation), Causation: r.header.Get(api.HeaderCausation),
		}
	}
	return api.Among(payload, r.stream, trace)
}

// firstTry is the delay before the second try of a request that may be sent twice. A request gets no reply if
// its leader dies, and after this delay the next try reaches the new leader. Later tries have more time, so a
// slow cluster gets each request twice, not a storm of retries. Listening to leader events instead would need
// permissions that not every client has.
//
// A reply to the first try is still accepted, because nodes that reach no majority take longer to report that
// nothing was written.
const firstTry = 1500 * time.Millisecond

// retryPause is the pause between tries. It doubles each time, up to retryPauseMax.
const (
	retryPause    = 25 * time.Millisecond
	retryPauseMax = 500 * time.Millisecond
)

// lostWait is how long a request that is not sent twice waits for its reply after the connection was lost. A
// node that stops sends the reply over the client's next connection.
const lostWait = time.Second

// errLost ends the tries that were under way when the connection was lost: their replies will not
// come.
var errLost = errors.New("the connection was lost before the answer came")

var errNotUnderstood = errors.New("the reply is not understood")

// slow is the error of a first try whose answer may still come.
type slow struct{ answer <-chan answer }

func (slow) Error() string { return "there is no answer yet" }

// await returns the answer, or an error of type slow if the next try is due before the answer arrives.
func (r *request) await(ctx context.Context, got <-chan answer) ([]byte, error) {
	var next <-chan time.Time
	if r.first > 0 {
		timer := time.NewTimer(r.first)
		defer timer.Stop()
		next = timer.C
	}
	select {
	case a := <-got:
		return a.data, a.err
	case <-next:
		return nil, slow{got}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// call sends the request until it is answered with a final reply or ctx is done, and returns the answer.
func call[T any, P interface {
	*T
	Failure() *api.Error
}](ctx context.Context, c *Client, r request) (*T, error) {
	if err := c.check(r.subject); err != nil {
		return nil, fmt.Errorf("%s: %w", r.subject, err)
	}
	payload, err := api.MarshalRequest(r.body)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.subject, err)
	}
	if limit := c.nc.MaxPayload(); limit > 0 && int64(len(payload)) > limit {
		return nil, fmt.Errorf("%s: %w", r.subject,
			api.ErrTooLarge.With("the request has %d bytes; at most %d are allowed; split it", len(payload), limit))
	}
	if r.try == 0 {
		r.try = c.try
		if r.retry() != api.RetryNever && !r.inbox && r.try > firstTry {
			r.first = firstTry + r.wait
		}
	}
	var last error
	var early <-chan answer // delivers the answer to the first try, if that try was slow
	unknown := false        // another try may have taken effect
	for pause := retryPause; ; pause = min(2*pause, retryPauseMax) {
		if ctx.Err() != nil {
			return nil, explain(r, context.Cause(ctx), last, unknown || early != nil)
		}
		send, began := c.once, time.Now()
		if r.with != nil {
			send = r.with.once
		}
		limit := r.try + r.wait
		// Nodes may need the full limit to refuse a read. Await that if other tries run meanwhile, or it is final.
		if r.first > 0 || r.final == api.ErrPositionAhead {
			limit += lostWait
		}
		data, err := send(ctx, r, limit, payload)
		r.first = 0
		if err != nil {
			r.with = nil // retry alone, so that whatever blocked the batch does not block this request
		}
		if s, ok := errors.AsType[slow](err); ok {
			early = s.answer
			continue
		}
		v, err := understood[T, P](data, err)
		if err == nil {
			return v, nil
		}
		var first error
		select {
		case a := <-early:
			v, first = understood[T, P](a.data, a.err)
			if first == nil {
				return v, nil
			}
			_, maybe := retryable(first)
			early, unknown = nil, unknown || maybe
		default:
		}
		again, maybe := retryable(err)
		again = again && (r.final == nil || !errors.Is(err, r.final))
		unknown = unknown || maybe
		if isAnswer(first) {
			last = first
		}
		// A refusal is more informative than a timeout.
		if isAnswer(err) || last == nil ||
			ctx.Err() == nil && !(isAnswer(last) && errors.Is(err, context.DeadlineExceeded)) {
			last = err
		}
		if !again || maybe && r.retry() == api.RetryNever {
			// The reply covers earlier tries too, unless it comes from another incarnation of the store.
			settled := isAnswer(err) && !maybe && r.retry() == api.RetrySafe && !errors.Is(err, api.ErrPositionUnknown)
			return nil, explain(r, nil, err, (unknown || early != nil) && !settled)
		}
		// Give up early if the reply to another try would arrive after the deadline.
		if deadline, ok := ctx.Deadline(); ok && !maybe && isAnswer(err) && time.Until(deadline) < time.Since(began) {
			return nil, explain(r, context.DeadlineExceeded, err, unknown || early != nil)
		}
		timer := time.NewTimer(max(pause/2+rand.N(pause), retryAfter(err)))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
		}
	}
}

// understood decodes a reply, and returns its result or its error.
func understood[T any, P interface {
	*T
	Failure() *api.Error
}](data []byte, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	v := P(new(T))
	if err := api.UnmarshalReply(data, v); err != nil {
		return nil, fmt.Errorf("%w: %w", errNotUnderstood, err)
	}
	if failure := v.Failure(); failure != nil {
		return nil, failure
	}
	if r, is := any(v).(interface{ Caveat() string }); is && r.Caveat() != "" {
		if _, again := warned.LoadOrStore(r.Caveat(), true); !again {
			slog.Warn("quorate: " + r.Caveat())
		}
	}
	return (*T)(v), nil
}

// warned has the warnings that were logged. Nodes have only a few.
var warned sync.Map

// check refuses a subject that would reach no node, such as one with an empty token, which NATS does not
// accept. Otherwise the request would be retried until ctx ends.
func (c *Client) check(subject string) error {
	p, refused := c.subjects.Parse(subject)
	if refused != nil {
		return refused
	}
	verb, known := api.FindVerb(p)
	switch {
	case known && verb.Name == "<name>": // the name is a subscription's
		refused = api.CheckSubscriptionName(p.Name)
	case p.Name != "": // also for store and node names, which the server checks more closely
		refused = api.CheckStreamName(p.Name)
	}
	if refused != nil {
		return refused
	}
	return nil
}

// once sends the request and waits for its answer, until the try's time is over or the connection
// is lost.
func (c *Client) once(ctx context.Context, r request, limit time.Duration, payload []byte) ([]byte, error) {
	if r.first > 0 {
		got := make(chan answer, 1)
		c.replies.ask(&nats.Msg{Subject: r.subject, Data: payload, Header: r.header}, limit,
			func(data []byte, err error) { got <- answer{data, err} })
		return r.await(ctx, got)
	}
	try, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	try, lost := context.WithCancelCause(try)
	defer lost(nil)
	onLost := lost
	// Wait for a late reply; the events of an abandoned fetch would stay in flight.
	if r.retry() != api.RetrySafe || r.inbox {
		onLost = func(why error) { time.AfterFunc(lostWait, func() { lost(why) }) }
	}
	defer c.losses.add(onLost)()
	m, err := c.ask(try, r, payload)
	if err != nil && context.Cause(try) == errLost {
		return nil, errLost
	}
	if err != nil {
		return nil, err
	}
	return m.Data, nil
}

// ask sends the request once and waits for its answer.
func (c *Client) ask(ctx context.Context, r request, payload []byte) (*nats.Msg, error) {
	m := &nats.Msg{Subject: r.subject, Data: payload, Header: r.header}
	if !r.inbox {
		return c.nc.RequestMsgWithContext(ctx, m)
	}
	m.Reply = c.nc.NewInbox()
	sub, err := c.nc.SubscribeSync(m.Reply)
	if err != nil {
		return nil, err
	}
	defer sub.Unsubscribe()
	if err := c.nc.PublishMsg(m); err != nil {
		return nil, err
	}
	return sub.NextMsgWithContext(ctx)
}

func isAnswer(err error) bool {
	var e *api.Error
	return errors.As(err, &e)
}

// retryable reports whether another try may help, and whether this one may have taken effect.
func retryable(err error) (again, maybe bool) {
	var e *api.Error
	switch {
	case errors.As(err, new(unsent)), errors.Is(err, errAlone):
		return true, false
	case errors.Is(err, errNotUnderstood):
		return false, true
	case errors.As(err, &e):
		// ErrTimeout counts too, because a store may have been created although it has no leader yet.
		return e.Retryable(), errors.Is(e, api.ErrOutcomeUnknown) || errors.Is(e, api.ErrTimeout)
	case errors.Is(err, nats.ErrNoResponders):
		return true, false
	case errors.Is(err, nats.ErrReconnectBufExceeded): // it did not leave this process
		return true, false
	case errors.Is(err, nats.ErrConnectionClosed):
		return false, true
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), errors.Is(err, nats.ErrTimeout),
		errors.Is(err, errLost),
		errors.Is(err, nats.ErrDisconnected), errors.Is(err, nats.ErrConnectionReconnecting), failedToWrite(err):
		return true, true
	}
	return false, false
}

// failedToWrite reports whether the connection broke while a request was being written. If a request fills
// the buffer of nats.go, the library writes it at once and returns the socket's error.
func failedToWrite(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "write"
}

// retryAfter returns how long the cluster asks the client to wait.
func retryAfter(err error) time.Duration {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return time.Duration(e.RetryAfterMS) * time.Millisecond
	}
	return 0
}

// explain returns the error to report after the last try. A write without a definite answer is
// ErrOutcomeUnknown, never a failure. ended is why ctx ended, if it did. With errors.Is, the result matches
// both ended and the cluster's last answer.
func explain(r request, ended, last error, unknown bool) error {
	if errors.Is(last, nats.ErrNoResponders) {
		last = fmt.Errorf("%w: no node answers on %q; is this a Quorate cluster, "+
			"and is it up? If it is still forming, quorate health shows what it is waiting for", last, r.subject)
	}
	// The leader returns ErrOutcomeUnknown for a fetch that it did not finish. A fetch has no outcome that
	// the caller must check, so the error must not match.
	if r.reads() && errors.Is(last, api.ErrOutcomeUnknown) {
		last = errors.New(last.Error())
	}
	switch {
	case last == nil || ended != nil && errors.Is(last, ended):
		last = ended
	case ended != nil:
		last = fmt.Errorf("%w (%w)", last, ended)
	}
	if unknown && !r.reads() && !errors.Is(last, api.ErrOutcomeUnknown) {
		last = fmt.Errorf("%w (%w)", api.ErrOutcomeUnknown, last)
	}
	return fmt.Errorf("%s: %w", r.subject, last)
}

// losses notifies waiting requests when their connection is lost, so that they do not wait for replies that
// cannot arrive.
type losses struct {
	mu      sync.Mutex // guards what is below
	next    uint64
	waiting map[uint64]context.CancelCauseFunc
}

// add registers lost to be called with errLost when the connection is lost. The returned function unregisters it.
func (w *losses) add(lost context.CancelCauseFunc) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.next++
	id := w.next
	w.waiting[id] = lost
	return func() {
		w.mu.Lock()
		delete(w.waiting, id)
		w.mu.Unlock()
	}
}

// run ends when the connection is closed.
func (w *losses) run(nc *nats.Conn) {
	changes := nc.StatusChanged(nats.RECONNECTING, nats.CLOSED)
	defer nc.RemoveStatusListener(changes)
	if nc.IsClosed() { // closed before the listener was registered
		return
	}
	for status := range changes {
		w.mu.Lock()
		for _, lost := range w.waiting {
			lost(errLost)
		}
		w.mu.Unlock()
		if status == nats.CLOSED {
			return
		}
	}
}

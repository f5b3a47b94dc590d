package client

import (
	"context"
	"encoding/json"
	"errors"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// gatherer batches the appends to one store. An append that arrives alone is sent at once, as its own
// request, and so is a second concurrent one. Further appends queue up, and are sent as one request when a
// reply arrives. So no append waits for a batch to fill, and the more callers there are, the more appends
// share a request.
//
// Callers that got their replies together often send their next appends at the same time. So nothing is sent
// until each of them has woken and had a chance to run, which needs no timer. Otherwise they would split into
// two halves, of which one always waits for the other's reply.
//
// While a request with several appends is in flight, the next one is sent only if it is large. The leader
// would write a small one later anyway, and callers that get a reply meanwhile can still join it.
//
// Each append is still a separate call: it retries independently, and its context ends only its own wait.
type gatherer struct {
	client *Client
	store  string
	basis  uint64 // the incarnation that all its appends require, or 0

	mu        sync.Mutex  // guards what follows
	out       int         // requests in flight
	shared    int         // requests in flight that have several appends
	turn      uint64      // the generation of the requests in flight; see unblock
	waiting   []*gathered // in order of arrival
	bytes     int         // size of the waiting appends
	last      time.Time   // when the last reply arrived
	lastBatch time.Time   // equal to last if that request had several appends, otherwise zero
	waking    int         // callers that have a reply, and have not run since
	sending   bool        // a goroutine is publishing the waiting appends
	watched   bool        // a call of unblock is scheduled

	takes  bool      // whether the store's leader accepts several appends in one request
	asking bool      // a probe that determines takes is in flight
	again  time.Time // the earliest time for the next probe
}

const (
	underWay = 2   // with this many requests in flight, further appends wait
	large    = 128 // appends needed to send a request while another batch is in flight
	// An append larger than this is sent at once, because sharing a request would save nothing.
	aloneBytes = 64 << 10
	// A full batch is sent at once, as long as fewer than mostUnderWay requests are in flight. That many full
	// batches have no more appends than a leader accepts.
	fullBytes    = 512 << 10
	fullNumber   = 500
	mostUnderWay = 4
	// If no reply arrives for this long, the requests in flight stop holding appends back, because the leader
	// may have died.
	patience = 50 * time.Millisecond
	// For this long after a batch was answered, its callers may come back with their next appends.
	mayReturn = 500 * time.Microsecond
	// takesAgain is how long to wait before probing again after a request with several appends was refused.
	// The client may be granted the permission for such requests meanwhile.
	takesAgain = 10 * time.Second
)

// gathered is an append that waits to be sent, or for its answer.
type gathered struct {
	request request
	payload []byte          // the encoding for a request of its own
	among   json.RawMessage // the encoding for a batch
	limit   time.Duration
	came    time.Time
	answer  chan answer // capacity 1

	// Guarded by the gatherer's mu.
	sent   bool
	waking bool // this append is counted in gatherer.waking
	left   bool // its caller has stopped waiting
}

// size returns what the append adds to a batch, with a comma in the body and one in the header.
func (a *gathered) size() int { return len(a.among) + len(a.request.header.Get(api.HeaderHistory)) + 2 }

// answer is a reply, or why there is none.
type answer struct {
	data []byte
	err  error
}

// errAlone means that an append was not carried out with its batch, and must be sent separately.
var errAlone = errors.New("the append has to go alone")

// unsent is the error of a request that did not leave this process.
type unsent struct{ error }

func (u unsent) Unwrap() error { return u.error }

// gathererOf returns the store's gatherer.
func (c *Client) gathererOf(store string, basis uint64) *gatherer {
	key := struct {
		store string
		basis uint64
	}{store, basis}
	g, ok := c.gatherers.Load(key)
	if !ok {
		g, _ = c.gatherers.LoadOrStore(key, &gatherer{client: c, store: store, basis: basis})
	}
	return g.(*gatherer)
}

// once is like Client.once, but batches the append with others if there are any.
func (g *gatherer) once(ctx context.Context, r request, limit time.Duration, payload []byte) ([]byte, error) {
	if len(payload) > aloneBytes {
		return g.client.once(ctx, r, limit, payload)
	}
	g.mu.Lock()
	if len(g.waiting) == 0 && !g.sending && g.free() && time.Since(g.lastBatch) > mayReturn || !g.mayGather() {
		g.out++
		turn := g.turn
		g.mu.Unlock()
		defer g.answered(turn, 0)
		return g.client.once(ctx, r, limit, payload)
	}
	a := &gathered{
		request: r, payload: payload, among: r.among(payload), limit: limit,
		came: time.Now(), answer: make(chan answer, 1),
	}
	g.waiting = append(g.waiting, a)
	g.bytes += a.size()
	g.send()
	g.mu.Unlock()
	data, err := r.await(ctx, a.answer)
	switch sent := g.leave(a); {
	case err == errAlone:
		return g.client.once(ctx, r, limit, payload)
	case !sent:
		return nil, unsent{nats.ErrTimeout}
	}
	return data, err
}

// leave records that a caller has stopped waiting, and reports whether its append was sent. If it was not, it
// never will be.
func (g *gatherer) leave(a *gathered) (sent bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	a.left = true
	if a.waking {
		g.waking--
		g.send()
	}
	if a.sent {
		return true
	}
	for i, other := range g.waiting {
		if other == a {
			g.waiting = append(g.waiting[:i:i], g.waiting[i+1:]...)
			g.bytes -= a.size()
		}
	}
	return false
}

// wake records that the callers of a group are about to get their replies.
func (g *gatherer) wake(group []*gathered) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, a := range group {
		a.waking = !a.left
		if a.waking {
			g.waking++
		}
	}
}

// answered records that a request has finished.
func (g *gatherer) answered(turn uint64, shared int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if turn == g.turn {
		g.out--
		g.shared -= shared
	}
	g.last, g.lastBatch = time.Now(), time.Time{}
	if shared > 0 {
		g.lastBatch = g.last
	}
	g.send()
}

// free reports whether a request may be sent in addition to those in flight.
func (g *gatherer) free() bool {
	return g.out < underWay && (g.shared == 0 && g.waking == 0 || len(g.waiting) >= large)
}

// maySend reports whether the waiting appends may be sent. mu is held, here and in the methods below.
func (g *gatherer) maySend() bool {
	full := len(g.waiting) >= fullNumber || g.bytes >= fullBytes
	return len(g.waiting) > 0 && (g.free() || full && g.out < mostUnderWay)
}

// send starts publishing the waiting appends, if they may be sent. A single goroutine publishes, so requests
// leave in the order of their appends.
func (g *gatherer) send() {
	if len(g.waiting) > 0 && !g.watched {
		g.watched = true
		time.AfterFunc(patience, g.unblock)
	}
	if !g.sending && g.maySend() {
		g.sending = true
		go g.publish() // ends when nothing more may be sent
	}
}

func (g *gatherer) publish() {
	for {
		g.letCome()
		g.mu.Lock()
		if !g.maySend() {
			g.sending = false
			g.mu.Unlock()
			return
		}
		group := g.nextBatch()
		g.out++
		g.shared += shared(group)
		turn := g.turn
		g.mu.Unlock()
		g.ask(group, turn)
	}
}

// letCome yields the processor to callers that may have more appends, until no new append arrives or there
// are enough for a request.
func (g *gatherer) letCome() {
	for before, now := -1, 0; now > before && now < fullNumber; {
		runtime.Gosched()
		g.mu.Lock()
		before, now = now, len(g.waiting)
		g.mu.Unlock()
	}
}

// shared returns 1 if the group has several appends, and 0 otherwise.
func shared(group []*gathered) int {
	if len(group) > 1 {
		return 1
	}
	return 0
}

// nextBatch removes and returns the appends for the next request.
func (g *gatherer) nextBatch() []*gathered {
	const batchOverhead = 128 // its brackets, and the names of its headers
	n, size, most := 0, 0, fullBytes
	if limit := g.client.nc.MaxPayload(); limit > 0 {
		most = min(most, int(limit)-batchOverhead)
	}
	for n < len(g.waiting) && n < fullNumber && (n == 0 || size+g.waiting[n].size() <= most) {
		size += g.waiting[n].size()
		g.waiting[n].sent = true
		n++
	}
	group := g.waiting[:n:n]
	g.bytes -= size
	g.waiting = g.waiting[n:]
	if len(g.waiting) == 0 {
		g.waiting = nil // releases the array
	}
	return group
}

// unblock stops counting the requests in flight if appends are waiting and no reply has arrived for too long.
func (g *gatherer) unblock() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.watched = false
	if len(g.waiting) == 0 {
		return
	}
	since := g.waiting[0].came
	if g.last.After(since) {
		since = g.last
	}
	if left := patience - time.Since(since); left > 0 {
		g.watched = true
		time.AfterFunc(left, g.unblock)
		return
	}
	g.turn++
	g.out, g.shared = 0, 0
	g.send()
}

// ask sends a group, and delivers the result to each of its appends.
func (g *gatherer) ask(group []*gathered, turn uint64) {
	m := &nats.Msg{Subject: group[0].request.subject, Header: group[0].request.header, Data: group[0].payload}
	limit := group[0].limit
	if len(group) > 1 {
		m = &nats.Msg{Subject: g.subject(), Header: g.header(group), Data: together(group)}
		for _, a := range group {
			limit = min(limit, a.limit)
		}
	}
	g.client.replies.ask(m, limit, func(data []byte, err error) {
		defer g.answered(turn, shared(group))
		g.wake(group)
		if len(group) == 1 || err != nil {
			for _, a := range group {
				a.answer <- answer{data, err}
			}
			return
		}
		g.share(group, data)
	})
}

// header returns the headers of a request with several appends. If one of their histories is refused, all are, and
// each append is sent again alone.
func (g *gatherer) header(group []*gathered) nats.Header {
	var histories []string
	for _, a := range group {
		if h := a.request.header.Get(api.HeaderHistory); h != "" {
			histories = append(histories, h)
		}
	}
	return basis{g.basis, api.History(strings.Join(histories, ","))}.addTo(nil)
}

func (g *gatherer) subject() string { return g.client.subjects.Write(g.store, "appends", "") }

// together encodes the group as one request.
func together(group []*gathered) []byte {
	q := api.AppendsRequest{Appends: make([]json.RawMessage, len(group))}
	for i, a := range group {
		q.Appends[i] = a.among
	}
	raw, _ := api.Marshal(&q) // cannot fail, since each append is valid JSON
	return raw
}

// share gives each append of the group its part of the answer.
func (g *gatherer) share(group []*gathered, data []byte) {
	var all api.AppendsResponse
	err := api.UnmarshalReply(data, &all)
	switch {
	case err == nil && all.Error != nil && all.Error.Retryable(): // each would have got this error
		for _, a := range group {
			a.answer <- answer{data, nil}
		}
		return
	case err == nil && all.Error == nil && len(all.Results) == len(group):
		for i, a := range group {
			a.answer <- answer{all.Results[i], nil}
		}
		return
	}
	for _, a := range group {
		a.answer <- answer{nil, errAlone}
	}
}

// mayGather reports whether the store's leader accepts several appends in a request. Until that is known,
// appends are sent alone. The probe is an empty batch, so that no real append is held up if NATS permissions
// forbid the request. mu is held.
func (g *gatherer) mayGather() bool {
	if !g.takes && !g.asking && !time.Now().Before(g.again) {
		g.asking = true
		go g.find() // ends with the answer
	}
	return g.takes
}

func (g *gatherer) find() {
	data, err := g.client.once(context.Background(), request{subject: g.subject()},
		g.client.try, []byte(`{"appends":[]}`))
	var res api.AppendsResponse
	if err == nil {
		err = api.UnmarshalReply(data, &res)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.asking = false
	g.takes = err == nil && res.Error == nil
	if res.Error == nil || !res.Error.Retryable() { // after a retryable error, the next append probes again
		g.again = time.Now().Add(takesAgain)
	}
}

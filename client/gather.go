package client

import (
	"context"
	"encoding/json"
	"errors"
	"runtime"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// gatherer sends the appends to one store. An append that comes alone goes at once, as a request of
// its own, and so does one beside it. Further ones gather, and go as one request when an answer
// comes. So nobody waits for company, and the more callers there are, the more appends share a
// request.
//
// Callers who were answered together often have their next appends at the same time. So nothing goes
// until each of them has woken, and has had a moment of the processor; that needs no timer. Otherwise
// they would part into two halves, of which one always waits for the other's answer.
//
// Beside a request of several appends the next one goes only when it is large. The leader would
// write a small one later anyway, and whoever is answered meanwhile can join it.
//
// Each append is still a call of its own: it tries again by itself, and its context ends only its
// own wait.
type gatherer struct {
	client *Client
	store  string

	mu      sync.Mutex  // guards what follows
	out     int         // requests under way
	shared  int         // those of several appends
	turn    uint64      // in which they left; see unblock
	waiting []*gathered // in the order in which they came
	bytes   int         // of what waits
	last    time.Time   // when a request was answered
	parted  time.Time   // the same, if it had several appends; otherwise zero
	waking  int         // callers who have an answer, and have not run since
	sending bool        // a goroutine publishes what waits
	watched bool        // unblock is to be called

	takes  bool      // the store's leader takes several appends in a request
	asking bool      // it is being asked
	again  time.Time // it is not asked before
}

const (
	underWay = 2   // requests that appends wait for
	large    = 128 // appends in a request that goes beside another one of several
	// An append of more bytes goes at once: that it shares a request saves nothing.
	aloneBytes = 64 << 10
	// What gathers goes when it is as much as a request should have, as long as there are fewer
	// requests than mostUnderWay: together they have no more appends than a leader takes.
	fullBytes    = 512 << 10
	fullNumber   = 500
	mostUnderWay = 4
	// When none is answered for so long, requests hold nothing up any more: the leader may have died
	// with them.
	patience = 50 * time.Millisecond
	// So long after several callers were answered together they may come back together.
	mayReturn = 500 * time.Microsecond
	// Until a leader is asked again that did not take several appends: the client may be
	// given the permission.
	takesAgain = 10 * time.Second
)

// gathered is an append that waits to be sent, or for its answer.
type gathered struct {
	request request
	payload []byte          // as it goes alone
	among   json.RawMessage // as it goes with others
	limit   time.Duration
	came    time.Time
	answer  chan answer // takes one

	// Guarded by the gatherer's mu.
	sent   bool
	waking bool // it counts in the gatherer's waking
	left   bool // its caller waits no more
}

// answer is a reply, or why there is none.
type answer struct {
	data []byte
	err  error
}

// errAlone says that an append was not carried out with the others, and is to be sent by itself.
var errAlone = errors.New("the append has to go alone")

// unsent is the error of a request that did not leave this process.
type unsent struct{ error }

func (u unsent) Unwrap() error { return u.error }

// gathererOf returns the store's.
func (c *Client) gathererOf(store string) *gatherer {
	g, ok := c.gatherers.Load(store)
	if !ok {
		g, _ = c.gatherers.LoadOrStore(store, &gatherer{client: c, store: store})
	}
	return g.(*gatherer)
}

// once is Client.once, in company if there is some.
func (g *gatherer) once(ctx context.Context, r request, limit time.Duration, payload []byte) ([]byte, error) {
	if len(payload) > aloneBytes {
		return g.client.once(ctx, r, limit, payload)
	}
	g.mu.Lock()
	if len(g.waiting) == 0 && !g.sending && g.free() && time.Since(g.parted) > mayReturn || !g.mayGather() {
		g.out++
		turn := g.turn
		g.mu.Unlock()
		defer g.answered(turn, 0)
		return g.client.once(ctx, r, limit, payload)
	}
	a := &gathered{request: r, payload: payload, among: r.among(payload), limit: limit, came: time.Now(), answer: make(chan answer, 1)}
	g.waiting = append(g.waiting, a)
	g.bytes += len(a.among)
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

// leave is told that a caller waits no more, and reports whether its append was sent. Otherwise it
// never is.
func (g *gatherer) leave(a *gathered) (sent bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if a.left = true; a.waking {
		g.waking--
		g.send()
	}
	if a.sent {
		return true
	}
	for i, other := range g.waiting {
		if other == a {
			g.waiting = append(g.waiting[:i:i], g.waiting[i+1:]...)
			g.bytes -= len(a.among)
		}
	}
	return false
}

// wake is told that the callers of a group are about to get their answers.
func (g *gatherer) wake(group []*gathered) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, a := range group {
		if a.waking = !a.left; a.waking {
			g.waking++
		}
	}
}

// answered is told that a request is not under way any more.
func (g *gatherer) answered(turn uint64, shared int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if turn == g.turn {
		g.out--
		g.shared -= shared
	}
	g.last, g.parted = time.Now(), time.Time{}
	if shared > 0 {
		g.parted = g.last
	}
	g.send()
}

// free reports whether a request may go beside those under way.
func (g *gatherer) free() bool {
	return g.out < underWay && (g.shared == 0 && g.waking == 0 || len(g.waiting) >= large)
}

// maySend reports whether what waits may go. mu is held, here and in the methods below.
func (g *gatherer) maySend() bool {
	full := len(g.waiting) >= fullNumber || g.bytes >= fullBytes
	return len(g.waiting) > 0 && (g.free() || full && g.out < mostUnderWay)
}

// send has what waits published, if it may go. One goroutine does that, so requests leave in the
// order of the appends in them.
func (g *gatherer) send() {
	if len(g.waiting) > 0 && !g.watched {
		g.watched = true
		time.AfterFunc(patience, g.unblock)
	}
	if !g.sending && g.maySend() {
		g.sending = true
		go g.publish() // ends when nothing may go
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

// letCome lets callers run that may have more appends, until none has come or there are enough for a
// request.
func (g *gatherer) letCome() {
	for before, now := -1, 0; now > before && now < fullNumber; {
		runtime.Gosched()
		g.mu.Lock()
		before, now = now, len(g.waiting)
		g.mu.Unlock()
	}
}

// shared is 1 for a request of several appends.
func shared(group []*gathered) int {
	if len(group) > 1 {
		return 1
	}
	return 0
}

// nextBatch returns what goes into the next request.
func (g *gatherer) nextBatch() []*gathered {
	n, size, most := 0, 0, fullBytes
	if limit := g.client.nc.MaxPayload(); limit > 0 {
		most = min(most, int(limit)-len(`{"appends":[]}`)-fullNumber) // and a comma for each
	}
	for n < len(g.waiting) && n < fullNumber && (n == 0 || size+len(g.waiting[n].among) <= most) {
		size += len(g.waiting[n].among)
		g.waiting[n].sent = true
		n++
	}
	group := g.waiting[:n:n]
	g.bytes -= size
	if g.waiting = g.waiting[n:]; len(g.waiting) == 0 {
		g.waiting = nil // lets the array go
	}
	return group
}

// unblock forgets the requests under way when appends wait and none is answered for too long.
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

// ask sends a group, which is told what comes of it.
func (g *gatherer) ask(group []*gathered, turn uint64) {
	m := &nats.Msg{Subject: group[0].request.subject, Header: group[0].request.header, Data: group[0].payload}
	limit := group[0].limit
	if len(group) > 1 {
		m = &nats.Msg{Subject: g.subject(), Data: together(group)}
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

func (g *gatherer) subject() string { return g.client.subjects.Write(g.store, "appends", "") }

// together makes one request of the group.
func together(group []*gathered) []byte {
	q := api.AppendsRequest{Appends: make([]json.RawMessage, len(group))}
	for i, a := range group {
		q.Appends[i] = a.among
	}
	raw, _ := api.Marshal(&q) // which always becomes JSON, since each of them is
	return raw
}

// share gives each append of the group its part of the answer.
func (g *gatherer) share(group []*gathered, data []byte) {
	var all api.AppendsResponse
	err := api.UnmarshalReply(data, &all)
	switch {
	case err == nil && all.Error != nil && all.Error.Retryable(): // which each of them would have been told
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

// mayGather reports whether the store's leader takes several appends in a request. Until that is
// known, appends go alone: it is asked with a request that has none, so no append waits for a
// request that NATS does not let the client send. mu is held.
func (g *gatherer) mayGather() bool {
	if !g.takes && !g.asking && !time.Now().Before(g.again) {
		g.asking = true
		go g.find() // ends with the answer
	}
	return g.takes
}

func (g *gatherer) find() {
	data, err := g.client.once(context.Background(), request{subject: g.subject()}, g.client.try, []byte(`{"appends":[]}`))
	var res api.AppendsResponse
	if err == nil {
		err = api.UnmarshalReply(data, &res)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.asking = false
	g.takes = err == nil && res.Error == nil
	if res.Error == nil || !res.Error.Retryable() { // else nobody can tell now
		g.again = time.Now().Add(takesAgain)
	}
}

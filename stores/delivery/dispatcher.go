package delivery

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// dispatcher runs the subscriptions of a store while this replica serves it, with a goroutine for each
// subscription in use. When the replica stops serving, all of them end and every waiting client is
// notified. The next leader starts from the committed state.
type dispatcher struct {
	store      *replica.Replica
	submit     func(fsm.Change, replica.Done)               // the store's Submit
	forgetGone func(context.Context) (time.Duration, error) // removes deleted events from the subscriptions; see sweep
	pusher     Pusher                                       // if nil, nothing is pushed
	recoveries func() int                                   // see publicID; may be nil
	wg         sync.WaitGroup                               // the workers' goroutines
	// Tests: called when a worker is about to wait for its predecessor's change.
	waits  func()
	looked func() // tests: called when a worker has looked for its subscription

	mu sync.Mutex // guards what follows
	// underway has a channel for each subscription with a submitted change. It is closed when the change's
	// outcome is known; see propose.
	underway  map[string]<-chan struct{}
	term      uint64 // the term in which this replica serves; 0 if it does not
	elected   election
	inherited reach            // of earlier leaders, or of a backup
	reached   map[string]reach // of this term's workers that have ended
	ctx       context.Context
	cancel    context.CancelFunc
	workers   map[string]*worker
	swept     uint64 // the last sweep covered deletions up to this entry; see sweep
	sweeping  bool
	updated   map[string]succession // see admit
}

// Pusher publishes the events of subscriptions that have a deliver_subject.
type Pusher interface {
	// Wanted reports whether events of the store may be pushed to the subject, and a client is
	// subscribed to it now. It must not block.
	Wanted(store, subject string) bool
	// Push publishes an event to the subject of the subscription with the given id. The client that receives
	// the event can acknowledge it, unless the config counts delivered events as acknowledged.
	Push(
		s *replica.Replica, subscription string, id uint64, config *api.SubscriptionConfig, e *api.DeliveredEvent,
	) error
	// Memory returns the budgets of one subscription of the store, whether it pushes or is fetched.
	Memory(store string) Memory
}

const (
	// An unused subscription's goroutine ends after this long.
	workerIdle = 10 * time.Second
	maxWaiting = 4096    // fetches that wait at one subscription
	maxAcks    = 1 << 16 // limit on acknowledgements that wait for their answer
	// Interval between checks for a listening client, while there are events to push.
	interestEvery = 250 * time.Millisecond
)

func (x *dispatcher) leads(l raftnode.Leadership) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if l.Role == raftnode.Serving && l.Term == x.term {
		return
	}
	if x.term != 0 {
		x.cancel()
		x.term, x.workers = 0, nil
	}
	if l.Role == raftnode.Serving {
		x.term, x.workers = l.Term, make(map[string]*worker)
		x.ctx, x.cancel = context.WithCancel(context.Background())
		x.elected = election{at: x.store.Now()}
		if x.store.Machine.MayHaveSubscriptions() {
			x.elected.position = x.store.Machine.LastPosition()
			x.inheritLocked()
			if x.pusher != nil {
				x.wg.Go(x.startPush) // ends when the push subscriptions have started
			}
		}
		x.swept = 0
		x.sweepLocked()
	}
}

// restored starts the subscriptions after a backup was restored into the store.
func (x *dispatcher) restored() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.inheritLocked()
	if x.term != 0 && x.pusher != nil {
		x.wg.Go(x.startPush) // ends when the push subscriptions have started
	}
	x.swept = 0
	x.sweepLocked()
}

func (x *dispatcher) inheritLocked() {
	x.inherited, x.reached = reach{x.store.Machine.LastPosition(), x.store.Machine.Gone().Erasures}, nil
}

// extendReach records what a worker of the subscription has reached, and returns the reach of all before it too.
func (x *dispatcher) extendReach(name string, to reach) reach {
	x.mu.Lock()
	defer x.mu.Unlock()
	if to.extend(x.reached[name]); to != (reach{}) {
		if x.reached == nil {
			x.reached = map[string]reach{}
		}
		x.reached[name] = to
	}
	to.extend(x.inherited)
	return to
}

// startPush starts the subscriptions that push. No client has to ask for their events.
func (x *dispatcher) startPush() {
	list, _, err := x.store.Machine.Subscriptions()
	if err != nil && !errors.Is(err, api.ErrRestoring) { // they start when the restore is complete
		x.store.Log.Error("subscriptions that push do not begin", "error", err)
	}
	for i := range list {
		if list[i].Config.DeliverSubject != "" {
			x.start(list[i].Name)
		}
	}
}

// start starts the subscription's worker.
func (x *dispatcher) start(name string) {
	x.send(name, message{do: func(*delivery, time.Time) *api.Error { return nil }, fail: func(*api.Error) {}})
}

// close ends every worker and waits for them.
func (x *dispatcher) close() {
	x.leads(raftnode.Leadership{})
	x.wg.Wait()
}

// send passes a message to the subscription's worker. It starts the worker if there is none.
func (x *dispatcher) send(name string, m message) *api.Error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.term == 0 {
		return x.store.NotLeader(x.store.Leadership())
	}
	if w := x.workers[name]; w != nil && w.enqueue(m) {
		return nil
	}
	w := &worker{
		in: x, name: name, term: x.term, elected: x.elected, ctx: x.ctx,
		kick: make(chan struct{}, 1), inbox: []message{m},
	}
	x.workers[name] = w
	x.wg.Go(w.run) // ends with the term, or when the subscription is not used
	return nil
}

// endWaits answers every waiting fetch as if it had timed out.
func (x *dispatcher) endWaits() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, w := range x.workers {
		w.enqueue(message{do: func(d *delivery, now time.Time) *api.Error {
			for _, f := range d.fetches {
				f.until = now.Add(-lookGrace)
			}
			return nil
		}, fail: func(*api.Error) {}})
	}
}

// endWait is endWaits for one fetch, unless that has been answered.
func (x *dispatcher) endWait(name string, f *fetch) {
	x.send(name, message{do: func(d *delivery, now time.Time) *api.Error {
		if slices.Contains(d.fetches, f) {
			f.until = now.Add(-lookGrace)
		}
		return nil
	}, fail: func(*api.Error) {}})
}

// quiet reports whether no event is in flight and nothing is left to write. Waiting fetches do not count. It
// also starts a sweep if one is due.
func (x *dispatcher) quiet() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.sweepLocked()
	if x.sweeping {
		return false
	}
	for _, w := range x.workers {
		if !w.quiet.Load() {
			return false
		}
	}
	return true
}

// find returns the subscription's worker, or nil. serving reports whether this replica serves.
func (x *dispatcher) find(name string) (w *worker, serving bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.workers[name], x.term != 0
}

// proposes records that the worker submits a change to the store. It reports false when the worker's term
// is over. The channel is closed when the change is answered.
func (x *dispatcher) proposes(w *worker, answered <-chan struct{}) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.workers[w.name] != w {
		return false
	}
	if x.underway == nil {
		x.underway = make(map[string]<-chan struct{})
	}
	x.underway[w.name] = answered
	return true
}

// answered removes the record that proposes added, and closes the channel.
func (x *dispatcher) answered(name string, answered chan<- struct{}) {
	x.mu.Lock()
	delete(x.underway, name)
	x.mu.Unlock()
	close(answered)
}
